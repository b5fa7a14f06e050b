"""Finds the edits that leave a face in its place: jump cuts, flashes, wipes and zoom transitions.

They need every frame of the source. At twelve a second, a person moves as far between two frames as across a jump cut.
"""

from collections.abc import Iterator

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._frames.changes import FrameChanges, to_grey_levels
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._shots.repeats import FrameRepeats
from faceloom.landmarks.landmarker import Box, Region


class EditConfig(Section):
    """When a change in the picture is an edit. No window spans one."""

    find: bool = False
    """Whether every frame of the source is searched for jump cuts, flashes, wipes and zoom transitions."""
    min_jump: float = Field(0.32, gt=0)
    """Minimum jump of head and body at a jump cut: by how much their sudden change exceeds any in the 0.2 s before and
    after, as the mean logarithm of that factor. Captions that change do not count."""
    min_burst: float = Field(5.0, gt=0)
    """Minimum change of two thirds of the picture in a flash or transition, in grey levels per frame at 30 fps."""
    min_burst_ratio: float = Field(4.0, gt=0)
    """The same as a multiple of the usual change in the 2 s before and after, because a camera may be held in the hand."""
    recheck: bool = Field(False, exclude_if=lambda recheck: not recheck)
    """With ``find``: whether optical flow tells cuts and transitions from jolts, pans, lost frames, key frames, captions and
    steps of the exposure. A fitted model then finds jump cuts; ``min_jump`` applies to wipes, and where it is unsure."""
    replays: bool = Field(False, exclude_if=lambda replays: not replays)
    """Whether footage that comes again within a source is used once. No window then shows a loop, or a boomerang after its
    first turn. With ``copies.keep=best``, a sample that repeats others of its source is a copy."""


_HEAD, _BODY_MARGINS = np.array([[-0.25, -0.4, 0.25, 0.2], [-1.0, -0.4, 1.0, 1.3]])
"""How far they reach beyond the face's box, in its widths and heights."""
_BODY_OVER_HEAD = 1.5  # if the head stays, what changes in front of the body is a caption
_NEAR_S, _LEAST_NEAR = 0.2, 6
"""What a frame is compared with on each side. Frames that a change of the rate has dropped or repeated recur within that."""
_NOISE = 0.6  # levels
_REFRESH, _MOST_REFRESH = 1.5, 3.0
"""A key frame of a thin stream changes all cells a little: up to this multiple of their lower quartile, and these levels."""
_WIPE_S, _WIPE = 0.4, 1.9  # a wipe is a jump that takes this long, and must have this multiple of its score
_USUAL_S = 2.0
_TAIL = 0.3  # a transition lasts for as long as it has this share of the least change
_BLOCK = 1024  # frames at a time, because an hour of them is large as float32


def find_edits(
    changes: FrameChanges,
    times_s: np.ndarray,
    faces: np.ndarray,
    picture: Region,
    config: EditConfig,
    _paced: bool = False,
) -> np.ndarray:
    """Which analysed frames at ``times_s[T]`` follow a jump cut, or a frame of a flash or transition; bool ``[T]``.

    ``faces[T, 4]`` are the boxes of a face (x0, y0, x1, y1; NaN without it) in the ``picture``, both in source px.
    With ``_paced``, repeated frames do not count as calm ones.
    """
    changes = changes.between(times_s[0], times_s[-1])
    faces = faces[times_s.searchsorted(changes.times_s)]
    pace = FrameRepeats.measure(changes, picture) if _paced else FrameRepeats.assume_new(changes)
    found = (_detect_bursts(changes, picture, config, pace) & pace.is_new) | _detect_wipes(changes, faces, config)
    return _mark_frames_after_edits(
        changes.times_s[found | (compute_jump_scores(changes, faces) >= config.min_jump)], times_s
    )


def compute_jump_scores(changes: FrameChanges, faces: np.ndarray, span_s: float = 0.0) -> np.ndarray:
    """For each frame, the measure that ``edits.min_jump`` limits; 0 where ``faces[N, 4]`` is NaN.

    Each cell is compared with itself, so a hand that waves does not hide a jump of the head, and a blink is only a few cells.
    With ``span_s``, the cells may jump at any time within that, one after the other.
    """
    heads, bodies = (faces + np.tile(faces[:, 2:] - faces[:, :2], 2) * reach for reach in (_HEAD, _BODY_MARGINS))
    scores = np.zeros(len(faces))
    near = _count_neighbour_frames(changes)
    span = np.ones((round(span_s * changes.fps) | 1, 1), np.uint8)
    for part, sudden in iter_excess_surprise(changes):
        found = np.asarray(cv2.dilate(sudden.reshape(len(sudden), -1), span)).reshape(sudden.shape)
        for at in part.start + np.flatnonzero(np.isfinite(faces[part, 0])):
            head, body = (
                found[at - part.start][changes.box_to_cells(Box(*boxes[at]))].mean() for boxes in (heads, bodies)
            )
            scores[at] = min(body, _BODY_OVER_HEAD * head)
    # With neighbours on one side only, ordinary motion scores up to twice as high.
    near += len(span) // 2
    scores[: near + 1] /= 2
    scores[near + 1 :][-near:] /= 2
    scores[:4] /= 2  # and nothing on that side explains it, or an encoder's first frames
    scores[2:][-1:] /= 2
    return scores


def iter_excess_surprise(changes: FrameChanges) -> Iterator[tuple[slice, np.ndarray]]:
    """The logarithm of each cell's surprise over the largest just before and after, or 0: some frames, and ``[n, R, C]``."""
    near = _count_neighbour_frames(changes)
    others = np.ones((2 * near + 1, 1), np.uint8)
    others[near] = 0
    for start in range(0, len(changes.times_s), _BLOCK):
        first = max(0, start - near)
        surprise = changes.surprise[first : start + _BLOCK + near]
        around = np.asarray(cv2.dilate(surprise.reshape(len(surprise), -1), others)).reshape(surprise.shape)
        everywhere = np.minimum(
            _REFRESH * to_grey_levels(np.quantile(surprise, 0.25, axis=(1, 2), keepdims=True)), _MOST_REFRESH
        )
        found = np.log(
            np.maximum(
                (to_grey_levels(surprise) + _NOISE) / (np.maximum(to_grey_levels(around), everywhere) + _NOISE), 1
            )
        )
        yield slice(start, start + _BLOCK), found[start - first :][:_BLOCK]


def measure_global_change(changes: FrameChanges, picture: Region, _pace: FrameRepeats | None = None) -> np.ndarray:
    """The change that two thirds of the ``picture`` reach, in grey levels per frame at 30 fps; ``[N]``.

    With a ``_pace``, only new pictures count for the rate, and a repeat has the change that brought its picture.
    """
    x, y, width, height = picture
    rows, columns = changes.box_to_cells(Box(x, y, x + width, y + height))
    wide = to_grey_levels(np.quantile(changes.change[:, rows, columns], 1 / 3, axis=(1, 2)))
    pace = _pace or FrameRepeats.assume_new(changes)
    return np.asarray(wide[pace.first] * np.maximum(1.0, changes.fps * pace.new_share / 30).astype(wide.dtype))


def _count_neighbour_frames(changes: FrameChanges) -> int:
    return max(_LEAST_NEAR, round(_NEAR_S * changes.fps))


def _mark_frames_after_edits(edits_s: np.ndarray, times_s: np.ndarray) -> np.ndarray:
    found = np.zeros(len(times_s), bool)
    found[times_s.searchsorted(edits_s)] = True
    found[0] = False
    return found


def _detect_wipes(changes: FrameChanges, faces: np.ndarray, config: EditConfig) -> np.ndarray:
    """The frames in which head and body jump piece by piece; ``[N]``."""
    wiped = compute_jump_scores(changes, faces, _WIPE_S)
    found = np.asarray(wiped >= _WIPE * config.min_jump)
    if found.any():
        scores = compute_jump_scores(changes, np.where(found[:, None], faces, np.nan))
        for start, stop in runs_of(found):
            found[start:stop] = scores[start:stop].max() < 0.5 * wiped[start:stop].max()  # else it is one jump
    return found


def _detect_bursts(changes: FrameChanges, picture: Region, config: EditConfig, pace: FrameRepeats) -> np.ndarray:
    """The frames in which most of the ``picture`` changes far more than usual, with those that lead in and out; ``[N]``."""
    middle = measure_global_change(changes, picture, pace)
    fps = changes.fps or 30.0
    reach = round(_USUAL_S * fps)
    found = np.zeros(len(middle), bool)
    for start, stop in runs_of(middle >= _TAIL * config.min_burst):
        for at in start + np.flatnonzero(middle[start:stop] >= config.min_burst):
            usual = float(np.median(middle[max(0, at - reach) : at + reach + 1]))
            if middle[at] >= config.min_burst_ratio * usual:
                lasts = runs_of(middle[start:stop] >= 2 * usual)
                first, end = next((run for run in lasts if run[0] <= at - start < run[1]), (at - start, at - start + 1))
                found[start + first : start + end] = True
    return found
