"""How far the eyes are open, and in which frames of a clip they are open enough for a portrait."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats
from faceloom.landmarks.topology import EYES

SHUT_EYE_THRESHOLD = 0.15
"""An eye with a smaller opening counts as shut."""
_WIDE = 0.3  # more counts only if it lasts, or a moment of surprise would be the only choice
_ENOUGH = 0.85  # of the clip's widest opening, so that narrow eyes are judged by themselves


def measure_eye_opening(points: Floats, size: Sequence[int]) -> NDArray[np.float64]:
    """The gap between the lids over the eye's width, ``[T]``. The narrower eye counts, so a wink is not open.

    ``points[T, 478, 3]`` are normalised to a frame of ``size`` (width, height) px. Their depth makes up for a turned head.
    """
    ends = points[:, np.array([(eye.lids[0], eye.corners) for eye in EYES])] * np.array([*size, size[0]], np.float64)
    gap, width = np.linalg.norm(ends[..., 0, :] - ends[..., 1, :], axis=-1).T
    return np.asarray((gap / np.maximum(width, 1e-6)).min(axis=0))


def select_open_eye_frames(frames: NDArray[np.bool_], opening: Floats) -> NDArray[np.bool_]:
    """Those of ``frames[T]`` whose ``opening[T]`` is near their widest. At least one stays, even if all eyes are shut."""
    widest = np.clip(_WIDE, np.median(opening[frames]), opening[frames].max())
    return np.asarray(
        frames & (opening >= max(_ENOUGH * widest, SHUT_EYE_THRESHOLD if widest >= SHUT_EYE_THRESHOLD else 0))
    )
