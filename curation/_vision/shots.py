"""Finds cuts and dissolves between shots, in the frames that are analysed anyway."""

from collections import deque

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._vision.quality import thumbnail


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


class CutFinder:
    """PySceneDetect's AdaptiveDetector. Frames are added one by one, at the analysis rate.

    Its minimum shot length is off, because a short shot must split a clip, too. The first and last frames are repeated,
    because a cut within two frames of either end would otherwise be missed.
    """

    def __init__(self, fps: float, config: ShotConfig) -> None:
        from scenedetect.detectors import AdaptiveDetector  # slow to import, and only face workers need it

        self._detector = AdaptiveDetector(
            adaptive_threshold=config.min_ratio,
            min_scene_len=0,
            window_width=_EDGE,
            min_content_val=config.min_content,
        )
        self._fps = fps
        self._fed = 0
        self._last: np.ndarray | None = None
        self._cuts: list[int] = []

    def add(self, frame: np.ndarray) -> None:
        """Add the next frame, uint8 RGB ``[H, W, 3]``."""
        bgr = np.asarray(cv2.cvtColor(thumbnail(frame), cv2.COLOR_RGB2BGR))
        if self._last is None:
            for _ in range(_EDGE):
                self._feed(bgr)
        self._feed(bgr)
        self._last = bgr

    def cuts(self) -> list[int]:
        """Positions of the frames that begin a new shot, counted from the first frame added. Ends the search."""
        if self._last is not None:
            for _ in range(_EDGE):
                self._feed(self._last)
        return [cut - _EDGE for cut in self._cuts]

    def _feed(self, bgr: np.ndarray) -> None:
        from scenedetect import FrameTimecode

        found = self._detector.process_frame(FrameTimecode(self._fed, self._fps), bgr)
        self._cuts.extend(cut.frame_num for cut in found)
        self._fed += 1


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
        before, after = self._recent[-1 - 2 * _FADE_SPAN], self._recent[-1]
        darker, brighter = sorted([float(np.linalg.norm(before)), float(np.linalg.norm(after))])
        return (
            0 < least * darker < brighter
            and float(np.abs(after - before).mean()) >= self._config.min_blend_change
            and float((before * after).sum()) > _MIN_SAMENESS * darker * brighter
        )

    def _is_mixture(self, span: int) -> bool:
        before, middle, after = self._recent[-1 - 2 * span], self._recent[-1 - span], self._recent[-1]
        change = float(np.abs(after - before).mean())
        if change < self._config.min_blend_change:
            return False
        residual = float(np.abs(middle - (before + after) / 2).mean())
        return residual < self._config.max_blend_residual * change / 2
