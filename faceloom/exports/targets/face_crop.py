"""Describe the crop of a lip-sync model, which follows the face from frame to frame instead of standing still.

A *transform* is an affine matrix ``[2, 3]`` from the source frame to the exported frame. All coordinates are in px, with
(0, 0) at the top left corner of the first pixel.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.exports.targets.sizes import Size

_SMOOTHING_RADIUS = 12
"""How many frames on each side contribute to a smoothed value."""


@dataclass(frozen=True)
class FaceCrop:
    """How a lip-sync model's clips follow the face."""

    share: float
    """The fraction of a clip's height that a typical face fills, from the top of the forehead to the chin."""
    fit: Callable[[np.ndarray, np.ndarray, Size], np.ndarray]
    """Returns the transforms ``[T, 2, 3]``, given MediaPipe's landmarks ``[T, 478, 2]``, the frames' times in seconds
    ``[T]``, and the clip's size.
    """
    encode_meta: Callable[[np.ndarray, Size, str, str], bytes] | None = None
    """Returns the contents of a clip's ``meta`` file, given the landmarks in the clip's own px, its size, and the paths
    of its video and audio within the export.
    """


def smooth_track(values: np.ndarray, times_s: np.ndarray, sigma_s: float) -> np.ndarray:
    """Remove the jitter from ``values[T, N]`` by fitting a line around each frame, with Gaussian weights.

    Unlike an average over neighbouring frames, this does not lag at the ends of a clip. It also follows the uneven steps
    that a change of frame rate leaves, because ``times_s[T]`` are the times at which the frames were shot.
    """
    width = 2 * _SMOOTHING_RADIUS + 1
    neighbours = sliding_window_view(np.pad(np.arange(len(values)), _SMOOTHING_RADIUS, constant_values=-1), width)
    offsets_s = times_s[neighbours] - times_s[:, None]
    weights = np.exp(-0.5 * (offsets_s / sigma_s) ** 2) * (neighbours >= 0)
    weights /= weights.sum(axis=1, keepdims=True)

    # The fitted line passes through the weighted means, so its value at the frame's own time is a weighted sum too.
    mean_s = (weights * offsets_s).sum(axis=1, keepdims=True)
    variance = (weights * (offsets_s - mean_s) ** 2).sum(axis=1, keepdims=True)
    weights *= 1 - mean_s * (offsets_s - mean_s) / np.maximum(variance, 1e-12)
    return np.asarray(np.einsum("tk,tkn->tn", weights, values[neighbours]))


def transform_points(points: np.ndarray, transforms: np.ndarray) -> np.ndarray:
    """Map ``points[T, N, 2]`` with one transform per frame."""
    return np.asarray(points @ transforms[:, :, :2].swapaxes(1, 2) + transforms[:, None, :, 2])
