"""Shrink images quickly, for statistics that need few pixels."""

from collections.abc import Sequence
from functools import lru_cache

import cv2
import numpy as np
import scipy

_STRIP_ROWS = 120
"""The number of rows that are processed at once, so that they stay in the processor's cache."""
_SLIVER_PX = 1e-3
"""OpenCV ignores a source pixel of which an output pixel covers no more than this."""


def shrink_image(picture: np.ndarray, width: int) -> np.ndarray:
    """Shrink an image (uint8 ``[H, W]`` or ``[H, W, 3]``) to a width of ``width`` px, unless it is already narrower.

    The sides are first halved as often as possible, because OpenCV averages 2 × 2 px many times faster than areas that
    end within a pixel. This blurs edges a little.
    """
    if picture.shape[1] <= width:
        return picture
    height = max(1, round(picture.shape[0] * width / picture.shape[1]))
    while (
        picture.shape[0] >= 2 * height
        and picture.shape[1] >= 2 * width
        and not any(side % 2 for side in picture.shape[:2])
    ):
        picture = average_areas(picture, (picture.shape[1] // 2, picture.shape[0] // 2))
    return picture if picture.shape[:2] == (height, width) else average_areas(picture, (width, height))


def average_areas(picture: np.ndarray, size: Sequence[int]) -> np.ndarray:
    """Resize an image to ``size`` (width, height) like OpenCV's ``INTER_AREA``, but faster for RGB in recurring sizes.

    Where areas end within a pixel, OpenCV adds one value at a time. This function computes the same sums in the same
    order, but for many rows at once. Other cases are passed on to OpenCV.
    """
    width, height = size
    rows, columns = picture.shape[:2]
    is_rgb = picture.dtype == np.uint8 and picture.shape[2:] == (3,)

    # OpenCV handles other formats, enlargement, and sizes that divide both sides evenly.
    if not is_rgb or rows < height or columns < width or not (rows % height or columns % width):
        return np.asarray(cv2.resize(picture, size, interpolation=cv2.INTER_AREA))

    # Average along x, and then along y, each as a product with a sparse matrix. The product works on the first axis, so
    # each strip is transposed for the first pass, and transposed back into ``narrowed``.
    narrowed = np.empty((rows, width, 3), np.float32)
    for top in range(0, rows, _STRIP_ROWS):
        strip = cv2.transpose(picture[top : top + _STRIP_ROWS]).reshape(columns, -1).astype(np.float32)
        cv2.transpose(
            (_make_area_weights(columns, width) @ strip).reshape(width, -1, 3), narrowed[top : top + _STRIP_ROWS]
        )
    means = _make_area_weights(rows, height) @ narrowed.reshape(rows, -1)
    return np.asarray(cv2.convertScaleAbs(means)).reshape(height, width, 3)


@lru_cache(maxsize=256)
def _make_area_weights(num_pixels: int, num_areas: int) -> "scipy.sparse.csr_array":
    """Return the sparse float32 matrix ``[num_areas, num_pixels]`` that averages a line of pixels into equal areas."""
    area_length = 1 / (num_areas / num_pixels)  # rounded as in OpenCV
    starts = np.arange(num_areas)[:, None] * area_length

    # For each area, list the pixels that it can touch, and weight each by the length of their overlap.
    pixel_indices = starts.astype(int) + np.arange(int(area_length) + 2)
    coverage = np.minimum(starts + area_length, pixel_indices + 1) - np.maximum(starts, pixel_indices)
    is_counted = coverage > _SLIVER_PX
    weights = (coverage / np.minimum(area_length, num_pixels - starts)).astype(np.float32)
    return scipy.sparse.csr_array(
        (weights[is_counted], (is_counted.nonzero()[0], pixel_indices[is_counted])), shape=(num_areas, num_pixels)
    )
