"""How each frame of the source differs from the one before, in a grid of cells. Edits and overlays show there."""

from dataclasses import dataclass, replace
from math import ceil, floor

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box, Region

_CELLS = 32 * 18
_CELL_PX = 8
_STEPS = 4  # per level, in the stored bytes
_MOST_WEIGHT = 2.0
"""A frame may move twice as far as each of its neighbours, as where a change of the frame rate has dropped one."""


@dataclass(frozen=True)
class FrameChanges:
    """The N source frames at ``times_s``, which have this ``size`` in px, each in R × C cells.

    ``change[N, R, C]`` is the root mean square of the difference from the frame before. ``surprise[N, R, C]`` is the part of
    it that the differences just before and after do not explain: smooth motion has little. Both are uint8, in quarters of a
    grey level, and 0 for the first frame.
    """

    times_s: np.ndarray
    size: tuple[int, int]
    change: np.ndarray
    surprise: np.ndarray

    @property
    def fps(self) -> float:
        """The median frame rate; 0 for a single frame."""
        step = float(np.median(np.diff(self.times_s))) if len(self.times_s) > 1 else 0.0
        return 1 / step if step > 0 else 0.0

    @property
    def cell_px(self) -> tuple[float, float]:
        """The width and height of a cell in source px."""
        return self.size[0] / self.change.shape[2], self.size[1] / self.change.shape[1]

    def cells_to_box(self, cells: np.ndarray) -> Box:
        """The box in source px around ``cells[R, C]``, of which one must be True."""
        rows, columns = np.nonzero(cells)
        corners = np.array([columns.min(), rows.min(), columns.max() + 1, rows.max() + 1])
        return Box(*(corners * np.tile(self.cell_px, 2)).tolist())

    def between(self, start_s: float, stop_s: float) -> "FrameChanges":
        """The frames from ``start_s`` to ``stop_s``, with both. What happens before the first of them is left out."""
        part = slice(self.times_s.searchsorted(start_s), self.times_s.searchsorted(stop_s, "right"))
        change = self.change[part].copy()
        surprise = self.surprise[part].copy()
        change[:1] = surprise[:1] = 0
        return replace(self, times_s=self.times_s[part], change=change, surprise=surprise)

    def box_to_cells(self, box: Box) -> tuple[slice, slice]:
        """The rows and columns that ``box`` (source px) touches; at least one cell."""
        (width, height), (_, rows, columns) = self.size, self.change.shape
        return _touched(box.y0, box.y1, rows, height), _touched(box.x0, box.x1, columns, width)

    def _crop_to_panel(self, panel: Region | None) -> tuple["FrameChanges", Region | None]:
        """The cells that are wholly in ``panel``, as a picture of their own, and where that is in source px."""
        if panel is None:
            return self, None
        (x, y, width, height), (wide, tall) = panel, self.cell_px
        rows, columns = self.box_to_cells(Box(x + wide - 1, y + tall - 1, x + width - wide + 1, y + height - tall + 1))
        change = self.change[:, rows, columns]
        surprise = self.surprise[:, rows, columns]
        size = round(change.shape[2] * wide), round(change.shape[1] * tall)
        corner = round(columns.start * wide), round(rows.start * tall)
        return FrameChanges(self.times_s, size, change, surprise), (*corner, *size)


def _touched(start_px: float, stop_px: float, cells: int, side_px: int) -> slice:
    """Without NumPy, which is slow on single numbers. This runs for every face in every frame."""
    low = floor(min(max(start_px * cells / side_px, 0), cells - 1))
    return slice(low, ceil(min(max(stop_px * cells / side_px, low + 1), cells)))


def to_grey_levels(stored: np.ndarray) -> np.ndarray:
    """Part of :attr:`Changes.change` or :attr:`Changes.surprise` in grey levels, as float32."""
    return np.asarray(stored / np.float32(_STEPS))


class ChangeFinder:
    """Measures :class:`FrameChanges` of frames with ``size`` (width, height). They are added one by one, shrunk to ``shape``."""

    def __init__(self, size: tuple[int, int]) -> None:
        scale = (_CELLS / (size[0] * size[1])) ** 0.5
        self._size = size
        self._grid = (max(1, round(size[0] * scale)), max(1, round(size[1] * scale)))
        self.shape = self._grid[0] * _CELL_PX, self._grid[1] * _CELL_PX
        self._times_s: list[float] = []
        self._cells: list[tuple[np.ndarray, np.ndarray]] = []
        self._last: np.ndarray | None = None
        self._before = self._now = np.zeros((self.shape[1] // 2, self.shape[0] // 2), np.float32)

    def __len__(self) -> int:
        return len(self._times_s)

    def add(self, time_s: float, grey: np.ndarray) -> None:
        """Add the next frame, uint8 ``[h, w]``."""
        smooth = np.asarray(cv2.pyrDown(grey.astype(np.float32)))  # without grain, and the encoder's noise
        if self._last is not None:
            after = smooth - self._last
            self._cells.append(self._measure(after))
            self._before = self._now
            self._now = after
        self._last = smooth
        self._times_s.append(time_s)

    def changes(self, last: int | None = None) -> FrameChanges:
        """The changes of all frames that were added, or of so many ``last`` frames. There must be a frame."""
        first = 0 if last is None else len(self) - last
        change, surprise = zip(*self._cells[first:], self._measure(np.zeros_like(self._now)), strict=True)
        return FrameChanges(np.array(self._times_s[first:]), self._size, np.stack(change), np.stack(surprise))

    def _measure(self, after: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Change and surprise: the current difference is fitted with its two neighbours, in each cell by least squares."""
        before = self._before
        now = self._now
        products = np.vstack([now * now, now * before, now * after, before * before, before * after, after * after])
        columns, rows = self._grid
        means = np.asarray(cv2.resize(products, (columns, 6 * rows), interpolation=cv2.INTER_AREA))
        nn, nb, na, bb, ba, aa = means.reshape(6, rows, columns)
        ridge = 0.05 * nn + 0.1
        determinant = (bb + ridge) * (aa + ridge) - ba * ba
        b = np.clip((nb * (aa + ridge) - na * ba) / determinant, 0, _MOST_WEIGHT)
        a = np.clip((na * (bb + ridge) - nb * ba) / determinant, 0, _MOST_WEIGHT)
        left = nn - 2 * (b * nb + a * na - a * b * ba) + b * b * bb + a * a * aa
        return _stored(nn), _stored(np.clip(left, 0, nn))


def _stored(squares: np.ndarray) -> np.ndarray:
    return np.asarray(np.minimum(np.sqrt(squares) * _STEPS + 0.5, 255), np.uint8)
