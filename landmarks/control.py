"""Draw one frame of a control video or a mask from face landmarks, in the same way for training and inference.

A *control video* shows the landmarks as a line drawing, on which a video model is conditioned. The points are drawn as
they were measured. Do not smooth them: at 16 fps, closed lips may last for one frame.
"""

from collections.abc import Iterable

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.drawing import draw_in_place
from faceloom.landmarks.topology import MOUTH_OUTLINE


def choose_thickness(sizes: Iterable[tuple[int, int]]) -> int:
    """Return one line thickness for drawings of all the given (width, height) sizes.

    It follows the shortest side rather than the height, because a tall image does not show a larger face than a wide one.
    The thickness is 1 for each 480 px of that side, and at least 1.
    """
    return max(1, round(min(map(min, sizes), default=0) / 480))


def draw_control(kind: str, points_px: AnyFloats, size: tuple[int, int], thickness: int = 0) -> NDArray[np.uint8]:
    """Draw a control image or a mask for one frame, and return it as uint8 RGB ``[H, W, 3]``.

    Args:
        kind: What to draw. ``control`` is SkyReels-A1's line drawing. ``face_mask`` is white inside the convex hull of
            all points, because the nose of a turned head leaves the face's oval. ``keep_mask`` is the negative of
            ``face_mask``. ``lip_mask`` is white inside the outer edge of the lips.
        points_px: The landmarks, ``[478, 2 or 3]``. If they are NaN, the image is black, or white for ``keep_mask``.
        size: The width and height of the image.
        thickness: OpenCV's line thickness. With 0, it follows the image's height.
    """
    width, height = size
    points = points_px[:, :2]
    if kind == "control":
        drawing = np.zeros((height, width, 3), np.uint8)
        draw_in_place(drawing[None], points[None], "a1_3d", thickness)
        return drawing
    if kind == "keep_mask":
        return ~draw_control("face_mask", points, size)
    points = {"face_mask": points, "lip_mask": points[list(MOUTH_OUTLINE)]}[kind]
    pixels = np.floor(points[np.isfinite(points).all(axis=1)]).astype(np.int32)
    mask = np.zeros((height, width, 3), np.uint8)
    if len(pixels):
        cv2.fillPoly(mask, [cv2.convexHull(pixels) if kind == "face_mask" else pixels], (255, 255, 255))
    return mask
