"""Measure whether a frame differs from the previous one, and whether the face in it is sharp."""

import cv2
import numpy as np

from faceloom.curation.frames.downscale import shrink_image
from faceloom.landmarks.landmarker import Box

THUMBNAIL_WIDTH = 256
_GRID = (16, 9)
"""The columns and rows of the cells whose changes are compared."""
_DENOISE_SIZE = (64, 36)
"""The width and height to which a difference image is shrunk first, so that grain and compression noise average out."""
_FACE_PX = 112
"""The size to which a face is scaled before its sharpness is measured."""
_FACE_SCALE = 1.2
"""The side of the crop for sharpness, as a multiple of the landmarks' box, so that the whole face is inside."""
_HEAD_SCALE = 1.5
"""The side of the crop in which the head's change is measured, as a multiple of the landmarks' box."""


def thumbnail(frame: np.ndarray) -> np.ndarray:
    """Shrink ``frame`` (uint8 RGB ``[H, W, 3]``) to a width of 256 px. A narrower frame is returned unchanged."""
    return shrink_image(frame, THUMBNAIL_WIDTH)


def picture_change(before: np.ndarray, after: np.ndarray) -> float:
    """Return the largest mean change, from 0 to 255, in any cell of a 16 × 9 grid between two float32 grey thumbnails.

    Cells are compared because a person who sits still in front of a fixed camera changes the whole image little more
    than noise does.
    """
    change = cv2.resize(after - before, _DENOISE_SIZE, interpolation=cv2.INTER_AREA)
    return float(cv2.resize(np.abs(change), _GRID, interpolation=cv2.INTER_AREA).max())


def measure_head_change(face: Box, before: np.ndarray, after: np.ndarray) -> float:
    """Return the :func:`picture_change` of the head alone between two uint8 RGB frames, measured in the green channel.

    The head may freeze while the rest of the image keeps moving.
    """
    x, y, w, h = face.square(_HEAD_SCALE, after.shape[1], after.shape[0])
    step = max(1, min(w, h) // _FACE_PX)
    green = np.s_[y : y + h : step, x : x + w : step, 1]
    return picture_change(before[green].astype(np.float32), after[green].astype(np.float32))


def face_sharpness(frame: np.ndarray, face: Box) -> float:
    """Return the sharpness of the face in ``frame`` (uint8 RGB ``[H, W, 3]``): its Laplacian's variance at 112 px.

    All faces are compared at one size, so that a large one does not count as sharp because of its pores. A face below
    112 px is enlarged, which adds no detail.
    """
    x, y, w, h = face.square(_FACE_SCALE, frame.shape[1], frame.shape[0])
    grey = cv2.cvtColor(np.ascontiguousarray(frame[y : y + h, x : x + w]), cv2.COLOR_RGB2GRAY)
    interpolation = cv2.INTER_AREA if min(w, h) >= _FACE_PX else cv2.INTER_CUBIC
    return float(cv2.Laplacian(cv2.resize(grey, (_FACE_PX, _FACE_PX), interpolation=interpolation), cv2.CV_64F).var())
