"""Downscale images by averaging blocks of pixels, before a crop of them is sampled for a model.

Bilinear sampling reads 2 × 2 px for each pixel of the crop. In an image that is more than twice as large, it skips
pixels, and fine patterns such as hair or cloth alias into coarse ones that are not there.
"""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats


def block_means(picture: NDArray[np.uint8], block: int) -> NDArray[np.uint8]:
    """Downscale ``picture[H, W, 3]`` by averaging each square of ``block`` × ``block`` px.

    Incomplete squares at the right and bottom edges are padded with black.
    """
    height, width = picture.shape[:2]
    padded = cv2.copyMakeBorder(picture, 0, -height % block, 0, -width % block, cv2.BORDER_CONSTANT, value=(0, 0, 0))
    size = (padded.shape[1] // block, padded.shape[0] // block)
    return np.asarray(cv2.resize(padded, size, interpolation=cv2.INTER_AREA), np.uint8)


def in_blocks(px: AnyFloats, block: int) -> AnyFloats:
    """Convert pixel coordinates of an image to those of its :func:`block_means`.

    In both images, 0 is the centre of the first pixel.
    """
    return np.asarray((px - (block - 1) / 2) / block)
