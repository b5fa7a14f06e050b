"""Remove the jitter from a face's landmarks without lagging behind its real motion.

A crop that follows raw landmarks shakes with their noise. One that follows smoothed landmarks shakes even more, because
quick nods and camera shake then stay in the image. So the head's motion is measured with optical flow, which is precise
from one frame to the next, and only the rest of the landmarks' motion is smoothed.

Points are complex numbers x + iy in px. A *step* is the pair (a, b) with which ``a * point + b`` maps the head from one
frame to the next.
"""

import cv2
import numpy as np
import scipy  # Its submodules load on first use, and a build's driver does not need them.

from faceloom.curation.crop.planes import Picture
from faceloom.landmarks.topology import UPPER_FACE

STEADYING_REVISION = 2
"""Raise this when the results change, so that a build does not copy the clips of an earlier one."""

_SMOOTHING_FRAMES = 2.5
"""The standard deviation of the smoothing."""
_MAX_DISAGREEMENT = 0.1
"""How far the flow may be from the landmarks' own motion, as a fraction of their distance from their centre. Beyond that,
it has followed something else, such as a hand or a flash, unless the two agree again in the next frame.
"""


class LandmarkSteadier:
    """Measures the head's motion in consecutive frames, and then steadies the landmarks of all frames."""

    def __init__(self) -> None:
        self._previous: tuple[np.ndarray, np.ndarray] | None = None
        self._steps: dict[int, tuple[complex, complex]] = {}
        """The steps that the flow has measured, by the index of the later frame."""
        self._doubtful: dict[int, tuple[tuple[complex, complex], np.ndarray]] = {}
        """The steps that disagree with the landmarks, each with the points where the flow has put the head."""

    def add(self, index: int, picture: Picture, points: np.ndarray | None) -> None:
        """Add the next frame, with its landmarks ``[478, 2]`` in px, or None if they are not known yet."""
        previous = self._previous
        self._previous = None
        if points is None:
            return
        if isinstance(picture, np.ndarray):
            grey = np.asarray(cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY))
        else:
            grey = picture.to_ndarray()[: picture.height]
        points = points[list(UPPER_FACE)].astype(np.float32)
        self._previous = grey, points
        if previous is None:
            return

        previous_grey, previous_points = previous
        tracked, _, _ = cv2.calcOpticalFlowPyrLK(
            previous_grey, grey, previous_points, points.copy(), maxLevel=1, flags=cv2.OPTFLOW_USE_INITIAL_FLOW
        )
        matrix, _ = cv2.estimateAffinePartial2D(previous_points, tracked, method=cv2.LMEDS)
        if matrix is not None:
            factor, _, shift = matrix[0] + 1j * matrix[1]
            self._add_step(index, factor, shift, previous_points @ (1, 1j), points @ (1, 1j))

    def _add_step(self, index: int, factor: complex, shift: complex, before: np.ndarray, after: np.ndarray) -> None:
        """Keep the step into a frame if the landmarks of that frame or of the next one confirm it."""

        def is_confirmed(start_points: np.ndarray) -> bool:
            return bool(np.abs(factor * start_points + shift - after).mean() <= _MAX_DISAGREEMENT * after.std())

        # In a quick, blurred motion, the landmarks may slip for one frame. The flow was right if they then return to it.
        previous_step, flow_points = self._doubtful.pop(index - 1, (None, before))
        if previous_step is not None and is_confirmed(flow_points):
            self._steps |= {index - 1: previous_step, index: (factor, shift)}
        elif is_confirmed(before):
            self._steps[index] = factor, shift
        else:
            self._doubtful[index] = (factor, shift), factor * before + shift

    def steady(self, points: np.ndarray) -> np.ndarray:
        """Return the landmarks ``[T, 478, 2]`` without their jitter. Quick expressions are smoothed too."""
        tracks = points[..., 0] + 1j * points[..., 1]
        factors = np.ones((len(points), 1), tracks.dtype)
        shifts = np.zeros_like(factors)
        for index in range(1, len(points)):
            factor, shift = self._steps.get(index) or _fit_step(*tracks[index - 1 : index + 1, list(UPPER_FACE)])
            factors[index] = factor * factors[index - 1]
            shifts[index] = factor * shifts[index - 1] + shift

        # The chained steps drift, but slowly enough for the smoothed landmarks to follow.
        tracks = scipy.ndimage.gaussian_filter1d((tracks - shifts) / factors, _SMOOTHING_FRAMES, axis=0, mode="nearest")
        tracks = tracks * factors + shifts
        return np.stack([tracks.real, tracks.imag], axis=-1)


def _fit_step(before: np.ndarray, after: np.ndarray) -> tuple[complex, complex]:
    """Return the step that best maps the points of one frame to those of the next."""
    centred = before - before.mean()
    factor = np.vdot(centred, after) / np.vdot(centred, centred)
    return factor, after.mean() - factor * before.mean()
