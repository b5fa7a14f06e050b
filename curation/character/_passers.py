"""Finds people who walk past, by the change that they leave in every frame. The census sees them once or never.

This needs a camera that stands still, and room beside the person.
"""

from typing import NamedTuple

import numpy as np
import scipy

from faceloom.curation._frames.changes import FrameChanges, to_grey_levels
from faceloom.curation._frames.timed_boxes import TimedBox, enclose_boxes
from faceloom.landmarks.landmarker import Box

_MOVING, _CAMERA = 6.0, 2.0  # levels per frame at 30 fps: of a cell, and of half of all cells
_OWN = np.array([-1.0, -0.7, 1.0, 1000.0])  # the person's own place beyond the face's box, in its widths and heights
_LEAST_AREA, _LEAST_WAY, _ARM = 2.0, 2.0, 3.5  # in faces. The person's own arm is smaller, and nearer.
_STEADY, _BRIEF = (
    0.9,
    0.6,
)  # correlation of place and time, since neighbours sway back and forth; and within a few frames
_LEAST_S = 0.2
_MOST_S = 6.0
_LEAST_FRAMES = 2  # on one side of a close-up
_STEP_S = 0.25
_BEHIND_S = 0.75  # for so long, somebody is hidden by the person, or cannot be told from them


def find_passers(changes: FrameChanges, times_s: np.ndarray, faces: np.ndarray) -> list[TimedBox]:
    """Where others pass a person, whose face is at ``faces[T, 4]`` (source px; NaN without it) at ``times_s[T]``."""
    changes = changes.between(times_s[0], times_s[-1])
    seen = np.isfinite(faces[:, 0])
    if not (seen.any() and changes.fps):
        return []
    faces = np.column_stack([np.interp(changes.times_s, times_s[seen], side) for side in faces[seen].T])
    per_step = to_grey_levels(np.ones(1))[0] * max(1.0, changes.fps / 30)
    moving = changes.change >= _MOVING / per_step
    moving[np.median(changes.change, axis=(1, 2)) >= _CAMERA / per_step] = False
    sizes = faces[:, 2:] - faces[:, :2]
    own = faces + np.tile(sizes, 2) * _OWN
    for at in np.flatnonzero(moving.any(axis=(1, 2))):
        moving[at][changes.box_to_cells(Box(*own[at]))] = False
    moving[1:] |= moving[:-1].copy()  # over frames that repeat
    labels, _ = scipy.ndimage.label(moving, np.ones((3, 3, 3)))
    sweeps = []
    for number, (frames, *_) in enumerate(scipy.ndimage.find_objects(labels), 1):
        if frames.stop - frames.start >= _LEAST_FRAMES:
            face, place = (Box(*np.median(boxes[frames], axis=0).tolist()) for boxes in (faces, own))
            if sweep := _sweep(labels[frames] == number, changes.times_s[frames], face, place, changes):
                sweeps.append(sweep)
    passing = (each for each in sweeps if each.is_long or any(each.goes_with(other) for other in sweeps))
    return [box for each in passing for box in each.way]


class _Sweep(NamedTuple):
    """A large patch of change that moves steadily in a ``direction`` (1 to the right) on one ``side`` of the person.

    It ``is_long`` if no arm of the person can have made it.
    """

    way: list[TimedBox]
    side: float
    direction: float
    start_s: float
    stop_s: float
    is_long: bool

    def goes_with(self, other: "_Sweep") -> bool:
        """Whether one comes up to the person and the other goes on beyond them, as in a close-up, where each is short."""
        first, second = sorted((self, other), key=lambda each: each.start_s)
        in_line = first.direction == second.direction == second.side == -first.side
        return in_line and -_STEP_S <= second.start_s - first.stop_s <= 2 * _BEHIND_S


def _sweep(cells: np.ndarray, times_s: np.ndarray, face: Box, own: Box, changes: FrameChanges) -> _Sweep | None:
    """What moves in ``cells[n, R, C]`` beside ``face``, if that may be somebody who walks past."""
    areas = cells.sum(axis=(1, 2)) * np.prod(changes.cell_px) / face.area
    large = areas >= _LEAST_AREA
    if large.sum() < _LEAST_FRAMES or np.ptp(times_s[large]) > _MOST_S:
        return None
    # When each column is crossed. The middle of the patch stands still while the passer is wider than the room for them.
    weights = cells.sum(axis=1) * (areas >= _LEAST_AREA / 4)[:, None]
    columns = np.flatnonzero(weights.any(axis=0))
    crossed_s = times_s @ weights[:, columns] / weights[:, columns].sum(axis=0)
    steady = float(np.corrcoef(columns, crossed_s)[0, 1]) if len(columns) > 2 and np.ptp(crossed_s) else 0.0
    boxes = [changes.cells_to_box(frame) for frame in cells[large]]
    is_brief = large.sum() < _LEAST_S * changes.fps
    if abs(steady) < (_BRIEF if is_brief else _STEADY) or np.median([box.y0 for box in boxes]) > face.y1:
        return None
    whole = enclose_boxes(boxes)
    middle = face.centre[0]
    is_long = (
        not is_brief
        and abs(boxes[-1].centre[0] - boxes[0].centre[0]) >= _LEAST_WAY * face.width
        and max(middle - whole.x0, whole.x1 - middle) >= _ARM * face.width
    )
    way = _way(cells, large, times_s, face, own, changes)
    (start_s, stop_s) = times_s[large][[0, -1]].tolist()
    return _Sweep(way, np.sign(whole.centre[0] - middle), np.sign(steady), start_s, stop_s, bool(is_long))


def _way(
    cells: np.ndarray, large: np.ndarray, times_s: np.ndarray, face: Box, own: Box, changes: FrameChanges
) -> list[TimedBox]:
    """Where ``cells[n, R, C]`` are when, and the face for as long as they may be behind it."""
    found = []
    step = max(1, round(_STEP_S * changes.fps))
    for first in range(0, len(cells), step):
        box = changes.cells_to_box(cells[first : first + step].max(axis=0))
        (t0_s, t1_s) = times_s[first:][:step][[0, -1]]
        found.append(TimedBox(box, float(t0_s) - _STEP_S, float(t1_s) + _STEP_S))
        gap = max(box.x0 - own.x1, own.x0 - box.x1)
        if large[first : first + step].any() and gap <= 2 * changes.cell_px[0]:  # the own place was rounded to cells
            found.append(TimedBox(face, float(t0_s) - _BEHIND_S, float(t1_s) + _BEHIND_S))
    return found
