"""Define the data that the parts of the overlay search share: a batch of frames, and a detection.

A batch covers some seconds of one shot, with frames about half a second apart. It computes grey copies, smaller copies,
person masks and the background's motion on demand. Grey values are in levels from 0 to 255.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise
from typing import NamedTuple

import cv2
import numpy as np

from faceloom.curation.frames.downscale import shrink_image
from faceloom.landmarks.landmarker import Box

SURE_PROBABILITY = 0.7
"""The probability from which an overlay is sure. Such an overlay may cause a training sample to be rejected."""
LIKELY_PROBABILITY = 0.5
"""The probability from which an overlay is likely, but may still be a thing in the room."""
POSSIBLE_PROBABILITY = 0.25
"""The lowest probability of an overlay that the choice of a crop takes into account."""
_SMALL_PIXELS = 384 * 216
"""The number of pixels in the small copies of the frames."""
_MIN_PERSON_PROBABILITY = 0.3
"""The probability above which a pixel belongs to a person."""
_MAX_TRACKED_POINTS = 60
"""The largest number of background points that are tracked from one frame to the next."""
_MIN_TRACKED_POINTS = 8
"""With fewer points than this, the background is assumed to stand still."""
_MIN_POINT_DISTANCE_PX = 16
"""The minimum distance between tracked points. It is large so that few of them fall on a caption."""


class OverlayDetection(NamedTuple):
    """Something that may be an overlay, in a range of the frames of a batch.

    Attributes:
        box: Its position, in px of :attr:`OverlaySearchFrames.frames`.
        first: The index of the first frame that shows it.
        last: The index of the last frame that shows it.
        probability: The probability that it is an overlay.
    """

    box: Box
    first: int
    last: int
    probability: float


@dataclass(frozen=True, eq=False)
class OverlaySearchFrames:
    """A batch of N frames of one shot, about half a second apart.

    Attributes:
        frames: The frames, uint8 RGB ``[H, W, 3]``.
        faces: The faces in each frame, in its px.
        masks: For each frame, the probability of a person at each position, as float32 of any size.
    """

    frames: Sequence[np.ndarray]
    faces: Sequence[Sequence[Box]]
    masks: Sequence[np.ndarray]
    _changes: dict[tuple[int, int], float] = field(default_factory=dict, init=False)

    @cached_property
    def greys(self) -> list[np.ndarray]:
        """The frames in grey, each uint8 ``[H, W]``."""
        return [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in self.frames]

    @cached_property
    def small_frames(self) -> np.ndarray:
        """The grey frames, downscaled by :attr:`scale`, as uint8 ``[N, h, w]``."""
        return np.stack([shrink_to(grey, _SMALL_PIXELS) for grey in self.greys])

    @property
    def scale(self) -> float:
        """The width of the small frames divided by that of the full-size frames."""
        return float(self.small_frames.shape[2] / self.frames[0].shape[1])

    @cached_property
    def people(self) -> np.ndarray:
        """The mask of people in the small frames, bool ``[N, h, w]``."""
        return np.stack(
            [cv2.resize(mask, self.small_frames.shape[:0:-1]) > _MIN_PERSON_PROBABILITY for mask in self.masks]
        )

    @cached_property
    def near_people(self) -> np.ndarray:
        """The mask of people in the small frames with a margin for hair and fingers, bool ``[N, h, w]``."""
        return np.stack([cv2.dilate(mask.view(np.uint8), np.ones((13, 13), np.uint8)) > 0 for mask in self.people])

    @cached_property
    def background_shift(self) -> np.ndarray:
        """How far the background has moved since the first frame, ``[N, 2]`` in px of the small frames.

        A background without features to track, such as a bare wall, counts as standing still.
        """
        steps = np.zeros((len(self.small_frames), 2))
        for index, (previous_grey, next_grey) in enumerate(pairwise(self.small_frames)):
            is_background = ~self.near_people[index : index + 2].any(axis=0)
            points = cv2.goodFeaturesToTrack(
                previous_grey, _MAX_TRACKED_POINTS, 0.002, _MIN_POINT_DISTANCE_PX, mask=is_background.view(np.uint8)
            )
            if points is not None and len(points) >= _MIN_TRACKED_POINTS:
                moved_points = cv2.calcOpticalFlowPyrLK(
                    previous_grey, next_grey, points, points.copy(), winSize=(13, 13)
                )[0]
                steps[index + 1] = np.median((moved_points - points).reshape(-1, 2), axis=0)
        return steps.cumsum(axis=0)

    def measure_change(self, index: int, other_index: int) -> float:
        """Return the median absolute difference between two frames, in grey levels."""
        if (index, other_index) not in self._changes:
            self._changes[index, other_index] = float(
                np.median(cv2.absdiff(*self.small_frames[[index, other_index], ::4, ::4]))
            )
        return self._changes[index, other_index]


def shrink_to(image: np.ndarray, max_pixels: int) -> np.ndarray:
    """Downscale ``image`` to about ``max_pixels`` pixels. A smaller image is returned unchanged."""
    return shrink_image(image, round((max_pixels * image.shape[1] / image.shape[0]) ** 0.5))


def scale_box(box: Box, scale: float) -> Box:
    """Return ``box`` with its coordinates multiplied by ``scale``."""
    return Box(box.x0 * scale, box.y0 * scale, box.x1 * scale, box.y1 * scale)


def compute_gradient(grey: np.ndarray) -> np.ndarray:
    """Return the gradient of ``grey[h, w]`` in levels per px, as complex64 ``[h, w]`` with x real and y imaginary."""
    derivatives = cv2.merge([cv2.Sobel(grey, cv2.CV_32F, *axis, scale=1 / 8) for axis in ((1, 0), (0, 1))])
    return np.asarray(derivatives).view(np.complex64)[..., 0]


def correlate(grey: np.ndarray, patch: np.ndarray) -> np.ndarray:
    """Return the normalised correlation of ``patch`` with ``grey`` at each position where the patch fits."""
    return np.asarray(cv2.matchTemplate(grey, patch, cv2.TM_CCOEFF_NORMED))
