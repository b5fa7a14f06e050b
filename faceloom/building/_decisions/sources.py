"""Recognises a video under another name. A folder's name is that of its dataset, so renaming it renames all sources."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._analyse.tables import PARTS
from faceloom.shards._format.analysis import AnalysisError, list_versions, read_columns, read_record
from faceloom.shards._format.catalogue import Catalogue, Extract
from faceloom.shards._format.decisions import Decision, Place
from faceloom.shards._format.places import Places, committed_parts, fragments, read_samples
from faceloom.shards._format.storage import map_parts
from faceloom.shards.dataset import DatasetRecord

Source = tuple[str, str]
"""Dataset and source key."""
_OF_LEDGER = pa.schema(dict.fromkeys(("clip_id", "dataset", "source_key", "duplicate_of"), pa.string()))
_FILES = pa.schema(dict.fromkeys(("clip_id", "source"), pa.string()))


def _read_files(root: Path, part: int, ledger: str | None = None) -> pa.Table:
    """The size and checksum of each clip's files."""
    if PARTS.name not in (record := read_record(root, part, ledger)).tables:
        return _FILES.empty_table()
    rows = read_columns(root, PARTS.name, part, record, _FILES.names).to_pylist()
    return pa.Table.from_pylist(list({row["clip_id"]: row for row in rows if row["source"]}.values()), _FILES)


def _extract(root: Path, part: int, version: str) -> pa.Table:
    return _read_files(root, part, version.split()[0]) if version else _FILES.empty_table()


FILES_EXTRACT = Extract("files", 1, _extract, partial(list_versions, PARTS.name))


def _read_sources(root: Path, catalogue: Catalogue) -> pa.Table:
    """For each row of the ledger its source, its ``part``, and its ``file`` as the analysis has it. A duplicate has none."""
    record = DatasetRecord.load(root)

    def read_directly(part: int) -> pa.Table:
        with suppress(AnalysisError):  # the build has told of a damaged analysis already
            return _read_files(root, part, record.ledger[part] if part < len(record.ledger) else None)
        return _FILES.empty_table()

    parts = range(len(record.ledger)) or committed_parts(root)
    ledgers = [ledger for _, ledger in fragments(root, _OF_LEDGER.names, parts)]
    rows = pa.concat_tables([_OF_LEDGER.empty_table(), *ledgers], promote_options="default")
    blocks = catalogue.read_blocks(FILES_EXTRACT, parts, None, partial(map_parts, root, read_directly))
    files = pa.concat_tables([_FILES.empty_table(), *blocks])
    clips = pc.if_else(pc.equal(rows["duplicate_of"].fill_null(""), ""), rows["clip_id"], None)
    rows = rows.select(["dataset", "source_key"]).append_column(
        "file", files["source"].take(pc.index_in(clips, files["clip_id"]))
    )
    return rows.append_column("part", [np.repeat(np.array(parts, np.int32), list(map(len, ledgers)))]).combine_chunks()


def _list_files(rows: pa.Table) -> dict[Source, str | None]:
    """The first file of each source in ``rows``."""
    found: dict[Source, str | None] = {}
    for dataset, key, file in zip(*(rows[name].to_numpy() for name in ("dataset", "source_key", "file")), strict=True):
        found[dataset, key] = found.get((dataset, key)) or file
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
        keys = _select(self._rows, "file", filter(None, before.values()))["source_key"].to_numpy()
        for source, file in _list_files(_select(self._rows, "source_key", keys)).items():
            by_file[file].append(source)
        same = {source: by_file[file] for source, file in before.items() if file}
        self._names = {source: names for source, names in same.items() if names and names != [source]}

    @cached_property
    def sources(self) -> Collection[Source]:
        """All that ``dataset`` has."""
        return _list_files(self._rows)

    @cached_property
    def _samples(self) -> Places:
        keys = {key for names in self._names.values() for _, key in names}
        parts = _select(self._rows, "source_key", keys)["part"].unique().to_pylist()
        return Places(_select(read_samples(self._dataset, parts), "source_key", keys))

    def __call__(self, decision: Decision) -> Decision:
        """``decision`` with each place under all names that its video has now."""
        if not self._names:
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
            names = self.names((place.dataset, place.source))
            named = [place.model_copy(update={"dataset": dataset, "source": source}) for dataset, source in names]
            # A list of clips may give one file many names, each for another span.
            found += [each for each in named if each == place or len(self._samples.at(each))] or named[:1]
        return places if set(found) == set(places) else tuple(dict.fromkeys(found))
