"""Some seconds of a shot, as the thorough search for overlays sees them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple

import cv2
import numpy as np

from faceloom.curation._frames.shrinking import shrunk
from faceloom.landmarks.landmarker import Box

SURE_PROBABILITY, LIKELY_PROBABILITY, POSSIBLE_PROBABILITY = 0.7, 0.5, 0.25
"""Chances of an overlay. The first may reject a window, and a crop ignores less than the last."""
_SMALL_PIXELS = 384 * 216
_PERSON = 0.3
_POINTS, _LEAST_POINTS, _APART_PX = 60, 8, 16  # far apart, so that a caption has few of them


class OverlayDetection(NamedTuple):
    """Something at ``box`` (px of the pictures) from view ``first`` to ``last``, and the ``chance`` that it is an overlay."""

    box: Box
    first: int
    last: int
    chance: float


@dataclass(frozen=True, eq=False)
class OverlaySearchFrames:
    """N ``pictures`` (uint8 RGB ``[H, W, 3]``), about half a second apart, with the ``faces`` of each in their px.

    ``masks`` (float32, any size) have the probability of a person in each part of a picture.
    """

    pictures: Sequence[np.ndarray]
    faces: Sequence[Sequence[Box]]
    masks: Sequence[np.ndarray]
    _changes: dict[tuple[int, int], float] = field(default_factory=dict, init=False)

    @cached_property
    def greys(self) -> list[np.ndarray]:
        """The pictures as uint8 ``[H, W]``."""
        return [cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY) for picture in self.pictures]

    @cached_property
    def small(self) -> np.ndarray:
        """The grey pictures at ``scale``; uint8 ``[N, h, w]``."""
        return np.stack([shrink_to(grey, _SMALL_PIXELS) for grey in self.greys])

    @property
    def scale(self) -> float:
        """Small px per px of a picture."""
        return float(self.small.shape[2] / self.pictures[0].shape[1])

    @cached_property
    def people(self) -> np.ndarray:
        """Where people are; bool ``[N, h, w]``."""
        return np.stack([cv2.resize(mask, self.small.shape[:0:-1]) > _PERSON for mask in self.masks])

    @cached_property
    def near_people(self) -> np.ndarray:
        """Where people are, with a rim for hair and fingers; bool ``[N, h, w]``."""
        return np.stack([cv2.dilate(each.view(np.uint8), np.ones((13, 13), np.uint8)) > 0 for each in self.people])

    @cached_property
    def background_shift(self) -> np.ndarray:
        """How far the room has moved since the first picture, in small px; ``[N, 2]``. A bare wall stands still."""
        steps = np.zeros((len(self.small), 2))
        for at, (before, after) in enumerate(pairwise(self.small)):
            room = ~self.near_people[at : at + 2].any(axis=0)
            points = cv2.goodFeaturesToTrack(before, _POINTS, 0.002, _APART_PX, mask=room.view(np.uint8))
            if points is not None and len(points) >= _LEAST_POINTS:
                moved = cv2.calcOpticalFlowPyrLK(before, after, points, points.copy(), winSize=(13, 13))[0]
                steps[at + 1] = np.median((moved - points).reshape(-1, 2), axis=0)
        return steps.cumsum(axis=0)

    def measure_change(self, at: int, other: int) -> float:
        """The median difference between two views, in grey levels."""
        if (at, other) not in self._changes:
            self._changes[at, other] = float(np.median(cv2.absdiff(*self.small[[at, other], ::4, ::4])))
        return self._changes[at, other]


def shrink_to(picture: np.ndarray, pixels: int) -> np.ndarray:
    """``picture`` with about so many ``pixels`` at most."""
    return shrunk(picture, round((pixels * picture.shape[1] / picture.shape[0]) ** 0.5))


def scale_box(box: Box, scale: float) -> Box:
    """``box`` in a picture that is ``scale`` times as large."""
    return Box(box.x0 * scale, box.y0 * scale, box.x1 * scale, box.y1 * scale)


def compute_gradient(grey: np.ndarray) -> np.ndarray:
    """The gradient of ``grey[h, w]`` in levels per px, as complex64 ``[h, w]``."""
    both = cv2.merge([cv2.Sobel(grey, cv2.CV_32F, *axis, scale=1 / 8) for axis in ((1, 0), (0, 1))])
    return np.asarray(both).view(np.complex64)[..., 0]


def correlate(grey: np.ndarray, patch: np.ndarray) -> np.ndarray:
    """The correlation of ``patch`` with each place in ``grey``."""
    return np.asarray(cv2.matchTemplate(grey, patch, cv2.TM_CCOEFF_NORMED))
