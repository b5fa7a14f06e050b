"""Make one frame of the preview from the portrait: a fixed rule moves the head, and the predicted change moves the face.

The rule shifts, tilts and scales the head. Points are complex numbers x + iy, in pixels. A :class:`DrawnFace` places a
view in an image: the point u of the view lies at ``scale`` · u + ``origin``, and ``matrix`` is the same map in OpenCV's
form.
"""

import cv2
import numpy as np

from faceloom.training.cpu_models.preview.views import VIEW_SIZE, DrawnFace

MOUTH_COLOURS = np.array([[45, 12, 14], [215, 185, 168]], np.float32)
"""The RGB colours of the dark of the mouth and of teeth. Skin always comes from the portrait, so its colour need not
occur in the training data.
"""

_HEAD_CENTRE = 23.5 + 20j
"""The centre of the head in a view."""
_HEAD_RADIUS_PX = 46
"""The radius of the head with its hair, in pixels of a view."""
_BLEND_PX = 36
"""The minimum width of the ring around the head in which its motion fades out, in pixels of a view."""
_MOTION_GRID_PX = 6
"""The side length of the squares for which the head's motion is computed. The motion is smooth, so a coarse grid is
enough.
"""


def move_portrait(portrait: np.ndarray, portrait_face: DrawnFace, face: DrawnFace, change: np.ndarray) -> np.ndarray:
    """Warp a portrait, uint8 ``[H, W, 3]``, to a new head position and expression, and paint the inside of the mouth.

    Args:
        portrait_face: Where the face lies in the portrait.
        face: Where it should lie in the result.
        change: The predicted flow and cover of the view, ``[h, w, 4]``. It may be finer than the view, and reach below
            it. The flow is always in pixels of the view.
    """
    height, width = portrait.shape[:2]
    change_matrix = face.subdivide(change.shape[1] / VIEW_SIZE[1]).matrix

    # Find where in the portrait each pixel of the result comes from. Convert the flow to px of the portrait, place it
    # at the new face, and add the head's motion.
    flow = portrait_face.scale * (change[..., 0] + 1j * change[..., 1])
    source_offsets = cv2.warpAffine(np.dstack([flow.real, flow.imag]), change_matrix, (width, height))
    source_offsets += cv2.resize(_compute_head_offsets(portrait_face, face, height, width), (width, height))
    x = source_offsets[..., 0] + np.arange(width, dtype="f")
    y = source_offsets[..., 1] + np.arange(height, dtype="f")[:, None]
    frame = cv2.remap(portrait, x, y, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE)

    # Paint the mouth, only within the bounding box of the cover. ``mouth`` shares its memory with ``frame``.
    cover = cv2.warpAffine(change[..., 2:].copy(), change_matrix, (width, height))
    left, top, box_width, box_height = cv2.boundingRect((cover[..., 0] + cover[..., 1] > 0).view(np.uint8))
    mouth, cover = (image[top : top + box_height, left : left + box_width] for image in (frame, cover))
    mouth[:] = np.rint(mouth * (1 - cover[..., :1] - cover[..., 1:]) + cover @ MOUTH_COLOURS).clip(0, 255)
    return np.asarray(frame)


def _compute_head_offsets(portrait_face: DrawnFace, face: DrawnFace, height: int, width: int) -> np.ndarray:
    """Return the offset from each coarse square of the frame to its source in the portrait, as float32 ``[h, w, 2]``.

    The offsets are x and y in pixels. They move the head from ``portrait_face`` to ``face``, and fade to zero around it.
    """
    y, x = np.ogrid[:height:_MOTION_GRID_PX, :width:_MOTION_GRID_PX]
    square_centres = x + 1j * y + (_MOTION_GRID_PX - 1) * (0.5 + 0.5j)
    in_view = (square_centres - face.origin) / face.scale
    # Widen the ring with the distance that the head moves, because a narrow one would fold the background over itself.
    travel_px = abs(portrait_face.origin - face.origin + (portrait_face.scale - face.scale) * _HEAD_CENTRE) / abs(
        face.scale
    )
    fade = ((np.abs(in_view - _HEAD_CENTRE) - _HEAD_RADIUS_PX) / (_BLEND_PX + 2 * travel_px)).clip(0, 1)

    # Each offset leads to the same point of the view in the portrait. A smoothstep fades it from full on the head to
    # zero beyond the ring.
    shifts = (1 - fade * fade * (3 - 2 * fade)) * (
        portrait_face.scale * in_view + portrait_face.origin - square_centres
    )
    return np.dstack([shifts.real, shifts.imag]).astype(np.float32)
