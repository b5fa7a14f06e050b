"""Detect the hard cuts and dissolves between shots.

The detectors need only the frames at the analysis rate, which are decoded anyway. That is the reduced frame rate at
which faces are tracked.
"""

from collections import deque

import cv2
import numpy as np

from faceloom.curation.quality.quality import thumbnail
from faceloom.curation.shots.config import ShotConfig

_CONTEXT_FRAMES = 2
"""The number of frames that the cut detector needs on each side of a cut."""
_MIN_MEAN_CHANGE = 1e-5
"""A mean change below this counts as zero, so nothing is divided by it."""
_MAX_CHANGE_RATIO = 255.0
"""The cap on the ratio between a frame's change and the mean change of its neighbours."""


class CutFinder:
    """Detects hard cuts like PySceneDetect's ``AdaptiveDetector``, but faster.

    Add the frames in order, at the analysis rate. There is no minimum shot length, because even a short shot must split
    a video. The first and last frames are treated as repeated, because a cut within two frames of either end would
    otherwise be missed.
    """

    def __init__(self, config: ShotConfig) -> None:
        self._config = config
        self._last: np.ndarray | None = None
        self._changes: list[float] = []

    def add(self, frame: np.ndarray) -> None:
        """Add the next frame, uint8 RGB ``[H, W, 3]``."""
        hsv = np.asarray(cv2.cvtColor(thumbnail(frame), cv2.COLOR_RGB2HSV))
        self._changes.append(0.0 if self._last is None else _measure_change(self._last, hsv))
        self._last = hsv

    def cuts(self) -> list[int]:
        """Return the indices of the frames that start a new shot, counted from the first frame that was added."""
        padded = [0.0] * _CONTEXT_FRAMES + self._changes + [0.0] * _CONTEXT_FRAMES
        cut_frames = []
        for frame, change in enumerate(self._changes):
            neighbour_change = sum(
                padded[frame : frame + _CONTEXT_FRAMES]
                + padded[frame + _CONTEXT_FRAMES + 1 : frame + 2 * _CONTEXT_FRAMES + 1]
            ) / (2 * _CONTEXT_FRAMES)
            ratio = (
                min(change / neighbour_change, _MAX_CHANGE_RATIO)
                if neighbour_change >= _MIN_MEAN_CHANGE
                else _MAX_CHANGE_RATIO
            )
            if change >= self._config.min_content and ratio >= self._config.min_ratio:
                cut_frames.append(frame)
        return cut_frames


def _measure_change(before: np.ndarray, after: np.ndarray) -> float:
    """Return the mean absolute difference between two images."""
    return float(cv2.norm(before, after, cv2.NORM_L1)) / before.size


_DISSOLVE_SPANS = (3, 4, 6)
"""The distances, in frames, from a frame to the two frames that it may be a blend of."""
_FADE_SPAN = 3
"""The distance, in frames, from a frame to the two frames whose contrast is compared to detect a fade."""
_MIN_FADE_CORRELATION = 0.85
"""The correlation above which two frames count as the same image in different light."""
_DISSOLVE_MARGIN_FRAMES = 2
"""The number of frames that are added at each end of a dissolve. They are too close to the unblended images to be
detected.
"""


class DissolveFinder:
    """Detects the frames in which one shot fades into another or into black.

    In a dissolve, f(t) = (1 - a)·A + a·B, so each frame is the mean of two frames at equal distances before and after
    it. This does not hold if something moves. The twin comparison of Zhang, Kankanhalli and Smoliar (1993) is less
    strict, and mistakes pans for dissolves.
    """

    def __init__(self, config: ShotConfig) -> None:
        self._config = config
        self._recent: deque[np.ndarray] = deque(maxlen=2 * max(_DISSOLVE_SPANS) + 1)
        self._count = 0
        self._blended_frames: set[int] = set()

    def add(self, grey: np.ndarray) -> None:
        """Add the next frame as a grey thumbnail, float32 ``[h, w]``."""
        # Subtract the mean, because a camera that adapts its exposure brightens an image as evenly as a dissolve blends
        # two.
        self._recent.append(grey - grey.mean())
        self._count += 1
        for span in _DISSOLVE_SPANS:
            if len(self._recent) > 2 * span and self._is_mixture(span):
                self._blended_frames.add(self._count - 1 - span)
        if len(self._recent) > 2 * _FADE_SPAN and self._is_faded():
            self._blended_frames.add(self._count - 1 - _FADE_SPAN)

    def frames(self) -> np.ndarray:
        """Return which of the frames added so far belong to a dissolve, as bool ``[T]``."""
        is_dissolve = np.zeros(self._count, bool)
        for frame in self._blended_frames:
            is_dissolve[max(0, frame - _DISSOLVE_MARGIN_FRAMES) : frame + _DISSOLVE_MARGIN_FRAMES + 1] = True
        return is_dissolve

    def _is_faded(self) -> bool:
        """Return whether the latest frame repeats the one ``2 * _FADE_SPAN`` frames back, in another contrast."""
        min_ratio = self._config.min_light_ratio
        before = self._recent[-1 - 2 * _FADE_SPAN]
        after = self._recent[-1]

        # The stored frames have a mean of zero, so their norm measures contrast, and their normalised product is the
        # correlation. A `min_ratio` of 0 fails the first test, which turns this check off.
        low_contrast, high_contrast = sorted([float(np.linalg.norm(before)), float(np.linalg.norm(after))])
        return (
            0 < min_ratio * low_contrast < high_contrast
            and _measure_change(before, after) >= self._config.min_blend_change
            and float((before * after).sum()) > _MIN_FADE_CORRELATION * low_contrast * high_contrast
        )

    def _is_mixture(self, span: int) -> bool:
        """Return whether the frame ``span`` frames back is close to the mean of two clearly different frames.

        These are the latest frame and the one ``2 * span`` frames back.
        """
        before = self._recent[-1 - 2 * span]
        middle = self._recent[-1 - span]
        after = self._recent[-1]
        change = _measure_change(before, after)
        if change < self._config.min_blend_change:
            return False
        residual = _measure_change(middle, cv2.addWeighted(before, 0.5, after, 0.5, 0))
        return residual < self._config.max_blend_residual * change / 2
