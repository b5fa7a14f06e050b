"""Finds people who walk past, by the change that they leave in every frame. The census sees them once or never.

This needs a camera that stands still, and room beside the person.
"""

import numpy as np
import scipy

from faceloom.curation._vision.changes import Changes, levels
from faceloom.curation._vision.timed_boxes import TimedBox
from faceloom.landmarks.landmarker import Box

_MOVING, _CAMERA = 6.0, 2.0  # levels per frame at 30 fps: of a cell, and of half of all cells
_OWN = np.array([-1.0, -0.7, 1.0, 1000.0])  # the person's own place beyond the face's box, in its widths and heights
_LEAST_AREA, _LEAST_WAY, _ARM = 2.0, 2.0, 3.5  # in faces. The person's own arm is smaller, and nearer.
_STEADY = 0.9  # correlation of place and time; neighbours who sway go back and forth
_LEAST_S, _MOST_S = 0.2, 6.0
_STEP_S = 0.25
_BEHIND_S = 0.75  # for so long, somebody is hidden by the person, or cannot be told from them


def find_passers(changes: Changes, times_s: np.ndarray, faces: np.ndarray) -> list[TimedBox]:
    """Where others pass a person, whose face is at ``faces[T, 4]`` (source px; NaN without it) at ``times_s[T]``."""
    changes, seen = changes.between(times_s[0], times_s[-1]), np.isfinite(faces[:, 0])
    if not (seen.any() and changes.fps):
        return []
    faces = np.column_stack([np.interp(changes.times_s, times_s[seen], side) for side in faces[seen].T])
    per_step = levels(np.ones(1))[0] * max(1.0, changes.fps / 30)
    moving = changes.change >= _MOVING / per_step
    moving[np.median(changes.change, axis=(1, 2)) >= _CAMERA / per_step] = False
    sizes = faces[:, 2:] - faces[:, :2]
    own = faces + np.tile(sizes, 2) * _OWN
    for at in np.flatnonzero(moving.any(axis=(1, 2))):
        moving[at][changes.cells(Box(*own[at]))] = False
    moving[1:] |= moving[:-1].copy()  # over frames that repeat
    labels, _ = scipy.ndimage.label(moving, np.ones((3, 3, 3)))
    found = []
    for number, (frames, *_) in enumerate(scipy.ndimage.find_objects(labels), 1):
        if frames.stop - frames.start >= _LEAST_S * changes.fps:
            face, place = (Box(*np.median(boxes[frames], axis=0).tolist()) for boxes in (faces, own))
            found += _way(labels[frames] == number, changes.times_s[frames], face, place, changes)
    return found


def _way(cells: np.ndarray, times_s: np.ndarray, face: Box, own: Box, changes: Changes) -> list[TimedBox]:
    """The way of what moves in ``cells[n, R, C]``, if that is somebody who walks past ``face``."""
    cell = changes.cell_px
    large = cells.sum(axis=(1, 2)) * cell[0] * cell[1] >= _LEAST_AREA * face.area
    if large.sum() < _LEAST_S * changes.fps:
        return []
    boxes = [changes.box_of(frame) for frame in cells[large]]
    middles = np.array([box.centre[0] for box in boxes])
    farthest = max(max(face.centre[0] - box.x0, box.x1 - face.centre[0]) for box in boxes)
    if (
        np.ptp(times_s[large]) > _MOST_S
        or abs(middles[-1] - middles[0]) < _LEAST_WAY * face.width
        or abs(np.corrcoef(times_s[large], middles)[0, 1]) < _STEADY
        or farthest < _ARM * face.width
        or np.median([box.y0 for box in boxes]) > face.y1
    ):
        return []
    found, step = [], max(1, round(_STEP_S * changes.fps))
    for first in range(0, len(cells), step):
        box, (t0_s, t1_s) = changes.box_of(cells[first : first + step].max(axis=0)), times_s[first:][:step][[0, -1]]
        found.append(TimedBox(box, float(t0_s) - _STEP_S, float(t1_s) + _STEP_S))
        gap = max(box.x0 - own.x1, own.x0 - box.x1)
        if large[first : first + step].any() and gap <= 2 * cell[0]:  # the own place was rounded to cells
            found.append(TimedBox(face, float(t0_s) - _BEHIND_S, float(t1_s) + _BEHIND_S))
    return found
