"""Measure how each source frame differs from the previous one, in a coarse grid of cells, to find edits and overlays.

Each cell has two values. Its *change* is the size of the difference. Its *surprise* is the part of the difference that
the previous and the next difference do not explain, which is small for smooth motion.
"""

from dataclasses import dataclass, replace
from math import ceil, floor

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box, Region

_NUM_CELLS = 32 * 18
"""The approximate number of cells in a frame. The grid's shape follows the frame's aspect ratio."""
_CELL_PX = 8
"""The side of a cell in the shrunken frames that :class:`ChangeFinder` takes."""
_STEPS_PER_LEVEL = 4
"""The number of steps per grey level in the stored bytes."""
_MAX_NEIGHBOUR_WEIGHT = 2.0
"""The largest weight of a neighbouring difference in the fit.

A frame may move twice as far as each of its neighbours, for example where a frame rate conversion has dropped a frame.
"""


@dataclass(frozen=True)
class FrameChanges:
    """The differences between N consecutive source frames, in a grid of R × C cells.

    Both arrays are uint8, in quarters of a grey level, and are 0 for the first frame.

    Attributes:
        times_s: The times of the frames, ``[N]``.
        size: The width and height of the frames in source px.
        change: The root mean square of the difference from the previous frame, ``[N, R, C]``.
        surprise: The part of the change that the differences just before and after do not explain, ``[N, R, C]``.
            Smooth motion has little.
    """

    times_s: np.ndarray
    size: tuple[int, int]
    change: np.ndarray
    surprise: np.ndarray

    @property
    def fps(self) -> float:
        """The median frame rate, or 0 for a single frame."""
        interval_s = float(np.median(np.diff(self.times_s))) if len(self.times_s) > 1 else 0.0
        return 1 / interval_s if interval_s > 0 else 0.0

    @property
    def cell_px(self) -> tuple[float, float]:
        """The width and height of a cell in source px."""
        return self.size[0] / self.change.shape[2], self.size[1] / self.change.shape[1]

    def cells_to_box(self, cells: np.ndarray) -> Box:
        """Return the box in source px around the True cells of a mask ``[R, C]``, which must have at least one."""
        rows, columns = np.nonzero(cells)
        corners = np.array([columns.min(), rows.min(), columns.max() + 1, rows.max() + 1])
        return Box(*(corners * np.tile(self.cell_px, 2)).tolist())

    def between(self, start_s: float, stop_s: float) -> "FrameChanges":
        """Return the frames from ``start_s`` to ``stop_s``, inclusive. The first one's change and surprise are set to 0."""
        frames = slice(self.times_s.searchsorted(start_s), self.times_s.searchsorted(stop_s, "right"))
        change = self.change[frames].copy()
        surprise = self.surprise[frames].copy()
        change[:1] = surprise[:1] = 0
        return replace(self, times_s=self.times_s[frames], change=change, surprise=surprise)

    def box_to_cells(self, box: Box) -> tuple[slice, slice]:
        """Return the slices of the rows and columns that ``box`` (in source px) touches. They cover at least one cell."""
        width, height = self.size
        _, rows, columns = self.change.shape
        return _find_touched_cells(box.y0, box.y1, rows, height), _find_touched_cells(box.x0, box.x1, columns, width)

    def crop_to_panel(self, panel: Region | None) -> tuple["FrameChanges", Region | None]:
        """Crop the grid to the cells that lie entirely in ``panel``, one rectangle of a split screen.

        Returns:
            The changes of these cells, as if they were a whole frame, and their region in source px. If ``panel`` is
            None, this object and None.
        """
        if panel is None:
            return self, None
        x, y, width, height = panel
        cell_width, cell_height = self.cell_px

        # Shrink the panel by just under one cell on each side, so that it touches only the cells that were entirely
        # inside.
        rows, columns = self.box_to_cells(
            Box(x + cell_width - 1, y + cell_height - 1, x + width - cell_width + 1, y + height - cell_height + 1)
        )
        change = self.change[:, rows, columns]
        surprise = self.surprise[:, rows, columns]
        size = round(change.shape[2] * cell_width), round(change.shape[1] * cell_height)
        corner = round(columns.start * cell_width), round(rows.start * cell_height)
        return FrameChanges(self.times_s, size, change, surprise), (*corner, *size)


def _find_touched_cells(start_px: float, stop_px: float, num_cells: int, side_px: int) -> slice:
    """Return the slice of the cells along one axis that a span of px touches. It covers at least one cell.

    This runs for every face in every frame, so it avoids NumPy, which is slow on single numbers.
    """
    first_cell = floor(min(max(start_px * num_cells / side_px, 0), num_cells - 1))
    return slice(first_cell, ceil(min(max(stop_px * num_cells / side_px, first_cell + 1), num_cells)))


def to_grey_levels(stored: np.ndarray) -> np.ndarray:
    """Convert values of :attr:`FrameChanges.change` or :attr:`FrameChanges.surprise` to float32 grey levels."""
    return np.asarray(stored / np.float32(_STEPS_PER_LEVEL))


class ChangeFinder:
    """Accumulates the :class:`FrameChanges` of a video, whose frames are added one by one.

    Args:
        size: The width and height of the source frames in px.

    Attributes:
        shape: The width and height to which the caller must shrink each frame.
    """

    def __init__(self, size: tuple[int, int]) -> None:
        scale = (_NUM_CELLS / (size[0] * size[1])) ** 0.5
        self._size = size
        self._grid = (max(1, round(size[0] * scale)), max(1, round(size[1] * scale)))
        self.shape = self._grid[0] * _CELL_PX, self._grid[1] * _CELL_PX
        self._times_s: list[float] = []
        self._cells: list[tuple[np.ndarray, np.ndarray]] = []
        self._last_frame: np.ndarray | None = None

        # These are the differences into the frame before the latest and into the latest frame. They have half the size,
        # because ``add`` halves each frame.
        self._before = self._now = np.zeros((self.shape[1] // 2, self.shape[0] // 2), np.float32)

    def __len__(self) -> int:
        return len(self._times_s)

    def add(self, time_s: float, grey: np.ndarray) -> None:
        """Add the next frame, a uint8 grey image ``[h, w]`` that was shrunk to :attr:`shape`."""
        smoothed = np.asarray(cv2.pyrDown(grey.astype(np.float32)))  # removes grain and compression noise
        if self._last_frame is not None:
            difference = smoothed - self._last_frame

            # The previous frame can be measured only now, because its surprise depends on the next difference.
            self._cells.append(self._measure_cells(difference))
            self._before = self._now
            self._now = difference
        self._last_frame = smoothed
        self._times_s.append(time_s)

    def changes(self, last: int | None = None) -> FrameChanges:
        """Return the changes of the frames added so far. At least one must have been added.

        Args:
            last: Return only this many of the most recent frames.
        """
        first = 0 if last is None else len(self) - last

        # The latest frame has no next difference yet, so it is measured with zeros in its place.
        change, surprise = zip(*self._cells[first:], self._measure_cells(np.zeros_like(self._now)), strict=True)
        return FrameChanges(np.array(self._times_s[first:]), self._size, np.stack(change), np.stack(surprise))

    def _measure_cells(self, after: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Return the change and surprise ``[R, C]`` of the current difference image, given the next one in ``after``.

        In each cell, the current difference is fitted by least squares as a weighted sum of the previous and the next
        difference. The surprise is the residual.
        """
        before = self._before
        now = self._now

        # Stack the six products into one tall image, so that a single resize averages all of them over the cells.
        products = np.vstack([now * now, now * before, now * after, before * before, before * after, after * after])
        columns, rows = self._grid
        means = np.asarray(cv2.resize(products, (columns, 6 * rows), interpolation=cv2.INTER_AREA))

        # These are each cell's mean products of the differences now (n), before (b) and after (a).
        nn, nb, na, bb, ba, aa = means.reshape(6, rows, columns)

        # Solve the 2 × 2 ridge regression for the weights `b` and `a` of the two neighbours.
        ridge = 0.05 * nn + 0.1
        determinant = (bb + ridge) * (aa + ridge) - ba * ba
        b = np.clip((nb * (aa + ridge) - na * ba) / determinant, 0, _MAX_NEIGHBOUR_WEIGHT)
        a = np.clip((na * (bb + ridge) - nb * ba) / determinant, 0, _MAX_NEIGHBOUR_WEIGHT)
        residual = nn - 2 * (b * nb + a * na - a * b * ba) + b * b * bb + a * a * aa
        return _quantise_rms(nn), _quantise_rms(np.clip(residual, 0, nn))


def _quantise_rms(mean_squares: np.ndarray) -> np.ndarray:
    """Return the square root of ``mean_squares`` as uint8, in quarters of a grey level."""
    return np.asarray(np.minimum(np.sqrt(mean_squares) * _STEPS_PER_LEVEL + 0.5, 255), np.uint8)
