"""Find unlit objects between the camera and a person, such as the heads of an audience or the front of a desk."""

from collections.abc import Sequence

import cv2
import numpy as np

from faceloom.curation.frames.downscale import shrink_image
from faceloom.curation.frames.timed_boxes import enclose_boxes
from faceloom.landmarks.landmarker import Box

_THUMBNAIL_WIDTH = 160
"""The width in px to which a frame is shrunk for the search."""
_MAX_BLACK_LEVEL = 22
"""A pixel counts as black if its brightest channel is at most this level, out of 255."""
_BLUR_MARGIN_PX = 3
"""The margin above an object in thumbnail px, which covers its outline if it is out of focus."""
_MIN_FACES_BELOW_CHIN = 0.5
"""How far below the chin an object must start, in face heights. What reaches higher is the person's jacket, or the room."""
_MIN_AREA_IN_FACES = 0.3
"""The minimum area of an object, as a multiple of the area of the face's box."""
_MIN_HEIGHT_FRACTION = 0.2
"""One object must have this fraction of the frame's height. A lower strip is not worth choosing another crop shape."""


def find_dark_foreground(frame: np.ndarray, faces: Sequence[Box]) -> Box | None:
    """Return the box around the black areas that rise from the bottom of an RGB frame and end below the largest face.

    Returns None if there is no face, or if no such area is large enough.
    """
    if not faces:
        return None
    brightness = np.max(cv2.split(shrink_image(frame, _THUMBNAIL_WIDTH)), axis=0)
    face = max(faces, key=lambda face: face.area)
    scale = frame.shape[1] / brightness.shape[1]
    lit_rows = np.flatnonzero((brightness > _MAX_BLACK_LEVEL).any(axis=1))
    bottom = int(lit_rows.max(initial=0)) + 1  # ignore a black bar at the bottom
    _, _, components, _ = cv2.connectedComponentsWithStats((brightness[:bottom] <= _MAX_BLACK_LEVEL).astype(np.uint8))

    # Component 0 is everything that is not black. Of the others, keep those that touch the bottom, stay well below the
    # chin and are large enough.
    dark_boxes = [
        Box(x * scale, (y - _BLUR_MARGIN_PX) * scale, (x + width) * scale, len(frame))
        for x, y, width, height, area in components[1:].tolist()
        if y + height == bottom
        and y * scale >= face.y1 + _MIN_FACES_BELOW_CHIN * face.height
        and area * scale**2 >= _MIN_AREA_IN_FACES * face.area
    ]
    return (
        enclose_boxes(dark_boxes)
        if any(box.height >= _MIN_HEIGHT_FRACTION * len(frame) for box in dark_boxes)
        else None
    )
