"""Pair the face tracks that two analyses of a video have made of the same face.

The two analyses may differ in their face boxes, their shots, and how they divided the video into segments. Face tracks
are passed as tables with the columns ``t0_s``, ``t1_s`` and ``face``.
"""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.arrow.codes import factorize
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S

_FACE_TRACKS_PER_STEP = 1 << 15
"""The approximate number of face tracks that are paired in one step, which limits the memory."""
_VIDEO_SPACING_MS = 1 << 32
"""All videos are laid out on one time axis at this spacing, so that one search serves them all."""
_MAX_SIZE_RATIO = 2
"""The largest ratio between the widths, or the heights, of two boxes of the same face."""


class FaceTrackOverlaps(NamedTuple):
    """``P`` pairs of face tracks that overlap in time. Each field is ``[P]``.

    Attributes:
        first: The row of each pair's face track in the first table.
        second: The row of each pair's face track in the second table.
        start_ms: The start of the overlap in the video.
        stop_ms: The end of the overlap in the video.
    """

    first: Ints
    second: Ints
    start_ms: Ints
    stop_ms: Ints

    def select(self, mask: NDArray[np.bool_]) -> "FaceTrackOverlaps":
        """Return the pairs that ``mask`` selects."""
        return FaceTrackOverlaps(*(column[mask] for column in self))

    def sum_seconds(self, face_tracks: Ints, people: Ints | int = 0) -> NDArray[np.float64]:
        """Return, for each pair, the total time of all pairs with the same face track and person. No moment counts twice.

        Args:
            face_tracks: A face track number for each pair.
            people: A person number for each pair. By default, pairs are grouped by face track alone.
        """
        # Give each combination of face track and person its own slot on one time axis. Then delay each start to the
        # latest earlier stop, which removes the moments that are already counted.
        group = np.unique((face_tracks << 32) + people, return_inverse=True)[1]
        order = np.lexsort((self.start_ms, group))
        start, stop = ((group * _VIDEO_SPACING_MS + times_ms)[order] for times_ms in (self.start_ms, self.stop_ms))
        start[1:] = np.maximum(start[1:], np.maximum.accumulate(stop)[:-1])
        return np.asarray(np.bincount(group[order], (stop - start).clip(0))[group] / 1000)


def pair_face_tracks(
    first: pa.Table, second: pa.Table, by: str, *, ignore_positions: bool = False
) -> FaceTrackOverlaps:
    """Return the pairs of a face track in ``first`` and one in ``second`` that are at the same time and position in the
    same video.

    Args:
        by: The column that identifies the video. A null matches nothing.
        ignore_positions: Ignore the positions of the faces.
    """
    # The slots for unknown videos, -1 and -2, differ between the tables, so that such face tracks never meet.
    videos = second[by].drop_null().unique()
    start, stop = _place_on_shared_axis(first, by, videos, -1)
    starts, stops = _place_on_shared_axis(second, by, videos, -2)
    order = np.argsort(starts)
    first_faces = _read_face_boxes(first)
    second_faces = _read_face_boxes(second)

    # For each face track of `first`, binary search gives a run of candidates among the sorted face tracks of `second`.
    first_candidate = np.maximum.accumulate(stops[order]).searchsorted(start, "right")
    counts = (starts[order].searchsorted(stop) - first_candidate).clip(0)
    chunks = []
    for rows in np.array_split(np.arange(len(first)), len(first) // _FACE_TRACKS_PER_STEP + 1):
        # Repeat each face track once per candidate. A position minus that of the face track's first repeat counts 0, 1,
        # 2, ... through its run of candidates.
        first_rows = np.repeat(rows, counts[rows])
        second_rows = order[
            first_candidate[first_rows] + np.arange(len(first_rows)) - first_rows.searchsorted(first_rows)
        ]
        begin = np.maximum(start[first_rows], starts[second_rows])
        end = np.minimum(stop[first_rows], stops[second_rows])
        shorter_duration = np.minimum(stop[first_rows] - start[first_rows], stops[second_rows] - starts[second_rows])

        # Spans that overlap by no more than the tolerance only touch. For a very short face track, more than half of it
        # is enough.
        is_match = end - begin > np.minimum(1000 * OVERLAP_TOLERANCE_S, shorter_duration / 2)
        is_match &= ignore_positions or _are_at_same_position(first_faces[first_rows], second_faces[second_rows])
        chunks.append(
            FaceTrackOverlaps(first_rows, second_rows, begin % _VIDEO_SPACING_MS, end % _VIDEO_SPACING_MS).select(
                is_match
            )
        )
    return FaceTrackOverlaps(*map(np.concatenate, zip(*chunks, strict=True)))


def find_crossing_face_tracks(face_tracks: pa.Table) -> NDArray[np.bool_]:
    """Return a mask of the face tracks that share their time and position with another face track of their manifest
    entry, so that a position does not identify them.

    The table also needs the columns ``clip_id`` and ``lane``, the face track's number within its shot.
    """
    pairs = pair_face_tracks(face_tracks, face_tracks, "clip_id")
    face_track_numbers = factorize(face_tracks["lane"])
    return (
        np.bincount(
            pairs.first[face_track_numbers[pairs.first] != face_track_numbers[pairs.second]], minlength=len(face_tracks)
        )
        > 0
    )


def compute_face_track_durations_s(face_tracks: pa.Table) -> NDArray[np.float64]:
    """Return the duration of each face track in seconds."""
    return np.asarray(pc.subtract(face_tracks["t1_s"], face_tracks["t0_s"]), np.float64)


def _place_on_shared_axis(face_tracks: pa.Table, by: str, videos: pa.Array, unknown_slot: int) -> list[Ints]:
    """Return the starts and the stops of the face tracks in ms, on an axis that has a slot for each of ``videos``.

    Args:
        by: The column that identifies the video.
        unknown_slot: The slot for the face tracks whose video is not in ``videos``.
    """
    video_offsets = (
        np.asarray(pc.index_in(face_tracks[by], videos).fill_null(unknown_slot), np.int64) * _VIDEO_SPACING_MS
    )
    return [
        video_offsets + np.rint(1000 * face_tracks[name].to_numpy().clip(0)).astype(np.int64)
        for name in ("t0_s", "t1_s")
    ]


def _read_face_boxes(face_tracks: pa.Table) -> NDArray[np.float32]:
    """Return the corners of the face tracks' face boxes, ``[N, 2, 2]``. A missing box is NaN, which matches no position."""
    faces = np.full((len(face_tracks), 2, 2), np.nan, np.float32)
    faces[np.asarray(face_tracks["face"].is_valid(), bool)] = np.asarray(pc.list_flatten(face_tracks["face"])).reshape(
        -1, 2, 2
    )
    return faces


def _are_at_same_position(faces: NDArray[np.float32], other_faces: NDArray[np.float32]) -> NDArray[np.bool_]:
    """Return which pairs of face boxes, each ``[N, 2, 2]``, have close centres and similar sizes.

    The size matters because a small face in front of a large one is somebody else.
    """
    sides = faces[:, 1] - faces[:, 0]
    other_sides = other_faces[:, 1] - other_faces[:, 0]
    smaller_sides = np.minimum(sides, other_sides)
    larger_sides = np.maximum(sides, other_sides)
    centre_distances = np.abs((faces - other_faces).mean(axis=1))
    return np.asarray(
        ((centre_distances <= smaller_sides / 2) & (larger_sides <= _MAX_SIZE_RATIO * smaller_sides)).all(axis=1)
    )
