"""Measures what moves, and what else changes, in the few steps from frame to frame that may be edits."""

from dataclasses import dataclass

import cv2
import numpy as np

from faceloom.curation._frames.changes import ChangeFinder, FrameChanges, to_grey_levels
from faceloom.curation._shots.edits import _count_neighbour_frames, iter_excess_surprise, measure_global_change

FLOW = slice(0, 2)
CHANGE_CHANNEL, RESIDUAL_CHANNEL, DETAIL_CHANNEL, LIGHT_CHANNEL = range(2, 6)
NUM_MAP_CHANNELS = 6

_PATCH, _LEAST_EXCESS = (5, 5), 0.38
"""A step is suspect if so many cells have this mean excess."""
_LEAST_WIDE, _LEAST_MEAN = 4.0, 8.0
"""The peak of a lasting change is measured if two thirds of the picture have the first level, or its mean has the second."""
_BESIDE = 3  # frames; the nearest may be repeats
_BLOCK, _MARGIN = 256, 16  # frames
_SHADING = (9, 9)  # px; what is smoother is light
_LEAST_PX = 32  # for the optical flow


@dataclass(frozen=True)
class FrameStepMaps:
    """The steps that lead to the source frames at ``times_s[K]``, in the R × C cells of :class:`FrameChanges`.

    ``maps[K, 6, R, C]`` (float16) has the optical ``FLOW`` back to the frame before, as x and y in cells. The others are in
    grey levels: the ``CHANGE`` apart from the light, the ``REST`` of it that the flow does not explain, the ``DETAIL``
    that both frames have, and the change of the ``LIGHT``.
    ``suspects[S, 3]`` are places in these: of each sudden step, and of the liveliest step just before and just after it.
    ``keys[K]`` marks the steps from a predicted frame to a key frame.
    """

    times_s: np.ndarray
    maps: np.ndarray
    suspects: np.ndarray
    keys: np.ndarray

    def get_maps_between(self, start_s: float, stop_s: float) -> np.ndarray:
        """The maps of the steps from ``start_s`` to ``stop_s``, with both; float32 ``[k, 6, R, C]``."""
        part = slice(self.times_s.searchsorted(start_s), self.times_s.searchsorted(stop_s, "right"))
        return self.maps[part].astype(np.float32)


class FrameStepFinder:
    """Finds the :class:`FrameStepMaps` of the frames that ``watcher`` gets. It holds only the last few seconds of them."""

    def __init__(self, watcher: ChangeFinder) -> None:
        self._watcher = watcher
        self._greys: list[np.ndarray] = []
        self._keys: list[bool] = []
        self._keys_s: list[float] = []
        self._searched = 0
        self._maps: dict[float, np.ndarray] = {}
        self._suspects_s: list[np.ndarray] = []

    def add(self, grey: np.ndarray, *, is_key: bool = False) -> None:
        """Add the frame that the watcher got last, uint8 ``[h, w]``."""
        self._greys.append(grey)
        self._keys.append(is_key)
        if len(self._greys) == _BLOCK + 2 * _MARGIN:
            self._search(_BLOCK + _MARGIN)
            del self._greys[:_BLOCK], self._keys[:_BLOCK]
            self._searched = _MARGIN

    def steps(self) -> FrameStepMaps:
        """The steps of all frames that were added, of which there must be one. Ends the search."""
        self._search(len(self._greys))
        times_s = np.array(sorted(self._maps))
        grid = self._watcher.changes(last=1).change.shape[1:]
        maps = np.array([self._maps[time_s] for time_s in times_s], np.float16).reshape(-1, NUM_MAP_CHANNELS, *grid)
        suspects = times_s.searchsorted(np.reshape(self._suspects_s, (-1, 3)))
        return FrameStepMaps(times_s, maps, suspects, np.isin(times_s, self._keys_s))

    def _search(self, stop: int) -> None:
        changes = self._watcher.changes(last=len(self._greys))
        sudden = np.concatenate([found for _, found in iter_excess_surprise(changes)])
        wide = measure_global_change(changes, (0, 0, *changes.size))
        near = _count_neighbour_frames(changes)
        stir = np.maximum(wide / _LEAST_WIDE, to_grey_levels(changes.change.mean(axis=(1, 2))) / _LEAST_MEAN)
        for at in range(max(1, self._searched), stop):
            if cv2.blur(sudden[at], _PATCH).max() >= _LEAST_EXCESS:
                three = [at, *_find_liveliest(changes, at, sudden[at])]
                self._suspects_s.append(changes.times_s[three])
                self._measure(changes, three)
            elif stir[at] >= 1 and stir[at] == stir[max(0, at - near) : at + near + 1].max():
                self._measure(changes, [at])

    def _measure(self, changes: FrameChanges, frames: list[int]) -> None:
        _, rows, columns = changes.change.shape
        for at in frames:
            if (time_s := changes.times_s[at]) not in self._maps:
                self._maps[time_s] = _measure_step(self._greys[at - 1], self._greys[at], (columns, rows))
                if self._keys[at] and not self._keys[at - 1]:
                    self._keys_s.append(time_s)


def _find_liveliest(changes: FrameChanges, at: int, weights: np.ndarray) -> list[int]:
    """The frames just before and after ``at`` that change most in cells with these ``weights[R, C]``."""
    before = range(max(1, at - _BESIDE), at)
    after = range(at + 1, min(at + 1 + _BESIDE, len(changes.times_s)))
    sides = before or after, after or before
    return [
        max(side, key=lambda i: float((to_grey_levels(changes.change[i]) * weights).sum()), default=at)
        for side in sides
    ]


def _measure_step(before: np.ndarray, now: np.ndarray, grid: tuple[int, int]) -> np.ndarray:
    """The maps ``[6, R, C]`` of the step between two frames, uint8 ``[h, w]``. The ``grid`` is C, R."""

    def average(values: np.ndarray) -> np.ndarray:
        return np.asarray(cv2.resize(values, grid, interpolation=cv2.INTER_AREA))

    def measure_detail(values: np.ndarray) -> np.ndarray:
        return np.asarray(np.sqrt(average((values - cv2.blur(values, _SHADING)) ** 2)))

    before = cv2.pyrDown(before)
    now = cv2.pyrDown(now)
    flow = np.zeros((*now.shape, 2), np.float32)
    if min(now.shape) >= _LEAST_PX:
        finder = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST)
        finder.setFinestScale(0)
        finder.setPatchStride(5)
        finder.setGradientDescentIterations(8)
        flow = np.asarray(finder.calc(now, before, None))
    before = before.astype(np.float32)
    now = now.astype(np.float32)
    y, x = np.indices(now.shape, np.float32)
    moved = np.asarray(
        cv2.remap(before, x + flow[..., 0], y + flow[..., 1], cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    )
    gain = np.clip((now.std() + 1) / (moved.std() + 1), 2 / 3, 3 / 2)
    details = map(measure_detail, (now - gain * before, now - gain * moved, (now + moved) / 2))
    in_cells = average(flow).transpose(2, 0, 1) * grid[1] / len(now)
    return np.array([*in_cells, *details, average(now - moved)], np.float16)
