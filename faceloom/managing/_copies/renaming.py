"""Recognises a video under another name. A folder's name is that of its dataset, so renaming it renames all sources."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_unless
from faceloom.shards._decisions.decisions import FaceSpan
from faceloom.shards._decisions.places import (
    FaceSpanIndex,
    iter_ledger_fragments,
    list_committed_parts,
    read_sample_spans,
)
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._side_tables.stored_checksums import read_stored_checksums
from faceloom.shards.dataset import DatasetRecord

SourceName = tuple[str, str]
"""Dataset and source key."""
_OF_LEDGER = pa.schema(
    dict.fromkeys(("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "file_checksum"), pa.string())
)


def _read_sources(root: Path) -> pa.Table:
    """For each row its source, its ``part``, and the checksum of its video as ``file``. A duplicate has none."""
    record = DatasetRecord.load(root)
    parts = range(len(record.ledger)) or list_committed_parts(root)
    ledgers = [ledger for _, ledger in iter_ledger_fragments(root, _OF_LEDGER.names, parts)]
    rows = pa.concat_tables([_OF_LEDGER.empty_table(), *ledgers], promote_options="default")
    files = read_stored_checksums(root, parts)
    clips = null_unless(pc.equal(rows["duplicate_of"].fill_null(""), ""), rows["clip_id"])
    # Older datasets have only the analysis.
    stored = files["source"].take(pc.index_in(pc.coalesce(rows["of_clip"], clips), files["clip_id"]))
    checksums = null_unless(pc.is_valid(clips), pc.coalesce(stored, rows["file_checksum"]))
    rows = rows.select(["clip_id", "dataset", "source_key"]).append_column(
        "file", pc.list_element(pc.split_pattern(checksums, "+"), 0)
    )
    rows = rows.append_column("replaced", pc.is_in(rows["clip_id"], list_replaced_ids(record.revisions)))
    return rows.append_column("part", [np.repeat(np.array(parts, np.int32), list(map(len, ledgers)))]).combine_chunks()


def _list_files(rows: pa.Table) -> dict[SourceName, str | None]:
    """The last known file of each source in ``rows``."""
    found: dict[SourceName, str | None] = {}
    for dataset, key, file in zip(*(rows[name].to_numpy() for name in ("dataset", "source_key", "file")), strict=True):
        found[dataset, key] = file or found.get((dataset, key))
    return found


def _select(rows: pa.Table, column: str, values: Iterable[str]) -> pa.Table:
    return rows.filter(pc.is_in(rows[column], pa.array(list(values), pa.string())))


class SourceRenaming:
    """From the sources of the dataset ``earlier`` to the sources of ``dataset``.

    If both are one dataset, ``since`` is the first of its new blocks. ``old`` and ``new`` have the rows of the two sides.
    """

    def __init__(self, earlier: Path, dataset: Path, since: int | None = None) -> None:
        self.earlier = earlier
        self.dataset = dataset
        self._rows = _read_sources(dataset)
        self.old = _read_sources(earlier) if since is None else self._rows.filter(pc.field("part") < since)
        self.new = self._rows.filter((pc.field("part") >= (since or 0)) & ~pc.field("replaced"))
        self.before = _list_files(self.old)
        """The last file of each earlier source."""
        self.by_file = defaultdict(list)
        for source, file in _list_files(self.new).items():
            self.by_file[file].append(source)
        same = {source: self.by_file.get(file) for source, file in self.before.items() if file}
        self._names = {source: names for source, names in same.items() if names and names != [source]}

    @cached_property
    def sources(self) -> Mapping[SourceName, str | None]:
        """All that ``dataset`` has, each with the checksum of its video."""
        return _list_files(self._rows.filter(~pc.field("replaced")))

    def is_other_video(self, source: SourceName) -> bool:
        """Whether the video of the earlier ``source`` is known to be gone, and another one has its name."""
        files = self.before.get(source), self.sources.get(source)
        return source not in self._names and len({*filter(None, files)}) > 1

    @cached_property
    def _samples(self) -> FaceSpanIndex:
        keys = {key for names in self._names.values() for _, key in names}
        parts = _select(self._rows, "source_key", keys)["part"].unique().to_pylist()
        return FaceSpanIndex(_select(read_sample_spans(self.dataset, parts), "source_key", keys))

    def get_current_names(self, source: SourceName) -> list[SourceName]:
        """All names that the video of ``source`` has now."""
        return self._names.get(source, [source])

    def rename_face_spans(self, places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        """Each place under all names that its video has now."""
        found = []
        for place in places:
            names = self.get_current_names((place.dataset, place.source))
            named = [place.model_copy(update={"dataset": dataset, "source": source}) for dataset, source in names]
            # A list of clips may give one file many names, each for another span.
            found += [each for each in named if each == place or len(self._samples.find_overlapping(each))] or named[:1]
        return places if set(found) == set(places) else tuple(dict.fromkeys(found))
