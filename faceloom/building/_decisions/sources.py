"""Recognises a video under another name. A folder's name is that of its dataset, so renaming it renames all sources."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.decisions import Decision, Place
from faceloom.shards._format.nulls import null_unless
from faceloom.shards._format.places import Places, committed_parts, fragments, read_samples
from faceloom.shards._format.replaced import read_replaced
from faceloom.shards._format.stored_checksums import read_stored_checksums
from faceloom.shards.dataset import DatasetRecord

Source = tuple[str, str]
"""Dataset and source key."""
_OF_LEDGER = pa.schema(
    dict.fromkeys(("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "file_checksum"), pa.string())
)


def _read_sources(root: Path, catalogue: Catalogue) -> pa.Table:
    """For each row of the ledger its source, its ``part``, and the checksum of its ``file``. A duplicate has none."""
    parts = range(len(DatasetRecord.load(root).ledger)) or committed_parts(root)
    ledgers = [ledger for _, ledger in fragments(root, _OF_LEDGER.names, parts)]
    rows = pa.concat_tables([_OF_LEDGER.empty_table(), *ledgers], promote_options="default")
    files = read_stored_checksums(root, parts, catalogue)
    clips = null_unless(pc.equal(rows["duplicate_of"].fill_null(""), ""), rows["clip_id"])
    # The analysis comes first, because older datasets have only that, and it leaves out an audio file that is not used.
    stored = files["source"].take(pc.index_in(pc.coalesce(rows["of_clip"], clips), files["clip_id"]))
    checksums = null_unless(pc.is_valid(clips), pc.coalesce(stored, rows["file_checksum"]))
    rows = rows.select(["clip_id", "dataset", "source_key"]).append_column("file", checksums)
    rows = rows.append_column("replaced", [read_replaced(root).among(rows)])
    return rows.append_column("part", [np.repeat(np.array(parts, np.int32), list(map(len, ledgers)))]).combine_chunks()


def _list_files(rows: pa.Table) -> dict[Source, str | None]:
    """The file of each source in the ``rows`` that count."""
    found: dict[Source, str | None] = {}
    rows = rows.filter(pc.invert(rows["replaced"]))
    for dataset, key, file in zip(*(rows[name].to_numpy() for name in ("dataset", "source_key", "file")), strict=True):
        found[dataset, key] = file or found.get((dataset, key))
    return found


def _select(rows: pa.Table, column: str, values: Iterable[str]) -> pa.Table:
    return rows.filter(pc.is_in(rows[column], pa.array(list(values), pa.string())))


class Renaming:
    """From the sources of the dataset ``earlier`` to those of ``dataset``, which may be the same one.

    It is much quicker if it is needed ``only`` for some decisions. ``catalogue`` is the dataset's, if that is at hand.
    """

    def __init__(
        self, earlier: Path, dataset: Path, only: Iterable[Decision] | None = None, catalogue: Catalogue | None = None
    ) -> None:
        self._dataset, self._rows = dataset, _read_sources(dataset, catalogue or Catalogue(dataset))
        rows = self._rows if earlier == dataset else _read_sources(earlier, Catalogue(earlier))
        if only is not None:
            rows = _select(
                rows, "source_key", {place.source for each in only for place in (*each.places, *each.others)}
            )
        before, by_file = _list_files(rows), defaultdict(list)
        replaced = rows.filter(rows["replaced"]).select(["clip_id", "file"]).drop_null().to_pydict()
        keys = _select(self._rows, "file", filter(None, [*before.values(), *replaced["file"]]))["source_key"].to_numpy()
        for source, file in _list_files(_select(self._rows, "source_key", keys)).items():
            by_file[file].append(source)
        self._before = before
        same = {source: by_file[file] for source, file in before.items() if file}
        self._names = {source: names for source, names in same.items() if names and names != [source]}
        self._of_replaced = {
            sample: by_file[file] for sample, file in zip(*replaced.values(), strict=True) if by_file[file]
        }
        """Today's names of the files of replaced samples, as after two files have swapped their names."""

    @cached_property
    def sources(self) -> Mapping[Source, str | None]:
        """All that ``dataset`` has, each with the checksum of its files."""
        return _list_files(self._rows)

    def is_other_video(self, source: Source) -> bool:
        """Whether the video of the earlier ``source`` is known to be gone, and another one has its name."""
        files = self._before.get(source), self.sources.get(source)
        return source not in self._names and len({file.partition("+")[0] for file in files if file}) > 1

    @cached_property
    def _samples(self) -> Places:
        keys = {key for names in (*self._names.values(), *self._of_replaced.values()) for _, key in names}
        parts = _select(self._rows, "source_key", keys)["part"].unique().to_pylist()
        return Places(_select(read_samples(self._dataset, parts), "source_key", keys))

    def __call__(self, decision: Decision) -> Decision:
        """``decision`` with each place under all names that its video has now."""
        if not self._names and not self._of_replaced:
            return decision
        return decision.model_copy(
            update={"places": self.places(decision.places), "others": self.places(decision.others)}
        )

    def names(self, source: Source) -> list[Source]:
        """All names that the video of ``source`` has now."""
        return self._names.get(source, [source])

    def places(self, places: tuple[Place, ...]) -> tuple[Place, ...]:
        """The same for ``places``."""
        found = []
        for place in places:
            names = [*self.names((place.dataset, place.source)), *self._of_replaced.get(place.sample, ())]
            named = [place.model_copy(update={"dataset": dataset, "source": source}) for dataset, source in names]
            # A list of clips may give one file many names, each for another span.
            found += [each for each in named if each == place or len(self._samples.at(each))] or named[:1]
        return places if set(found) == set(places) else tuple(dict.fromkeys(found))
