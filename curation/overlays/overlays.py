"""Define the result of the search for overlays, and find the pictures that pop up in a shot.

An overlay *pops* if it appears or vanishes from one frame to the next. The search looks at only a few *sampled frames*
(``overlay_search.py``). Between them, the evidence is :class:`FrameChanges`, which holds two values for each cell of a
coarse grid in every frame: the *change* from the previous frame, and the *surprise*, the part of that change which
smooth motion does not explain.
"""

from collections.abc import Sequence
from typing import NamedTuple

import cv2
import numpy as np

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.shots.edits import iter_excess_surprise
from faceloom.landmarks.landmarker import Box

_SETTLING_S = 0.25
"""The time that a caption may take to grow into its place."""
_MIN_POP_EXCESS = 0.7
"""The logarithm of the ratio by which a cell's surprise must exceed that of the frames around it to be a pop."""
_POP_LEVELS = 6.0
"""The minimum surprise of a cell in which something appears, in grey levels."""
_CUT_FRACTION = 0.3
"""If this fraction of the cells of the frame or of a face pops, the whole image has changed, as at a jump cut."""
_MIN_PICTURE_CELLS = 6
"""The minimum number of cells of a picture that pops up."""
_MIN_PICTURE_LEVELS = 16.0
"""The minimum surprise in the cells of a picture that pops up, in grey levels."""
_RESTING_S = 0.4
"""How long the cells of a picture must be still just before or after it pops."""
_REST_LEVELS = 1.0
"""The largest change of cells that count as still, in grey levels."""
_MAX_SHOWN_S = 8.0
"""The longest time for which a picture that pops up usually stays."""


class ShotOverlays(NamedTuple):
    """The overlays of one shot, each with its box in source px and its time span.

    Attributes:
        sure: Those that are confidently overlays.
        doubtful: Those that may also be things in the room.
    """

    sure: list[TimedBox]
    doubtful: list[TimedBox]


def find_pop_ups(sample_times_s: np.ndarray, changes: FrameChanges, faces: Sequence[Sequence[Box]]) -> ShotOverlays:
    """Return the pictures that pop up in a shot. This needs no text detection.

    Args:
        sample_times_s: The times of the sampled frames.
        changes: The changes of all frames of the shot.
        faces: The faces in each sampled frame.
    """
    return _OverlayEvents(changes, sample_times_s, faces).pictures()


class _OverlayEvents:
    """Finds the moments of a shot at which something appears or vanishes while the people and the room stay the same."""

    def __init__(self, changes: FrameChanges, sample_times_s: np.ndarray, faces: Sequence[Sequence[Box]]) -> None:
        self._changes = changes
        self._sample_times_s = sample_times_s
        self._faces = faces
        self._has_popped = _find_popped_cells(changes)

    def pictures(self) -> ShotOverlays:
        """Return the pictures that pop up, with or without letters.

        A picture is sure around its pop, and until the same place pops again soon after. One pop does not tell whether
        the picture came or went, so it is also doubtful for several seconds on both sides.
        """
        times_s = self._changes.times_s
        pops = []
        for frame_index in filter(
            self._is_local_change, np.flatnonzero(self._has_popped.sum(axis=(1, 2)) >= _MIN_PICTURE_CELLS).tolist()
        ):
            is_strong = self._has_popped[frame_index] & (
                to_grey_levels(self._changes.surprise[frame_index]) >= _MIN_PICTURE_LEVELS
            )
            num_labels, labels = cv2.connectedComponents(is_strong.astype(np.uint8))
            components = (labels == label for label in range(1, num_labels))
            pictures = (
                cells
                for cells in components
                if cells.sum() >= _MIN_PICTURE_CELLS and self._is_still_around(cells, frame_index)
            )
            pops += [(self._changes.cells_to_box(cells), float(times_s[frame_index])) for cells in pictures]

        overlays = ShotOverlays([], [])
        for pop_index, (box, time_s) in enumerate(pops):
            later_times_s = (
                other_time_s
                for other_box, other_time_s in pops[pop_index + 1 :]
                if other_box.iou(box) >= 0.5 and other_time_s < time_s + _MAX_SHOWN_S
            )
            overlays.sure.append(TimedBox(box, time_s - _SETTLING_S, next(later_times_s, time_s) + _SETTLING_S))
            overlays.doubtful.append(TimedBox(box, time_s - _MAX_SHOWN_S, time_s + _MAX_SHOWN_S))
        return overlays

    def _is_still_around(self, cells: np.ndarray, frame_index: int) -> bool:
        """Return whether the cells in the mask ``cells`` are still just before or just after a frame.

        A hand that jerks in choppy video is not.
        """
        change = self._changes.change
        num_frames = max(1, round(_RESTING_S * self._changes.fps))
        sides = (
            change[max(0, frame_index - num_frames) : frame_index],
            change[frame_index + 1 : frame_index + 1 + num_frames],
        )
        return any(
            len(side) == num_frames and np.median(to_grey_levels(side[:, cells].max(axis=0))) <= _REST_LEVELS
            for side in sides
        )

    def _is_local_change(self, frame_index: int) -> bool:
        """Return whether a frame leaves most of the room and of each face as they were, which a jump cut does not."""
        changes = self._changes
        faces = self._faces[int(np.abs(self._sample_times_s - changes.times_s[frame_index]).argmin())]
        return all(
            cells.mean() < _CUT_FRACTION
            for cells in (
                self._has_popped[frame_index],
                *(self._has_popped[frame_index][changes.box_to_cells(face)] for face in faces),
            )
        )


def _find_popped_cells(changes: FrameChanges) -> np.ndarray:
    """Return a mask of the cells in which something suddenly appears or vanishes, ``[frames, rows, columns]``."""
    chunks = [
        (excess >= _MIN_POP_EXCESS) & (to_grey_levels(changes.surprise[frame_range]) >= _POP_LEVELS)
        for frame_range, excess in iter_excess_surprise(changes)
    ]
    return np.concatenate(chunks)
