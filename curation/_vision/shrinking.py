"""Shrinks pictures quickly, for statistics that need few pixels."""

import cv2
import numpy as np


def shrunk(picture: np.ndarray, width: int) -> np.ndarray:
    """``picture`` (uint8 ``[H, W]`` or ``[H, W, 3]``) at a width of ``width`` px; a narrower one is returned as it is.

    Its sides are halved as often as they can be, because OpenCV averages 2 × 2 px many times as fast as areas that end within
    a pixel. This blurs edges a little.
    """
    if picture.shape[1] <= width:
        return picture
    height = max(1, round(picture.shape[0] * width / picture.shape[1]))
    while (
        picture.shape[0] >= 2 * height and picture.shape[1] >= 2 * width and not any(n % 2 for n in picture.shape[:2])
    ):
        picture = _resize(picture, picture.shape[1] // 2, picture.shape[0] // 2)
    return picture if picture.shape[:2] == (height, width) else _resize(picture, width, height)


def _resize(picture: np.ndarray, width: int, height: int) -> np.ndarray:
    return np.asarray(cv2.resize(picture, (width, height), interpolation=cv2.INTER_AREA))
