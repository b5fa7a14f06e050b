"""Recognise a video under another name by its checksum, between two datasets or two states of one dataset.

For a folder of videos, the column ``dataset`` is the folder's name, so renaming the folder renames all its sources.

In this module, ``file`` is the checksum of a video. A *place* is a time span of one face in a source.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_unless
from faceloom.record_types import SourceName
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import FaceSpan
from faceloom.shards.decisions.places import (
    FaceSpanIndex,
    iter_ledger_fragments,
    list_committed_blocks,
    read_sample_spans,
)
from faceloom.shards.decisions.replaced import list_replaced_ids
from faceloom.shards.side_tables.stored_checksums import read_stored_checksums

_LEDGER_SCHEMA = pa.schema(
    dict.fromkeys(("clip_id", "of_clip", "dataset", "source_key", "duplicate_of", "file_checksum"), pa.string())
)
"""The ledger columns that are read."""


def _read_sources(root: Path) -> pa.Table:
    """Return each ledger row's ``clip_id``, ``dataset``, ``source_key``, ``part``, whether it is ``replaced``, and its
    video's checksum as ``file``.

    The row of a duplicate file has no checksum.
    """
    record = DatasetRecord.load(root)

    # The record lists the blocks only once the dataset is complete. Until then, use those that are committed so far.
    blocks = range(len(record.ledger)) or list_committed_blocks(root)
    ledgers = [ledger for _, ledger in iter_ledger_fragments(root, _LEDGER_SCHEMA.names, blocks)]
    rows = pa.concat_tables([_LEDGER_SCHEMA.empty_table(), *ledgers], promote_options="default")
    stored_checksums = read_stored_checksums(root, blocks)

    # `duplicate_of` is set in the row of a duplicate file. `of_clip`, below, is set in the row of a manifest entry's
    # further sample, and names that entry.
    original_ids = null_unless(pc.equal(rows["duplicate_of"].fill_null(""), ""), rows["clip_id"])
    # Older datasets have checksums only in their stored analysis. A "+" appends that of a separate audio file, which is
    # dropped.
    analysis_checksums = stored_checksums["source"].take(
        pc.index_in(pc.coalesce(rows["of_clip"], original_ids), stored_checksums["clip_id"])
    )
    checksums = null_unless(pc.is_valid(original_ids), pc.coalesce(analysis_checksums, rows["file_checksum"]))
    rows = rows.select(["clip_id", "dataset", "source_key"]).append_column(
        "file", pc.list_element(pc.split_pattern(checksums, "+"), 0)
    )
    rows = rows.append_column("replaced", pc.is_in(rows["clip_id"], list_replaced_ids(record.revisions)))
    return rows.append_column("part", [np.repeat(np.array(blocks, np.int32), list(map(len, ledgers)))]).combine_chunks()


def _map_sources_to_checksums(rows: pa.Table) -> dict[SourceName, str | None]:
    """Map each source in ``rows`` to the last known checksum of its video, or to None if none is known."""
    checksums: dict[SourceName, str | None] = {}
    for dataset, key, checksum in zip(
        *(rows[name].to_numpy() for name in ("dataset", "source_key", "file")), strict=True
    ):
        checksums[dataset, key] = checksum or checksums.get((dataset, key))
    return checksums


def _filter_rows(rows: pa.Table, column: str, values: Iterable[str]) -> pa.Table:
    """Return the rows whose ``column`` has one of ``values``."""
    return rows.filter(pc.is_in(rows[column], pa.array(list(values), pa.string())))


class SourceRenaming:
    """Maps the sources of an earlier dataset to the sources of a current dataset that have the same video.

    Args:
        earlier: The earlier dataset, which may be the same as ``dataset``.
        dataset: The current dataset.
        since: If both are the same dataset, the number of its first new block.

    Attributes:
        old: The earlier ledger rows, as :func:`_read_sources` returns them.
        new: The current ledger rows that are not replaced, from the block ``since`` on.
        by_file: Maps a checksum to the sources in ``new`` that have that video.
    """

    def __init__(self, earlier: Path, dataset: Path, since: int | None = None) -> None:
        self.earlier = earlier
        self.dataset = dataset
        self._rows = _read_sources(dataset)
        self.old = _read_sources(earlier) if since is None else self._rows.filter(pc.field("part") < since)
        self.new = self._rows.filter((pc.field("part") >= (since or 0)) & ~pc.field("replaced"))
        self.before = _map_sources_to_checksums(self.old)
        """The last known checksum of each earlier source."""
        self.by_file = defaultdict(list)
        for source, checksum in _map_sources_to_checksums(self.new).items():
            self.by_file[checksum].append(source)
        names_by_source = {source: self.by_file.get(checksum) for source, checksum in self.before.items() if checksum}
        self._names = {source: names for source, names in names_by_source.items() if names and names != [source]}
        """The current names of each earlier source whose video now has other or further names."""

    @cached_property
    def sources(self) -> Mapping[SourceName, str | None]:
        """All current sources of the dataset, each with the checksum of its video, or None if that is unknown."""
        return _map_sources_to_checksums(self._rows.filter(~pc.field("replaced")))

    def is_other_video(self, source: SourceName) -> bool:
        """Return whether the video of the earlier ``source`` is known to be gone, and another video now has its name."""
        checksums = self.before.get(source), self.sources.get(source)
        return source not in self._names and len({*filter(None, checksums)}) > 1

    @cached_property
    def _samples(self) -> FaceSpanIndex:
        """An index of the current samples of the renamed sources."""
        keys = {key for names in self._names.values() for _, key in names}
        blocks = _filter_rows(self._rows, "source_key", keys)["part"].unique().to_pylist()
        return FaceSpanIndex(_filter_rows(read_sample_spans(self.dataset, blocks), "source_key", keys))

    def get_current_names(self, source: SourceName) -> list[SourceName]:
        """Return all names that the video of the earlier ``source`` has now, or its own name if it is not known to be
        renamed.
        """
        return self._names.get(source, [source])

    def rename_face_spans(self, places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        """Return the places under the names that their videos have now.

        A new name is used only if it has a sample at the place. If that leaves a place without any name, it gets the
        first of its video's current names.
        """
        renamed_places = []
        for place in places:
            names = self.get_current_names((place.dataset, place.source))
            candidates = [place.model_copy(update={"dataset": dataset, "source": source}) for dataset, source in names]
            # A manifest may give one file many names, each for another time span.
            renamed_places += [
                candidate
                for candidate in candidates
                if candidate == place or len(self._samples.find_overlapping(candidate))
            ] or candidates[:1]
        return places if set(renamed_places) == set(places) else tuple(dict.fromkeys(renamed_places))
