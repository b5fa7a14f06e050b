"""Find passers, people who walk past the tracked person, from the change that they cause in every frame.

Sparse face detection sees such people once or never. This module instead uses the differences between consecutive
frames in a grid of cells. It ignores the area that the tracked person occupies, and groups the remaining changed cells
into patches that are connected in space and time. A *sweep* is a large patch that moves steadily sideways. It counts as
a passer if it is too long to be the person's arm, or if another sweep continues it on the person's other side.

This needs a static camera, and room beside the person.
"""

from typing import NamedTuple

import numpy as np
import scipy

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.frames.timed_boxes import TimedBox, enclose_boxes
from faceloom.landmarks.landmarker import Box

_MIN_CELL_CHANGE = 6.0
"""A cell counts as moving from this change, in grey levels per frame at 30 fps."""
_MIN_CAMERA_CHANGE = 2.0
"""If half of all cells change this much, in grey levels per frame at 30 fps, the camera moves and the frame is ignored."""
_BODY_MARGINS = np.array([-1.0, -0.7, 1.0, 1000.0])
"""The offsets from the face's box to the area that the person occupies: x0, y0, x1, y1 in face widths and heights. The
last one extends it to the bottom of the frame.
"""
_MIN_AREA_IN_FACES = 2.0
"""The minimum area of a passer, as a multiple of the face's area. The person's own arm is smaller."""
_MIN_TRAVEL_IN_FACES = 2.0
"""The horizontal distance that a long sweep must travel, in face widths."""
_ARM_REACH_IN_FACES = 3.5
"""How far from the face's centre a long sweep must reach, in face widths. The person's own arm stays nearer."""
_MIN_CORRELATION = 0.9
"""The minimum correlation between a sweep's position and time. It excludes neighbours, who sway back and forth."""
_MIN_BRIEF_CORRELATION = 0.6
"""The minimum correlation between position and time for a sweep that lasts only a few frames."""
_MAX_BRIEF_S = 0.2
"""A sweep is brief if it lasts less than this many seconds."""
_MAX_SWEEP_S = 6.0
"""A patch that lasts longer than this many seconds is not a sweep."""
_MIN_SWEEP_FRAMES = 2
"""The minimum number of frames of a sweep. In a close-up, a passer may be visible on one side for no longer."""
_STEP_S = 0.25
"""A passer's path is described by one box for each interval of this many seconds."""
_HIDDEN_S = 0.75
"""For this many seconds, a passer may be hidden behind the person, or be indistinguishable from them."""


def find_passers(changes: FrameChanges, times_s: np.ndarray, faces: np.ndarray) -> list[TimedBox]:
    """Return where and when other people walk past the tracked person.

    Args:
        changes: The differences between N consecutive source frames. Its ``change``, ``[N, R, C]``, holds their size in
            each cell, in quarters of a grey level.
        times_s: The times of the analysed frames, ``[T]``. They may be sparser than the source frames.
        faces: The boxes of the person's face at these times in source px, ``[T, 4]``, with NaN where it was not found.
    """
    changes = changes.between(times_s[0], times_s[-1])
    has_face = np.isfinite(faces[:, 0])
    if not (has_face.any() and changes.fps):
        return []
    faces = np.column_stack(
        [np.interp(changes.times_s, times_s[has_face], coordinate) for coordinate in faces[has_face].T]
    )

    # Mark the cells that change, except while the camera moves, and except where the person is. Above 30 fps, the same
    # motion changes each frame less, so the thresholds are lowered in proportion.
    levels_per_unit = to_grey_levels(np.ones(1))[0] * max(1.0, changes.fps / 30)
    is_moving = changes.change >= _MIN_CELL_CHANGE / levels_per_unit
    is_moving[np.median(changes.change, axis=(1, 2)) >= _MIN_CAMERA_CHANGE / levels_per_unit] = False
    face_sizes = faces[:, 2:] - faces[:, :2]
    body_boxes = faces + np.tile(face_sizes, 2) * _BODY_MARGINS
    for frame in np.flatnonzero(is_moving.any(axis=(1, 2))):
        is_moving[frame][changes.box_to_cells(Box(*body_boxes[frame]))] = False
    is_moving[1:] |= is_moving[:-1].copy()  # bridge repeated frames, which show no change

    # Group the cells into patches that are connected in space and time, and classify each one.
    labels, _ = scipy.ndimage.label(is_moving, np.ones((3, 3, 3)))
    sweeps = []
    for label, (frames, *_) in enumerate(scipy.ndimage.find_objects(labels), 1):
        if frames.stop - frames.start >= _MIN_SWEEP_FRAMES:
            face, body = (Box(*np.median(boxes[frames], axis=0).tolist()) for boxes in (faces, body_boxes))
            if sweep := _classify_patch(labels[frames] == label, changes.times_s[frames], face, body, changes):
                sweeps.append(sweep)
    passer_sweeps = (sweep for sweep in sweeps if sweep.is_long or any(sweep.pairs_with(other) for other in sweeps))
    return [box for sweep in passer_sweeps for box in sweep.way]


class _Sweep(NamedTuple):
    """A large patch of change that moves steadily sideways, on one side of the person.

    Attributes:
        way: The boxes along its path.
        side: 1 if it is to the right of the face, and -1 if it is to the left.
        direction: 1 if it moves to the right, and -1 if it moves to the left.
        is_long: Whether it lasts and reaches so far that the person's own arm cannot have caused it.
    """

    way: list[TimedBox]
    side: float
    direction: float
    start_s: float
    stop_s: float
    is_long: bool

    def pairs_with(self, other: "_Sweep") -> bool:
        """Return whether one of the two sweeps approaches the person, and the other soon continues on the far side.

        This finds passers in a close-up, where each of the two sweeps is short.
        """
        first, second = sorted((self, other), key=lambda sweep: sweep.start_s)
        is_continuation = first.direction == second.direction == second.side == -first.side
        return is_continuation and -_STEP_S <= second.start_s - first.stop_s <= 2 * _HIDDEN_S


def _classify_patch(
    cells: np.ndarray, times_s: np.ndarray, face: Box, body: Box, changes: FrameChanges
) -> _Sweep | None:
    """Return the sweep that a patch of change forms, or None if it cannot be somebody who walks past.

    Args:
        cells: The patch's cells in each of its frames, bool ``[n, R, C]``.
        times_s: The times of these frames, ``[n]``.
        body: The area that the tracked person occupies.
    """
    areas = cells.sum(axis=(1, 2)) * np.prod(changes.cell_px) / face.area
    is_large = areas >= _MIN_AREA_IN_FACES
    if is_large.sum() < _MIN_SWEEP_FRAMES or np.ptp(times_s[is_large]) > _MAX_SWEEP_S:
        return None

    # Compute when each column is crossed. The patch's centre would not do, because it stands still while the passer is
    # wider than the room beside the person.
    weights = cells.sum(axis=1) * (areas >= _MIN_AREA_IN_FACES / 4)[:, None]
    columns = np.flatnonzero(weights.any(axis=0))
    crossed_s = times_s @ weights[:, columns] / weights[:, columns].sum(axis=0)
    correlation = float(np.corrcoef(columns, crossed_s)[0, 1]) if len(columns) > 2 and np.ptp(crossed_s) else 0.0

    # Reject a patch that does not move steadily sideways, or whose top usually lies below the chin.
    boxes = [changes.cells_to_box(frame) for frame in cells[is_large]]
    is_brief = is_large.sum() < _MAX_BRIEF_S * changes.fps
    if (
        abs(correlation) < (_MIN_BRIEF_CORRELATION if is_brief else _MIN_CORRELATION)
        or np.median([box.y0 for box in boxes]) > face.y1
    ):
        return None

    extent = enclose_boxes(boxes)
    face_x = face.centre[0]
    is_long = (
        not is_brief
        and abs(boxes[-1].centre[0] - boxes[0].centre[0]) >= _MIN_TRAVEL_IN_FACES * face.width
        and max(face_x - extent.x0, extent.x1 - face_x) >= _ARM_REACH_IN_FACES * face.width
    )
    path = _trace_path(cells, is_large, times_s, face, body, changes)
    (start_s, stop_s) = times_s[is_large][[0, -1]].tolist()
    return _Sweep(path, np.sign(extent.centre[0] - face_x), np.sign(correlation), start_s, stop_s, bool(is_long))


def _trace_path(
    cells: np.ndarray, is_large: np.ndarray, times_s: np.ndarray, face: Box, body: Box, changes: FrameChanges
) -> list[TimedBox]:
    """Return timed boxes along the path of a patch.

    While the patch is large and next to the person, the face's box is added too, because the passer may be behind the
    face.

    Args:
        cells: The patch's cells in each of its frames, bool ``[n, R, C]``.
        is_large: Whether the patch is large enough to be a person in each frame, bool ``[n]``.
        body: The area that the tracked person occupies.
    """
    path = []
    frames_per_box = max(1, round(_STEP_S * changes.fps))
    for start in range(0, len(cells), frames_per_box):
        box = changes.cells_to_box(cells[start : start + frames_per_box].max(axis=0))
        (t0_s, t1_s) = times_s[start:][:frames_per_box][[0, -1]]
        path.append(TimedBox(box, float(t0_s) - _STEP_S, float(t1_s) + _STEP_S))
        gap = max(box.x0 - body.x1, body.x0 - box.x1)
        if (
            is_large[start : start + frames_per_box].any() and gap <= 2 * changes.cell_px[0]
        ):  # `body` was rounded to cells
            path.append(TimedBox(face, float(t0_s) - _HIDDEN_S, float(t1_s) + _HIDDEN_S))
    return path
