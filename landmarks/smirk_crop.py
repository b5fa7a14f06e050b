"""The square picture of a face that SMIRK sees, cut as in its release (``demo.py`` of georgeretsi/smirk)."""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats
from faceloom.landmarks.block_means import block_means, in_blocks

SIDE = 224  # px
_MARGIN = 1.4  # side of the square, divided by the mean side of the landmarks' bounding box


def face_crop(points_px: Floats) -> NDArray[np.float64]:
    """The affine map ``[2, 3]`` from px of the crop to px of the frame, around the landmarks ``points_px[N, 2]``.

    The square's corners are at the *centres* of the crop's corner pixels, 0 and 223, as in SMIRK's training.
    """
    low = points_px.min(axis=0).astype(np.float64)
    high = points_px.max(axis=0).astype(np.float64)
    size = int(_MARGIN * (high - low).mean())
    corner = (low + high) / 2 - size / 2
    return np.hstack([np.eye(2) * size / (SIDE - 1), corner[:, None]])


def cut(frame: NDArray[np.uint8], crop: Floats, *, averaged: bool = False) -> NDArray[np.uint8]:
    """The crop of ``frame[H, W, 3]``, ``[224, 224, 3]``: bilinear, black outside the frame, rounded down to integers.

    With ``averaged``, a crop of twice that size or more is first shrunk (:mod:`faceloom.landmarks.block_means`).
    """
    block = int(crop[0, 0])
    if averaged and block > 1:
        frame = block_means(frame, block)
        crop = np.column_stack([crop[:, :2] / block, in_blocks(crop[:, 2], block)])
    sampled = cv2.warpAffine(
        frame.astype(np.float32),
        np.asarray(crop, dtype=np.float64),
        (SIDE, SIDE),
        flags=cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP,
        borderMode=cv2.BORDER_CONSTANT,
    )
    return np.asarray(sampled, dtype=np.uint8)
