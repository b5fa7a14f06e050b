"""Draws a frame of a control video or a mask, for training and for inference alike.

The points are drawn as they were measured. Do not smooth them: at 16 fps, closed lips may last for one frame.
"""

from collections.abc import Iterable

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats
from faceloom.landmarks.drawing import _draw_in_place

_OUTER_LIPS = [61, 146, 91, 181, 84, 17, 314, 405, 321, 375, 291, 409, 270, 269, 267, 0, 37, 39, 40, 185]


def choose_thickness(sizes: Iterable[tuple[int, int]]) -> int:
    """One for the drawings of all ``sizes``. It follows the shortest side, since an upright picture has no larger face."""
    return max(1, round(min(map(min, sizes), default=0) / 480))


def draw_control(part: str, points_px: Floats, size: tuple[int, int], thickness: int = 0) -> NDArray[np.uint8]:
    """RGB ``[H, W, 3]`` of ``size`` (width, height) for ``points_px[478, 2 or 3]``. It is black if they are NaN.

    The ``part`` is ``control``, the paper's drawing; ``face_mask``, white inside the hull of all points, since the nose of
    a turned head leaves the oval; or ``lip_mask``, white inside the outer edge of the lips.
    ``keep_mask`` is the negative of ``face_mask``. The ``thickness`` of lines is OpenCV's; 0 follows the height.
    """
    (width, height), points = size, points_px[:, :2]
    if part == "control":
        drawing = np.zeros((height, width, 3), np.uint8)
        _draw_in_place(drawing[None], points[None], "a1_3d", thickness)
        return drawing
    if part == "keep_mask":
        return ~draw_control("face_mask", points, size)
    points = {"face_mask": points, "lip_mask": points[_OUTER_LIPS]}[part]
    pixels = np.floor(points[np.isfinite(points).all(axis=1)]).astype(np.int32)
    mask = np.zeros((height, width, 3), np.uint8)
    if len(pixels):
        cv2.fillPoly(mask, [cv2.convexHull(pixels) if part == "face_mask" else pixels], (255, 255, 255))
    return mask
