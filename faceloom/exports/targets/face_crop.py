"""Describe the crop of a lip-sync model, which follows the face from frame to frame instead of standing still.

A *transform* is an affine matrix ``[2, 3]`` from the source frame to the exported frame. All coordinates are in px, with
(0, 0) at the top left corner of the first pixel.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from faceloom.record_types import Size


@dataclass(frozen=True)
class FaceCrop:
    """How a lip-sync model's clips follow the face."""

    face_fraction: float
    """The fraction of a clip's height that a typical face fills, from the top of the forehead to the chin. For a clip that
    is stretched, it is the geometric mean over both directions.
    """
    fit: Callable[[np.ndarray, Size], np.ndarray]
    """Returns the transforms ``[T, 2, 3]``, given MediaPipe's landmarks ``[T, 478, 2]`` and the clip's size."""
    encode_meta: Callable[[np.ndarray, Size, str, str], bytes] | None = None
    """Returns the contents of a clip's ``meta`` file, given the landmarks in the clip's own px, its size, and the paths
    of its video and audio within the export.
    """


def transform_points(points: np.ndarray, transforms: np.ndarray) -> np.ndarray:
    """Map ``points[T, N, 2]`` with one transform per frame."""
    return np.asarray(points @ transforms[:, :, :2].swapaxes(1, 2) + transforms[:, None, :, 2])
