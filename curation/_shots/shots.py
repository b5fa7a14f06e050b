"""Finds cuts and dissolves between shots, in the frames that are analysed anyway."""

from collections import deque

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._quality.quality import thumbnail


class ShotConfig(Section):
    """When neighbouring analysed frames belong to two shots: the change is large, and larger than those around it."""

    min_content: float = 10.0
    """Minimum change at a cut: mean change of hue, saturation and luma, 0 to 255. PySceneDetect's own default, 15, misses a
    cut between two people in front of one backdrop (14.3) and a jump cut of one speaker (14.7). Without a cut, no change
    above 6.9 also meets ``min_ratio``."""
    min_ratio: float = 3.0
    """Minimum change at a cut, as a multiple of the mean change in the two frames before and the two after. This is
    PySceneDetect's default."""
    max_blend_residual: float = 0.45
    """Largest difference between a frame in a dissolve and the mean of two frames around it, as a share of half their
    difference. Talking heads stay above 0.73, and slow pans and zooms mostly above 0.45. Of dissolves between talking heads
    that last 4 to 24 frames, 94 to 100 % are below. Dissolves between shots full of motion are not found."""
    min_blend_change: float = 8.0
    """Minimum difference between the two frames around one in a dissolve, 0 to 255."""
    min_light_ratio: float = Field(1.4, ge=0, exclude_if=lambda ratio: ratio == 0)
    """Minimum factor by which the contrast of the image changes within six frames where it is faded in or out, or no longer
    dimmed behind a title. Where the light stays the same, it is below 1.3. 0 turns this off."""


_EDGE = 2  # the detector needs this many frames on either side of a cut
_NO_CHANGE = 1e-5
_MOST_RATIO = 255.0


class CutFinder:
    """Decides as PySceneDetect's AdaptiveDetector does, in less time. Frames are added one by one, at the analysis rate.

    Its minimum shot length is off, because a short shot must split a clip, too. The first and last frames are repeated,
    because a cut within two frames of either end would otherwise be missed.
    """

    def __init__(self, fps: float, config: ShotConfig) -> None:  # noqa: ARG002 - callers of earlier releases give it
        self._config = config
        self._last: np.ndarray | None = None
        self._changes: list[float] = []

    def add(self, frame: np.ndarray) -> None:
        """Add the next frame, uint8 RGB ``[H, W, 3]``."""
        hsv = np.asarray(cv2.cvtColor(thumbnail(frame), cv2.COLOR_RGB2HSV))
        self._changes.append(0.0 if self._last is None else _measure_change(self._last, hsv))
        self._last = hsv

    def cuts(self) -> list[int]:
        """Positions of the frames that begin a new shot, counted from the first frame added."""
        padded = [0.0] * _EDGE + self._changes + [0.0] * _EDGE
        found = []
        for at, change in enumerate(self._changes):
            usual = sum(padded[at : at + _EDGE] + padded[at + _EDGE + 1 : at + 2 * _EDGE + 1]) / (2 * _EDGE)
            ratio = min(change / usual, _MOST_RATIO) if usual >= _NO_CHANGE else _MOST_RATIO
            if change >= self._config.min_content and ratio >= self._config.min_ratio:
                found.append(at)
        return found


def _measure_change(before: np.ndarray, after: np.ndarray) -> float:
    """The mean absolute difference."""
    return float(cv2.norm(before, after, cv2.NORM_L1)) / before.size


_SPANS = (3, 4, 6)  # distances, in frames, from a picture to the two that it is compared with
_FADE_SPAN = 3
_MIN_SAMENESS = 0.85  # correlation of two pictures that differ in their light only
_MARGIN = 2  # the first and last pictures of a dissolve are too close to the pure ones to be detected


class DissolveFinder:
    """Finds pictures that are mixtures of those before and after, where one shot fades into another or into black.

    In a dissolve f(t) = (1 - a)·A + a·B, so each picture is the mean of two pictures around it. If something moves, it is
    not. The twin comparison of Zhang, Kankanhalli and Smoliar (1993) requires less, and takes pans for dissolves.
    """

    def __init__(self, config: ShotConfig) -> None:
        self._config = config
        self._recent: deque[np.ndarray] = deque(maxlen=2 * max(_SPANS) + 1)
        self._count = 0
        self._mixed: set[int] = set()

    def add(self, grey: np.ndarray) -> None:
        """Add the next frame as a grey thumbnail, float32 ``[h, w]``."""
        # Without the mean, because a camera that adapts its exposure brightens a picture as evenly as a dissolve mixes two.
        self._recent.append(grey - grey.mean())
        self._count += 1
        for span in _SPANS:
            if len(self._recent) > 2 * span and self._is_mixture(span):
                self._mixed.add(self._count - 1 - span)
        if len(self._recent) > 2 * _FADE_SPAN and self._is_faded():
            self._mixed.add(self._count - 1 - _FADE_SPAN)

    def frames(self) -> np.ndarray:
        """Which of the frames added so far belong to a dissolve; bool ``[T]``."""
        result = np.zeros(self._count, bool)
        for at in self._mixed:
            result[max(0, at - _MARGIN) : at + _MARGIN + 1] = True
        return result

    def _is_faded(self) -> bool:
        """Whether the same picture has another contrast after the one in the middle than before it."""
        least = self._config.min_light_ratio
        before = self._recent[-1 - 2 * _FADE_SPAN]
        after = self._recent[-1]
        darker, brighter = sorted([float(np.linalg.norm(before)), float(np.linalg.norm(after))])
        return (
            0 < least * darker < brighter
            and _measure_change(before, after) >= self._config.min_blend_change
            and float((before * after).sum()) > _MIN_SAMENESS * darker * brighter
        )

    def _is_mixture(self, span: int) -> bool:
        before = self._recent[-1 - 2 * span]
        middle = self._recent[-1 - span]
        after = self._recent[-1]
        change = _measure_change(before, after)
        if change < self._config.min_blend_change:
            return False
        residual = _measure_change(middle, cv2.addWeighted(before, 0.5, after, 0.5, 0))
        return residual < self._config.max_blend_residual * change / 2
