"""Find the samples or face tracks at a place in the footage, however the footage was split into samples.

This module reads where each sample lies from the ledger, and matches places against such rows by their time and face
box.

A source is named by the columns ``dataset`` (its collection) and ``source_key``. A face box is x0, y0, x1, y1 in
fractions of the frame, and a place without one means everybody in the frame.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.host.messages.commands import quote_path
from faceloom.shards.catalogue.ledger_reader import read_ledger_blocks
from faceloom.shards.dataset import LEDGER_FOLDER
from faceloom.shards.decisions.decisions import FaceSpan
from faceloom.shards.format.tracks import get_track_ids
from faceloom.storage.whole_files import block_numbers

SAMPLE_SPANS_SCHEMA = pa.schema(
    [
        ("clip_id", pa.string()),
        ("part", pa.int32()),
        ("track", pa.string()),
        ("dataset", pa.string()),
        ("source_key", pa.string()),
        ("t0_s", pa.float64()),
        ("t1_s", pa.float64()),
        ("face", pa.list_(pa.float32())),
    ]
)
"""One row per kept sample, with the time span and the face box of its stretch. These are null for a sample without a
stretch.
"""
SPAN_LEDGER_COLUMNS = ["clip_id", "of_clip", "track", "dataset", "source_key", "outcome", "stretches"]
"""The ledger columns that :func:`extract_sample_spans` uses. ``stretches`` must stay last."""
OVERLAP_TOLERANCE_S = 0.1
"""Time spans that overlap by no more than this only count as touching, because processing a video again may move a
border by a frame.
"""
_MAX_ANCHORS = 5
"""The maximum number of places that identify a person in a decision."""
_MIN_FACE_TRACK_OVERLAP = 0.5
"""A face track matches a place if more than this fraction of the face track lies within it."""
_ROUNDING_TOLERANCE = 0.001
"""The precision to which the times and face boxes of places are rounded."""

RowIndices = NDArray[np.intp]


def read_sample_spans(root: Path, blocks: Iterable[int] | None = None) -> pa.Table:
    """Return a row of :data:`SAMPLE_SPANS_SCHEMA` for each kept sample in ``blocks``, or in all blocks.

    Raises:
        UserError: If the ledger is damaged.
    """
    tables = (
        extract_sample_spans(fragment, block)
        for block, fragment in iter_ledger_fragments(root, SPAN_LEDGER_COLUMNS, blocks)
    )
    return pa.concat_tables([SAMPLE_SPANS_SCHEMA.empty_table(), *tables]).combine_chunks()


def list_committed_blocks(root: Path) -> list[int]:
    """Return the sorted numbers of the blocks that have a ledger fragment. This lists the folder once."""
    return block_numbers(root / LEDGER_FOLDER)


def iter_ledger_fragments(
    root: Path, columns: list[str] | None, blocks: Iterable[int] | None = None
) -> Iterator[tuple[int, pa.Table]]:
    """Yield the number and the ledger fragment of each of ``blocks``, or of all committed blocks.

    Args:
        columns: The columns to read, or None for all. Those that a fragment lacks are ignored.

    Raises:
        UserError: If a fragment cannot be read.
    """
    blocks = list_committed_blocks(root) if blocks is None else list(blocks)
    yield from zip(
        blocks,
        read_ledger_blocks(root, blocks, columns, f"see what is damaged: faceloom verify {quote_path(root)}"),
        strict=True,
    )


def extract_sample_spans(fragment: pa.Table, block: int) -> pa.Table:
    """Return a row of :data:`SAMPLE_SPANS_SCHEMA` for each kept sample in a ledger fragment with
    :data:`SPAN_LEDGER_COLUMNS`.
    """
    kept_rows = fragment.select([name for name in SPAN_LEDGER_COLUMNS[:-1] if name in fragment.column_names])
    kept_rows = kept_rows.filter(pc.equal(kept_rows["outcome"], "kept"))
    columns = {name: kept_rows[name].cast(pa.string()) for name in ("clip_id", "dataset", "source_key")}
    columns |= {"part": pa.repeat(pa.scalar(block, pa.int32()), len(kept_rows)), "track": get_track_ids(kept_rows)}

    # A manifest entry's own row lists all of the entry's stretches, and each stretch names the sample that it became.
    # So look each sample up among the stretches of the whole fragment.
    if "stretches" in fragment.column_names:
        stretches = pc.list_flatten(fragment["stretches"].combine_chunks())
        sample_stretches = stretches.take(pc.index_in(columns["clip_id"].combine_chunks(), stretches.field("sample")))
        columns |= {name: pc.struct_field(sample_stretches, name) for name in ("t0_s", "t1_s", "face")}
    return pa.table(
        [columns.get(field.name, pa.nulls(len(kept_rows), field.type)) for field in SAMPLE_SPANS_SCHEMA],
        schema=SAMPLE_SPANS_SCHEMA,
    )


def get_face_span(row: Mapping[str, Any], sample: str | None = None) -> FaceSpan:
    """Return the place of a sample, a stretch or a face track, with its times and face box rounded to three decimals.

    Args:
        row: Has ``dataset``, ``source_key``, ``t0_s``, ``t1_s`` and ``face``.
        sample: The sample id to store in the place, if any.
    """
    t0_s, t1_s = (None if row[name] is None else round(row[name], 3) for name in ("t0_s", "t1_s"))
    face = row["face"] and tuple(round(coordinate, 3) for coordinate in row["face"])
    return FaceSpan(dataset=row["dataset"], source=row["source_key"], t0_s=t0_s, t1_s=t1_s, face=face, sample=sample)


def choose_anchor_spans(face_tracks: pa.Table) -> tuple[FaceSpan, ...]:
    """Return the few places that identify a person in a decision, preferring face tracks that are surely theirs, and
    then long ones.

    Args:
        face_tracks: All of the person's rows in ``people.parquet``, which has one row per face track. Its column
            ``sure`` says that the face is well within the distance limit of its person, and clearly shows no other.
    """
    ranked_face_tracks = face_tracks.append_column("seen_s", pc.subtract(face_tracks["t1_s"], face_tracks["t0_s"]))
    ranked_face_tracks = ranked_face_tracks.sort_by(
        [("sure", "descending"), ("seen_s", "descending"), ("lane_id", "ascending")]
    )
    return tuple(map(get_face_span, ranked_face_tracks.slice(0, _MAX_ANCHORS).to_pylist()))


@dataclass(frozen=True)
class _SourceTimeline:
    """The rows of one source that have a time span, sorted by their start for binary search.

    Attributes:
        rows: The row indices, in that order.
        starts_s: The start of each row.
        reach_s: The running maximum of the rows' ends.
    """

    rows: RowIndices
    starts_s: NDArray[np.float64]
    reach_s: NDArray[np.float64]


class FaceSpanIndex:
    """Finds the rows of a table of samples, face tracks or stretches that lie at a place.

    Args:
        rows: A table with ``dataset``, ``source_key``, ``t0_s``, ``t1_s`` and ``face``. If it also has ``clip_id``,
            places can be found by their sample id.

    Attributes:
        t0_s: The start of each row, or NaN if it has no time.
        t1_s: The end of each row, or NaN if it has no time.
    """

    def __init__(self, rows: pa.Table) -> None:
        self.t0_s, self.t1_s = (np.asarray(rows[name].cast(pa.float64()), np.float64) for name in ("t0_s", "t1_s"))

        # Store the boxes as pairs of corners, `[N, 2, 2]`. `flatten` skips missing boxes, so these are filled in with
        # NaN.
        faces = _as_array(rows["face"].cast(pa.list_(pa.float32())))
        self._faces = known_faces = np.asarray(faces.flatten()).reshape(-1, 2, 2)
        if faces.null_count:
            self._faces = np.full((len(rows), 2, 2), np.nan, np.float32)
            self._faces[np.asarray(faces.is_valid())] = known_faces
        self._ids = _as_array(rows["clip_id"]) if "clip_id" in rows.column_names else None
        self._keys = rows.select(["dataset", "source_key"])
        self._source_rows = pa.array([], pa.list_(pa.int64()))
        """For each indexed source, the list of its row indices."""
        self._source_numbers: dict[tuple[str, str], int] = {}
        """Maps a pair of ``dataset`` and ``source_key`` to the position of that source in ``_source_rows``."""
        self._indexed_keys: set[str] | None = set()
        """The keys of the sources that are indexed so far, or None if all are."""
        self._timelines: dict[int, _SourceTimeline] = {}
        self._rows_by_sample: dict[int, dict[str, list[int]]] = {}
        """For each source number, a mapping from sample id to row indices. It is filled on demand."""

    def index_sources(self, places: Iterable[FaceSpan]) -> None:
        """Index only the sources of ``places``, in advance. The first query about any other source indexes all, which
        takes longer.
        """
        if self._indexed_keys is not None and (new_keys := {place.source for place in places} - self._indexed_keys):
            self._index_rows(np.flatnonzero(pc.is_in(self._keys["source_key"], pa.array(new_keys))))
            self._indexed_keys |= new_keys

    def find_overlapping(self, place: FaceSpan, min_fraction: float = 0.0) -> RowIndices:
        """Return the sorted indices of the rows that show the face of ``place`` during its time span.

        If the place or a row has no time, or the place's video was overwritten, they are matched by sample id instead.

        Args:
            min_fraction: The overlap must be longer than this fraction of the row's own duration.
        """
        matches = np.zeros(0, np.intp)
        if (source_number := self._find_source_number(place)) is None:
            return matches

        # `place.file` is set only if the video that the reviewer saw has been overwritten, so that its times no longer
        # apply.
        if place.t0_s is None or place.t1_s is None or place.file:
            return self._find_sample_rows(source_number, place.sample)

        # Narrow the rows down by binary search, then compare their times and face boxes. The rows before the slice all
        # end before the place begins, and those after it begin at or after its end.
        timeline = self._get_timeline(source_number)
        rows = timeline.rows[timeline.reach_s.searchsorted(place.t0_s) : timeline.starts_s.searchsorted(place.t1_s)]
        t0_s = self.t0_s[rows]
        t1_s = self.t1_s[rows]
        overlap_s = np.minimum(t1_s, place.t1_s) - np.maximum(t0_s, place.t0_s)

        # The tolerance is capped at half of the place's duration, so that a very short place, such as a photo's, can
        # still match.
        slack_s = min(OVERLAP_TOLERANCE_S, (place.t1_s - place.t0_s) / 2)
        matches = rows[overlap_s > np.maximum(slack_s, min_fraction * (t1_s - t0_s))]
        if place.face is not None:
            matches = matches[~_is_elsewhere(self._faces[matches], np.reshape(place.face, (2, 2)))]

        # Rows without a time can only be matched by their id.
        if len(timeline.rows) < len(self._source_rows[source_number]):
            sample_rows = self._find_sample_rows(source_number, place.sample)
            matches = np.append(matches, sample_rows[np.isnan(self.t0_s[sample_rows])])
        return np.sort(matches)

    def match_face_tracks(self, place: FaceSpan) -> RowIndices:
        """Return the indices of the face tracks whose time span and face box equal those of ``place``, apart from rounding.

        If there is none, as after the footage was analysed again, return the face tracks that lie mostly within the
        place.
        """
        rows = self.find_overlapping(place, _MIN_FACE_TRACK_OVERLAP)
        if len(rows) < 2 or place.t0_s is None or place.t1_s is None:
            return rows
        deviations = np.maximum(np.abs(self.t0_s[rows] - place.t0_s), np.abs(self.t1_s[rows] - place.t1_s))
        if place.face is not None:
            deviations = np.fmax(deviations, np.abs(self._faces[rows].reshape(-1, 4) - place.face).max(axis=1))
        return rows[deviations <= _ROUNDING_TOLERANCE] if deviations.min() <= _ROUNDING_TOLERANCE else rows

    def find_source_rows(self, place: FaceSpan) -> RowIndices:
        """Return the indices of all rows that belong to the source of ``place``."""
        source_number = self._find_source_number(place)
        return np.asarray(() if source_number is None else self._source_rows[source_number].values, np.intp)

    def _find_source_number(self, place: FaceSpan) -> int | None:
        """Return the number of the source of ``place``, or None if no row has it. Index all sources first if that is
        necessary.
        """
        if self._indexed_keys is not None and place.source not in self._indexed_keys:
            self._index_rows(np.arange(len(self._keys)))
            self._indexed_keys = None
        return self._source_numbers.get((place.dataset, place.source))

    def _index_rows(self, rows: RowIndices) -> None:
        """Group the given row indices by their source, and add these groups to the index."""
        keyed_rows = self._keys.take(rows).append_column("row", pa.array(rows, pa.int64()))
        groups = keyed_rows.group_by(["dataset", "source_key"], use_threads=False).aggregate([("row", "list")])
        keys = zip(groups["dataset"].to_pylist(), groups["source_key"].to_pylist(), strict=True)
        self._source_numbers |= {key: source_number for source_number, key in enumerate(keys, len(self._source_rows))}
        self._source_rows = pa.concat_arrays([self._source_rows, *groups["row_list"].chunks])

    def _get_timeline(self, source_number: int) -> _SourceTimeline:
        """Return the sorted time spans of one source. They are computed on first use."""
        if source_number not in self._timelines:
            rows = np.asarray(self._source_rows[source_number].values, np.intp)
            rows = rows[~np.isnan(self.t0_s[rows] + self.t1_s[rows])]
            rows = rows[np.argsort(self.t0_s[rows])]
            self._timelines[source_number] = _SourceTimeline(
                rows, self.t0_s[rows], np.maximum.accumulate(self.t1_s[rows])
            )
        return self._timelines[source_number]

    def _find_sample_rows(self, source_number: int, sample: str | None) -> RowIndices:
        """Return the indices of the rows of one source whose ``clip_id`` is ``sample``."""
        if sample is None or self._ids is None:
            return np.zeros(0, np.intp)
        if source_number not in self._rows_by_sample:
            rows = self._source_rows[source_number].values
            rows_by_id = dict[str, list[int]]()
            for row, clip_id in zip(rows.to_pylist(), self._ids.take(rows).to_pylist(), strict=True):
                rows_by_id.setdefault(clip_id, []).append(row)
            self._rows_by_sample[source_number] = rows_by_id
        return np.array(self._rows_by_sample[source_number].get(sample, ()), np.intp)


def _as_array(column: pa.ChunkedArray) -> pa.Array:
    """Return a column as one array. Unlike ``combine_chunks``, this does not copy a column that has a single chunk."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def is_same_face(face: Sequence[float] | None, other: Sequence[float] | None) -> bool:
    """Return whether two face boxes of the same moment are at the same position. None stands for everybody, and always
    matches.
    """
    if face is None or other is None:
        return True
    return not _is_elsewhere(np.array(face, np.float32).reshape(1, 2, 2), np.reshape(other, (2, 2)))[0]


def _is_elsewhere(boxes: NDArray[np.float32], box: NDArray[np.float64]) -> NDArray[np.bool_]:
    """Return which of ``boxes``, ``[N, 2, 2]``, are at another position than ``box``, ``[2, 2]``. A box is a pair of
    corners.

    That is so if, on either axis, the centres are further apart than half of the smaller box. An unknown box (NaN)
    gives False.
    """
    half_sizes = np.minimum(boxes[:, 1] - boxes[:, 0], box[1] - box[0]) / 2
    return np.asarray((np.abs(boxes.mean(axis=1) - box.mean(axis=0)) > half_sizes).any(axis=1))
