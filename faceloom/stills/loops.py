"""Find animated stickers by their loop: their pixels change a lot, and then return more exactly than anything real does.

For each time lag, the mean difference between frames is measured in a grid of cells. In the cells of a looping sticker,
that difference dips sharply at the lag that equals the loop's length.
"""

from collections.abc import Iterable

import cv2
import numpy as np

from faceloom.curation.overlays.views import scale_box, shrink_to
from faceloom.landmarks.landmarker import Box

_WATCHED_S = 4.0
"""The duration that is examined. It is enough for a loop of 2.4 s."""
_FPS = 30
"""The rate at which frames are sampled."""
_PIXELS = 256 * 144
"""The number of pixels to which larger frames are downscaled."""
_CELL_PX = 4
"""The side of a cell in the downscaled frames."""
_MIN_CHANGE_LEVELS = 12.0
"""How much a cell must change at the lags before and after the loop's length, in grey levels."""
_MAX_DIP_RATIO = 0.4
"""The largest change after one loop, as a fraction of the change at the lags before and after it."""
_DIP_OFFSET_FRAMES = 5
"""How many frames before and after the loop's length the change is compared."""
_MIN_FRAMES = 30
"""With fewer frames than this, no loop is searched."""
_MIN_CELLS = 8
"""The number of a sticker's cells that must repeat at the same lag."""
_JOINING_KERNEL = np.ones((5, 5), np.uint8)
"""The dilation kernel that joins nearby cells into one sticker."""


def choose_loop_times(time_s: float, t0_s: float, t1_s: float) -> list[float]:
    """Return the times of the frames to examine for loops around ``time_s``, in a shot from ``t0_s`` to ``t1_s``.

    The shot is divided into fixed intervals, so nearby moments get the same times and can share the result.
    """
    start_s = max(t0_s, min(t0_s + (time_s - t0_s) // _WATCHED_S * _WATCHED_S, t1_s - _WATCHED_S))
    # Stop a little early, because the frame after the shot's last one may be damaged.
    return [start_s + index / _FPS for index in range(max(1, int(min(_WATCHED_S, t1_s - start_s) * _FPS) - 3))]


def find_loops(frames: Iterable[np.ndarray], face: Box) -> list[Box]:
    """Return the boxes of the regions that loop, in px of the frames.

    The result is empty if there are too few frames, or if the face itself loops.

    Args:
        frames: The frames at the times from :func:`choose_loop_times`, uint8 RGB ``[H, W, 3]``.
        face: The box of the person's face.
    """
    widths_and_greys = [
        (frame.shape[1], shrink_to(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY), _PIXELS)) for frame in frames
    ]
    if len(widths_and_greys) < _MIN_FRAMES:
        return []
    greys = np.stack([grey for _, grey in widths_and_greys])

    # The result is ``[lags, rows, columns]``. Lags end at two thirds of the frames, so that each has enough pairs of
    # frames.
    changes = np.stack([_measure_change(greys, lag) for lag in range(1, 2 * len(greys) // 3)])
    # A swaying head returns too, but not as suddenly.
    neighbour_changes = np.minimum(changes[: -2 * _DIP_OFFSET_FRAMES], changes[2 * _DIP_OFFSET_FRAMES :])
    is_dip = (neighbour_changes >= _MIN_CHANGE_LEVELS) & (
        changes[_DIP_OFFSET_FRAMES:-_DIP_OFFSET_FRAMES] <= _MAX_DIP_RATIO * neighbour_changes
    )

    # Join the cells that dip at any lag into regions, and keep those in which enough cells dip at one and the same lag.
    _, labels, rects, _ = cv2.connectedComponentsWithStats(
        cv2.dilate(is_dip.any(axis=0).view(np.uint8), _JOINING_KERNEL)
    )
    boxes = [
        scale_box(Box(x, y, x + width, y + height), widths_and_greys[0][0] / changes.shape[2])
        for label, (x, y, width, height, _) in enumerate(rects.tolist())
        if is_dip[:, labels == label].sum(axis=1).max() >= _MIN_CELLS
    ]
    return [] if any(box.holds(face.centre) for box in boxes) else boxes


def _measure_change(greys: np.ndarray, lag: int) -> np.ndarray:
    """Return the mean absolute difference between the frames of ``greys[T, h, w]`` that are ``lag`` apart, for each cell."""
    rows = greys.reshape(len(greys), -1)
    (height, width) = greys.shape[1:]
    change = cv2.absdiff(rows[lag:], rows[:-lag]).mean(axis=0, dtype=np.float32).reshape(height, width)
    return np.asarray(cv2.resize(change, (width // _CELL_PX, height // _CELL_PX), interpolation=cv2.INTER_AREA))
