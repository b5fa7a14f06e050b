"""Compute optical flow and related maps for the few frame-to-frame steps that may be edits.

A step is a *suspect* if some patch of cells has a high *excess*, meaning that it changes much more abruptly than in the
neighbouring frames. The peaks of longer changes, such as flashes, are examined too.
"""

from dataclasses import dataclass

import cv2
import numpy as np

from faceloom.curation.frames.changes import ChangeFinder, FrameChanges, to_grey_levels
from faceloom.curation.shots.edits import count_neighbour_frames, iter_excess_surprise, measure_global_change

FLOW = slice(0, 2)
"""The two channels of a step's maps that hold the optical flow."""
CHANGE_CHANNEL, RESIDUAL_CHANNEL, DETAIL_CHANNEL, LIGHT_CHANNEL = range(2, 6)
"""The other channels of a step's maps, which :class:`FrameStepMaps` describes."""
NUM_MAP_CHANNELS = 6

_PATCH_CELLS = (5, 5)
"""The size of the patch over which the excess is averaged."""
_MIN_SUSPECT_EXCESS = 0.38
"""A step is a suspect if the mean excess of some patch reaches this value."""
_MIN_GLOBAL_CHANGE_LEVELS = 4.0
"""The peak of a longer change is examined if two thirds of the image change by this many grey levels."""
_MIN_MEAN_CHANGE_LEVELS = 8.0
"""The peak of a longer change is also examined if the image's mean change reaches this many grey levels."""
_REFERENCE_SEARCH_FRAMES = 3
"""How many frames on each side of a suspect are searched for a step to compare it with. The nearest may be repeated
frames.
"""
_FRAMES_PER_CHUNK = 256
"""The number of frames that are searched at a time."""
_MARGIN_FRAMES = 16
"""The number of frames of context that are kept on each side of a chunk."""
_LIGHT_BLUR_PX = (9, 9)
"""The size of the blur that separates light from detail. Anything smoother counts as light."""
_MIN_FLOW_SIZE_PX = 32
"""The minimum side length of an image for which optical flow is computed. Smaller images get zero flow."""


@dataclass(frozen=True)
class FrameStepMaps:
    """The maps of K examined steps, on the R × C cells of :class:`FrameChanges`.

    The first two channels of a map are the optical flow back to the previous frame, as x and y in cells. The other four
    are in grey levels: the *change* apart from the light, the *residual* of that change which the flow does not
    explain, the *detail* that both frames have, and the change of the *light*.

    Attributes:
        times_s: The time of the source frame that each step leads to, ``[K]``.
        maps: The maps of each step, float16 ``[K, 6, R, C]``.
        suspects: Indices of steps, ``[S, 3]``. Each row holds a sudden step, and the steps with the most change shortly
            before and shortly after it.
        keys: Whether each step leads from a predicted frame to a key frame of the video stream, ``[K]``.
    """

    times_s: np.ndarray
    maps: np.ndarray
    suspects: np.ndarray
    keys: np.ndarray

    def get_maps_between(self, start_s: float, stop_s: float) -> np.ndarray:
        """Return the maps of the examined steps between two times, including both ends, as float32 ``[k, 6, R, C]``."""
        step_range = slice(self.times_s.searchsorted(start_s), self.times_s.searchsorted(stop_s, "right"))
        return self.maps[step_range].astype(np.float32)


class FrameStepFinder:
    """Builds the :class:`FrameStepMaps` of a video frame by frame, holding only the last few seconds in memory.

    Args:
        watcher: Measures the changes of the same frames. The caller must add each frame to it first.
    """

    def __init__(self, watcher: ChangeFinder) -> None:
        self._change_finder = watcher
        self._greys: list[np.ndarray] = []
        self._keys: list[bool] = []
        self._keys_s: list[float] = []
        self._num_searched = 0
        """The number of frames at the start of the buffer that have already been searched."""
        self._maps: dict[float, np.ndarray] = {}
        self._suspects_s: list[np.ndarray] = []

    def add(self, grey: np.ndarray, *, is_key: bool = False) -> None:
        """Add the frame that the :class:`ChangeFinder` received last, as uint8 ``[h, w]``."""
        self._greys.append(grey)
        self._keys.append(is_key)

        # Once the buffer is full, search all but its last margin, which lacks later context. Two margins stay: the
        # first has been searched and serves as context, and the second is searched next time.
        if len(self._greys) == _FRAMES_PER_CHUNK + 2 * _MARGIN_FRAMES:
            self._search(_FRAMES_PER_CHUNK + _MARGIN_FRAMES)
            del self._greys[:_FRAMES_PER_CHUNK], self._keys[:_FRAMES_PER_CHUNK]
            self._num_searched = _MARGIN_FRAMES

    def steps(self) -> FrameStepMaps:
        """Finish the search, and return the maps of all examined steps. At least one frame must have been added."""
        self._search(len(self._greys))
        times_s = np.array(sorted(self._maps))
        grid = self._change_finder.changes(last=1).change.shape[1:]
        maps = np.array([self._maps[time_s] for time_s in times_s], np.float16).reshape(-1, NUM_MAP_CHANNELS, *grid)
        suspects = times_s.searchsorted(np.reshape(self._suspects_s, (-1, 3)))
        return FrameStepMaps(times_s, maps, suspects, np.isin(times_s, self._keys_s))

    def _search(self, stop: int) -> None:
        """Compute the maps of the suspects and the peaks of change among the buffer's new frames before ``stop``."""
        changes = self._change_finder.changes(last=len(self._greys))
        excess = np.concatenate([chunk_excess for _, chunk_excess in iter_excess_surprise(changes)])
        global_change = measure_global_change(changes, (0, 0, *changes.size))
        num_neighbours = count_neighbour_frames(changes)

        # This reaches 1 where either threshold for a longer change is met. Only its local maxima are examined.
        relative_change = np.maximum(
            global_change / _MIN_GLOBAL_CHANGE_LEVELS,
            to_grey_levels(changes.change.mean(axis=(1, 2))) / _MIN_MEAN_CHANGE_LEVELS,
        )

        for frame in range(max(1, self._num_searched), stop):
            if cv2.blur(excess[frame], _PATCH_CELLS).max() >= _MIN_SUSPECT_EXCESS:
                frame_triple = [frame, *_find_reference_frames(changes, frame, excess[frame])]
                self._suspects_s.append(changes.times_s[frame_triple])
                self._compute_maps(changes, frame_triple)
            elif (
                relative_change[frame] >= 1
                and relative_change[frame]
                == relative_change[max(0, frame - num_neighbours) : frame + num_neighbours + 1].max()
            ):
                self._compute_maps(changes, [frame])

    def _compute_maps(self, changes: FrameChanges, frames: list[int]) -> None:
        """Compute and store the maps of the steps that lead to these frames of the buffer, unless they exist already."""
        _, rows, columns = changes.change.shape
        for frame in frames:
            if (time_s := changes.times_s[frame]) not in self._maps:
                self._maps[time_s] = _measure_step(self._greys[frame - 1], self._greys[frame], (columns, rows))
                if self._keys[frame] and not self._keys[frame - 1]:
                    self._keys_s.append(time_s)


def _find_reference_frames(changes: FrameChanges, frame: int, weights: np.ndarray) -> list[int]:
    """Return the frames shortly before and shortly after ``frame`` that change most, with cells weighted ``[R, C]``.

    If one side has no frames, the other side is used twice. If neither has any, the frame itself is.
    """
    before = range(max(1, frame - _REFERENCE_SEARCH_FRAMES), frame)
    after = range(frame + 1, min(frame + 1 + _REFERENCE_SEARCH_FRAMES, len(changes.times_s)))
    sides = before or after, after or before
    return [
        max(side, key=lambda i: float((to_grey_levels(changes.change[i]) * weights).sum()), default=frame)
        for side in sides
    ]


def _measure_step(before: np.ndarray, now: np.ndarray, grid: tuple[int, int]) -> np.ndarray:
    """Return the maps ``[6, R, C]`` of the step between two uint8 ``[h, w]`` frames. The grid is ``(C, R)``."""

    def average(values: np.ndarray) -> np.ndarray:
        return np.asarray(cv2.resize(values, grid, interpolation=cv2.INTER_AREA))

    def measure_detail(values: np.ndarray) -> np.ndarray:
        return np.asarray(np.sqrt(average((values - cv2.blur(values, _LIGHT_BLUR_PX)) ** 2)))

    before = cv2.pyrDown(before)
    now = cv2.pyrDown(now)
    flow = np.zeros((*now.shape, 2), np.float32)
    if min(now.shape) >= _MIN_FLOW_SIZE_PX:
        flow_estimator = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST)
        flow_estimator.setFinestScale(0)
        flow_estimator.setPatchStride(5)
        flow_estimator.setGradientDescentIterations(8)
        flow = np.asarray(flow_estimator.calc(now, before, None))

    # Warp the previous frame onto the current one, and match their contrast, so that only real differences remain.
    before = before.astype(np.float32)
    now = now.astype(np.float32)
    y, x = np.indices(now.shape, np.float32)
    warped = np.asarray(
        cv2.remap(before, x + flow[..., 0], y + flow[..., 1], cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    )

    # The gain is limited to a factor of 1.5 either way, and adding 1 keeps it stable on flat images.
    gain = np.clip((now.std() + 1) / (warped.std() + 1), 2 / 3, 3 / 2)

    # These are the change, the residual and the detail. The change of the light is the last channel of the result.
    level_maps = map(measure_detail, (now - gain * before, now - gain * warped, (now + warped) / 2))
    flow_in_cells = average(flow).transpose(2, 0, 1) * grid[1] / len(now)
    return np.array([*flow_in_cells, *level_maps, average(now - warped)], np.float16)
