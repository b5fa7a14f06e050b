"""Define the 62 points of Wan-Animate's skeleton, and draw them as its preprocessing does.

The skeleton has 20 points for the body and 21 for each hand. A point is x and y in px, and a confidence. Left and right
are the person's own, and pairs of indices are ordered (left, right). The body's points without a name here are the
elbows (6, 3), hips (11, 8), knees (12, 9), ankles (13, 10) and toes (18, 19).
"""

import colorsys
import math

import cv2
import numpy as np

POINTS = 62
NOSE = 0
NECK = 1
SHOULDERS = (5, 2)
"""The indices of the left and the right shoulder."""
WRISTS = (7, 4)
"""The indices of the left and the right wrist."""
HEAD = [NOSE, 14, 15, 16, 17]
"""The indices of the nose, the right and the left eye, and the right and the left ear."""
BODY = slice(0, 20)
HANDS = (slice(20, 41), slice(41, 62))
"""The points of the left and the right hand. Each hand starts with its wrist."""

MIN_CONFIDENCE = 0.5
"""Points with a lower confidence are not drawn."""

# Limb i and joint i have colour i.
# fmt: off
_LIMBS = (
    (1, 2), (1, 5), (2, 3), (3, 4), (5, 6), (6, 7), (1, 8), (8, 9), (9, 10), (1, 11), (11, 12), (12, 13),
    (1, 0), (0, 14), (14, 16), (0, 15), (15, 17), (13, 18), (10, 19),
)
_COLOURS = (
    (255, 0, 0), (255, 85, 0), (255, 170, 0), (255, 255, 0), (170, 255, 0), (85, 255, 0), (0, 255, 0), (0, 255, 85),
    (0, 255, 170), (0, 255, 255), (0, 170, 255), (0, 85, 255), (0, 0, 255), (85, 0, 255), (170, 0, 255), (255, 0, 255),
    (255, 0, 170), (255, 0, 85), (200, 200, 0), (100, 100, 0),
)
# fmt: on
_LIMB_BRIGHTNESS = 0.6
"""The factor by which a limb is darker than the joint of the same colour."""
_BONES = tuple((end - 1 if end % 4 != 1 else 0, end) for end in range(1, 21))
"""The pairs of points that are joined in a hand: five fingers of four bones each, starting at the wrist."""
_BONE_COLOURS = tuple(tuple(255 * channel for channel in colorsys.hsv_to_rgb(bone / 20, 1, 1)) for bone in range(20))
_KNUCKLE_COLOUR = (0, 0, 255)


def draw_skeleton(points: np.ndarray, size: tuple[int, int]) -> np.ndarray:
    """Draw ``points[62, 3]`` on a black image of ``size`` (width, height) px, and return it as uint8 RGB ``[H, W, 3]``."""
    image = np.zeros((size[1], size[0], 3), np.uint8)
    radius = max(min(size) // 200 - 1, 1)
    points = np.asarray(points, np.float64)
    _draw_body(image, points[BODY], radius)
    for hand in HANDS:
        _draw_hand(image, points[hand], max(radius // 2, 1))
    return image


def _draw_body(image: np.ndarray, points: np.ndarray, radius: int) -> None:
    """Draw the body's ``points[20, 3]`` into ``image``, with limbs as thin ellipses and joints as discs."""
    joints = {index: (x, y) for index, (x, y, confidence) in enumerate(points.tolist()) if confidence >= MIN_CONFIDENCE}
    for (start, end), colour in zip(_LIMBS, _COLOURS, strict=False):
        if start in joints and end in joints:
            x0, y0 = joints[start]
            x1, y1 = joints[end]
            centre = int((x0 + x1) / 2), int((y0 + y1) / 2)
            axes = int(math.hypot(x0 - x1, y0 - y1) / 2), radius
            outline = cv2.ellipse2Poly(centre, axes, int(math.degrees(math.atan2(y0 - y1, x0 - x1))), 0, 360, 1)
            cv2.fillConvexPoly(image, np.asarray(outline), [int(channel * _LIMB_BRIGHTNESS) for channel in colour])
    for index, (x, y) in joints.items():
        cv2.circle(image, (int(x), int(y)), radius, _COLOURS[index], cv2.FILLED)


def _draw_hand(image: np.ndarray, points: np.ndarray, line_width: int) -> None:
    """Draw a hand's ``points[21, 3]`` into ``image``, with bones as lines and joints as discs."""
    joints = {
        index: (int(x), int(y))
        for index, (x, y, confidence) in enumerate(points.tolist())
        if confidence >= MIN_CONFIDENCE and min(x, y) >= 1
    }
    for (start, end), colour in zip(_BONES, _BONE_COLOURS, strict=True):
        if start in joints and end in joints:
            cv2.line(image, joints[start], joints[end], colour, line_width)
    for joint in joints.values():
        cv2.circle(image, joint, line_width, _KNUCKLE_COLOUR, cv2.FILLED)
