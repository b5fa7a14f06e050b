"""Finds animated stickers by their loop: their pixels change much, and then come back as nothing real does."""

from collections.abc import Iterable

import cv2
import numpy as np

from faceloom.curation._overlays.views import scale_box, shrink_to
from faceloom.landmarks.landmarker import Box

_WATCHED_S, _FPS = 4.0, 30
"""Enough for a loop of 2.4 s."""
_PIXELS = 256 * 144
_CELL_PX = 4
_CHANGE = 12.0  # grey levels
_BACK, _NEAR = 0.4, 5  # the change after one loop, as a share of the change so many frames sooner and later
_FEWEST_FRAMES = 30
_FEWEST_CELLS = 8
_JOINING = np.ones((5, 5), np.uint8)


def choose_loop_times(time_s: float, t0_s: float, t1_s: float) -> list[float]:
    """The times to watch for ``time_s`` in a shot from ``t0_s`` to ``t1_s``. Nearby moments share them."""
    start_s = max(t0_s, min(t0_s + (time_s - t0_s) // _WATCHED_S * _WATCHED_S, t1_s - _WATCHED_S))
    # The frame after the shot's last may be damaged.
    return [start_s + at / _FPS for at in range(max(1, int(min(_WATCHED_S, t1_s - start_s) * _FPS) - 3))]


def find_loops(frames: Iterable[np.ndarray], face: Box) -> list[Box]:
    """What loops in the ``frames`` at those times (uint8 RGB ``[H, W, 3]``), in their px. Nothing, if the ``face`` does."""
    small = [(each.shape[1], shrink_to(cv2.cvtColor(each, cv2.COLOR_RGB2GRAY), _PIXELS)) for each in frames]
    if len(small) < _FEWEST_FRAMES:
        return []
    greys = np.stack([grey for _, grey in small])
    changes = np.stack([_measure_change(greys, lag) for lag in range(1, 2 * len(greys) // 3)])
    # A head that sways comes back, too, but not as suddenly.
    around = np.minimum(changes[: -2 * _NEAR], changes[2 * _NEAR :])
    is_back = (around >= _CHANGE) & (changes[_NEAR:-_NEAR] <= _BACK * around)
    _, labels, rects, _ = cv2.connectedComponentsWithStats(cv2.dilate(is_back.any(axis=0).view(np.uint8), _JOINING))
    boxes = [
        scale_box(Box(x, y, x + wide, y + tall), small[0][0] / changes.shape[2])
        for label, (x, y, wide, tall, _) in enumerate(rects.tolist())
        if is_back[:, labels == label].sum(axis=1).max() >= _FEWEST_CELLS
    ]
    return [] if any(box.holds(face.centre) for box in boxes) else boxes


def _measure_change(greys: np.ndarray, lag: int) -> np.ndarray:
    """The mean difference between frames that are ``lag`` apart, in each cell."""
    rows = greys.reshape(len(greys), -1)
    (height, width) = greys.shape[1:]
    change = cv2.absdiff(rows[lag:], rows[:-lag]).mean(axis=0, dtype=np.float32).reshape(height, width)
    return np.asarray(cv2.resize(change, (width // _CELL_PX, height // _CELL_PX), interpolation=cv2.INTER_AREA))
