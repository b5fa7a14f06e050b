"""Extract the square face crop that SMIRK's encoder sees, as its released code does (``demo.py`` of georgeretsi/smirk)."""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.mediapipe.block_means import block_means, in_blocks

SIDE = 224
"""The side of the crop in px."""
_CROP_SCALE = 1.4
"""The side of the square divided by the mean side of the landmarks' bounding box."""


def face_crop(points_px: AnyFloats) -> NDArray[np.float64]:
    """Choose the crop around the landmarks ``points_px[N, 2]``, and return the affine map ``[2, 3]`` from it to the frame.

    The square's corners are at the *centres* of the crop's corner pixels, 0 and 223, as in SMIRK's training.
    """
    top_left = points_px.min(axis=0).astype(np.float64)
    bottom_right = points_px.max(axis=0).astype(np.float64)
    size = int(_CROP_SCALE * (bottom_right - top_left).mean())
    corner = (top_left + bottom_right) / 2 - size / 2
    return np.hstack([np.eye(2) * size / (SIDE - 1), corner[:, None]])


def apply_crop(frame: NDArray[np.uint8], crop: AnyFloats, *, averaged: bool = False) -> NDArray[np.uint8]:
    """Sample SMIRK's crop, ``[224, 224, 3]``, from ``frame[H, W, 3]``.

    Sampling is bilinear, pixels outside the frame are black, and values are rounded down to integers.

    Args:
        frame: The source frame.
        crop: The affine map from :func:`face_crop`.
        averaged: If the square is about twice as large as the crop or more, first downscale the frame by averaging, to
            avoid aliasing (:mod:`faceloom.landmarks.mediapipe.block_means`).
    """
    # ``crop[0, 0]`` is the number of the frame's pixels per pixel of the crop.
    block_px = int(crop[0, 0])
    if averaged and block_px > 1:
        frame = block_means(frame, block_px)
        crop = np.column_stack([crop[:, :2] / block_px, in_blocks(crop[:, 2], block_px)])
    sampled = cv2.warpAffine(
        frame.astype(np.float32),
        np.asarray(crop, dtype=np.float64),
        (SIDE, SIDE),
        flags=cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP,
        borderMode=cv2.BORDER_CONSTANT,
    )
    return np.asarray(sampled, dtype=np.uint8)
