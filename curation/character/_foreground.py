"""Finds what stands unlit between the camera and a person: the heads of an audience, or the front of a desk."""

from collections.abc import Sequence

import cv2
import numpy as np

from faceloom.curation._frames.shrinking import shrunk
from faceloom.curation._frames.timed_boxes import enclose_boxes
from faceloom.landmarks.landmarker import Box

_WIDTH = 160
_BLACK = 22  # levels, of the brightest channel
_BLUR = 3  # px, for the outline of what is out of focus
_BELOW = 0.5  # in faces below the chin. What reaches higher is the person's own jacket, or the room.
_LEAST_AREA = 0.3  # in faces
_LEAST_HEIGHT = 0.2  # of the frame; a lower edge is not worth another shape


def find_dark_foreground(frame: np.ndarray, faces: Sequence[Box]) -> Box | None:
    """The box around what is black and rises from the lower edge of ``frame`` (uint8 RGB), but not up to the ``faces``."""
    if not faces:
        return None
    small = np.max(cv2.split(shrunk(frame, _WIDTH)), axis=0)
    face = max(faces, key=lambda face: face.area)
    scale = frame.shape[1] / small.shape[1]
    lit = np.flatnonzero((small > _BLACK).any(axis=1))
    bottom = int(lit.max(initial=0)) + 1  # above a black bar
    _, _, rects, _ = cv2.connectedComponentsWithStats((small[:bottom] <= _BLACK).astype(np.uint8))
    found = [
        Box(x * scale, (y - _BLUR) * scale, (x + width) * scale, len(frame))
        for x, y, width, height, area in rects[1:].tolist()
        if y + height == bottom
        and y * scale >= face.y1 + _BELOW * face.height
        and area * scale**2 >= _LEAST_AREA * face.area
    ]
    return enclose_boxes(found) if any(box.height >= _LEAST_HEIGHT * len(frame) for box in found) else None
