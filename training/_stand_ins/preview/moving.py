"""Makes a frame from the portrait: a rule shifts, tilts and scales the head, and the learnt changes move the face."""

import cv2
import numpy as np

from faceloom.training._stand_ins.preview.views import DrawnFace

MOUTH_COLOURS = np.array([[45, 12, 14], [215, 185, 168]], np.float32)
"""The dark of the mouth, and teeth. The skin always comes from the portrait, so its colour need not be in the data."""

_MIDDLE, _HEAD_PX, _BLEND_PX = 23.5 + 20j, 46, 36
"""In a view: the middle of the head, how far it reaches with its hair, and the ring in which the motion ends."""
_COARSE = 6
"""The head's motion is smooth, so it is computed for squares of so many px."""


def move_portrait(portrait: np.ndarray, own: DrawnFace, face: DrawnFace, change: np.ndarray) -> np.ndarray:
    """Move the head of ``portrait`` uint8 [H, W, 3] from ``own`` to ``face``, with the ``change`` [*SIZE, 4] of its view."""
    height, width = portrait.shape[:2]
    flow = own.scale * (change[..., 0] + 1j * change[..., 1])
    sources = cv2.warpAffine(np.dstack([flow.real, flow.imag]), face.matrix, (width, height))
    sources += cv2.resize(_move_head(own, face, height, width), (width, height))
    x = sources[..., 0] + np.arange(width, dtype="f")
    y = sources[..., 1] + np.arange(height, dtype="f")[:, None]
    frame = cv2.remap(portrait, x, y, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE)
    cover = cv2.warpAffine(change[..., 2:].copy(), face.matrix, (width, height))
    left, top, across, down = cv2.boundingRect((cover[..., 0] + cover[..., 1] > 0).view(np.uint8))
    mouth, cover = (each[top : top + down, left : left + across] for each in (frame, cover))
    mouth[:] = np.rint(mouth * (1 - cover[..., :1] - cover[..., 1:]) + cover @ MOUTH_COLOURS).clip(0, 255)
    return np.asarray(frame)


def _move_head(own: DrawnFace, face: DrawnFace, height: int, width: int) -> np.ndarray:
    """How far away each coarse square's source in the portrait lies, as x and y in px: float32 [h, w, 2]."""
    y, x = np.ogrid[:height:_COARSE, :width:_COARSE]
    squares = x + 1j * y + (_COARSE - 1) * (0.5 + 0.5j)
    in_view = (squares - face.origin) / face.scale
    # A narrow ring would fold the background over itself when the head moves far.
    travel_px = abs(own.origin - face.origin + (own.scale - face.scale) * _MIDDLE) / abs(face.scale)
    outside = ((np.abs(in_view - _MIDDLE) - _HEAD_PX) / (_BLEND_PX + 2 * travel_px)).clip(0, 1)
    shifts = (1 - outside * outside * (3 - 2 * outside)) * (own.scale * in_view + own.origin - squares)
    return np.dstack([shifts.real, shifts.imag]).astype(np.float32)
