"""Find the rows of a ledger that lie within given time spans of their videos.

A segment's own row has the time of the whole segment, although it is also the row of its first sample. The samples'
times are in its column ``stretches``, which lists the outcome of each time span of the segment.
"""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S

SPAN_COLUMNS = ("t0_s", "t1_s", "stretches")
"""The ledger's columns that :func:`read_ledger_spans` needs."""
_OPEN_END_S = 1e6
"""The time that stands for an unknown end. It is later than any real one, and keeps the arithmetic finite."""
_MIN_OVERLAP_FRACTION = 0.5

Seconds = NDArray[np.float64]


class Spans(NamedTuple):
    """Time spans in videos, as three arrays of equal length."""

    video: Ints
    start_s: Seconds
    end_s: Seconds

    def take(self, indices: Ints) -> "Spans":
        """Return the spans at these positions."""
        return Spans(self.video[indices], self.start_s[indices], self.end_s[indices])


class LedgerSpans(NamedTuple):
    """The times of a ledger's rows.

    Attributes:
        clips: The span that each row states.
        samples: The span of each row's sample or, if that is unknown, the one that the row states.
        video_s: At the index of each video, its duration. This is NaN unless the video was analysed to its end.
    """

    clips: Spans
    samples: Spans
    video_s: Seconds


class Overlaps(NamedTuple):
    """The pairs of a wanted span and a ledger row that overlap, as arrays with one item for each pair.

    Attributes:
        wanted: The index of the wanted span.
        is_enough: Whether they share at least half of the shorter one.
        rank: The lower this is, the better the span fits the row. A span that covers more of the row comes first, and of
            those that cover about as much, the shorter one.
    """

    wanted: Ints
    row: Ints
    is_enough: NDArray[np.bool_]
    rank: Seconds

    def choose_best(self, is_allowed: NDArray[np.bool_], num_rows: int) -> Ints:
        """Return for each ledger row the best wanted span among its allowed pairs that overlap enough, or -1."""
        pairs = np.flatnonzero(is_allowed & self.is_enough)
        pairs = pairs[np.argsort(self.rank[pairs], kind="stable")]
        rows, first_pairs = np.unique(self.row[pairs], return_index=True)
        best = np.full(num_rows, -1)
        best[rows] = self.wanted[pairs[first_pairs]]
        return best


def read_ledger_spans(ledger: pa.Table, video: Ints) -> LedgerSpans:
    """Return the times of a ledger's rows, given the video of each. Some of :data:`SPAN_COLUMNS` may be missing."""
    start_s, end_s = (
        _to_seconds(ledger[name]) if name in ledger.column_names else np.full(len(ledger), np.nan)
        for name in ("t0_s", "t1_s")
    )
    clips = Spans(video, np.nan_to_num(start_s), np.nan_to_num(end_s, nan=np.inf))
    video_s = np.full(len(ledger), np.nan)
    if "stretches" not in ledger.column_names or not pa.types.is_list(ledger["stretches"].type):
        return LedgerSpans(clips, clips, video_s)

    stretch_lists = ledger["stretches"].combine_chunks()
    stretches = pc.list_flatten(stretch_lists)
    positions = pc.index_in(ledger["clip_id"], stretches.field("sample"))
    sample_start_s, sample_end_s = (_to_seconds(stretches.field(name).take(positions)) for name in ("t0_s", "t1_s"))
    samples = Spans(
        video,
        np.where(np.isnan(sample_start_s), clips.start_s, sample_start_s),
        np.where(np.isnan(sample_end_s), clips.end_s, sample_end_s),
    )

    # A segment without an end runs to the end of its video, and so does its last stretch.
    stretch_rows = np.asarray(pc.list_parent_indices(stretch_lists))
    is_open = np.isnan(end_s[stretch_rows])
    np.fmax.at(video_s, video[stretch_rows[is_open]], _to_seconds(stretches.field("t1_s"))[is_open])
    return LedgerSpans(clips, samples, video_s)


def find_overlaps(wanted: Spans, rows: Spans) -> Overlaps:
    """Return all pairs of a wanted span and a ledger row's span that do more than touch."""
    wanted, rows = (
        Spans(spans.video, np.minimum(spans.start_s, _OPEN_END_S), np.minimum(spans.end_s, _OPEN_END_S))
        for spans in (wanted, rows)
    )

    # Lay the videos out one after another on one time line, so that binary searches find the rows near each span. Rows
    # before `first` end before the span begins, and rows from `stop` on begin after it ends.
    order = np.lexsort((rows.start_s, rows.video))
    row_offset_s = rows.video[order] * 2 * _OPEN_END_S
    wanted_offset_s = wanted.video * 2 * _OPEN_END_S
    first = np.maximum.accumulate(row_offset_s + rows.end_s[order]).searchsorted(wanted_offset_s + wanted.start_s)
    stop = (row_offset_s + rows.start_s[order]).searchsorted(wanted_offset_s + wanted.end_s, "right")
    counts = np.maximum(stop - first, 0)
    wanted_indices = np.repeat(np.arange(len(counts)), counts)
    row_indices = order[np.arange(counts.sum()) + np.repeat(first - (np.cumsum(counts) - counts), counts)]

    wanted = wanted.take(wanted_indices)
    rows = rows.take(row_indices)
    wanted_s = wanted.end_s - wanted.start_s
    row_s = rows.end_s - rows.start_s
    overlap_s = np.minimum(wanted.end_s, rows.end_s) - np.maximum(wanted.start_s, rows.start_s)
    is_enough = overlap_s >= _MIN_OVERLAP_FRACTION * np.minimum(wanted_s, row_s)

    # Coverage is compared in twentieths, so that rounded times do not decide between two spans that both cover a row.
    rank = wanted_s - np.round(20 * overlap_s / np.maximum(row_s, OVERLAP_TOLERANCE_S)) * 2 * _OPEN_END_S
    is_pair = is_enough | (overlap_s > OVERLAP_TOLERANCE_S)
    return Overlaps(wanted_indices[is_pair], row_indices[is_pair], is_enough[is_pair], rank[is_pair])


def _to_seconds(times: pa.Array | pa.ChunkedArray) -> Seconds:
    """Convert Arrow times to NumPy, with NaN for null."""
    return np.asarray(times.cast(pa.float64()).fill_null(np.nan), np.float64)
