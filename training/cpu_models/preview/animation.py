"""Animate a portrait frame by frame with the preview.

Unlike the diffusion model, it needs neither noise nor overlapping windows of frames. The model predicts a change of the
face for each drawing. :func:`move_portrait` applies it, and moves the head by a fixed rule.
"""

from collections.abc import Callable, Iterator, Sequence

import cv2
import numpy as np

from faceloom.errors import UserError
from faceloom.host.gpu.device import repeatable_inference
from faceloom.training.cpu_models.preview.head_motion import move_portrait
from faceloom.training.cpu_models.preview.model import PreviewModel
from faceloom.training.cpu_models.preview.views import find_drawn_face
from faceloom.training.encoding.pixels import QUARTER

_FRAMES_PER_BATCH = 16
_MAX_TILT_RAD = np.radians(60)
"""The largest in-plane rotation of a drawn face against the portrait's that is still followed."""
_SMEARED_PX = 5
"""The number of columns beside a black bar that are replaced too, because enlarging the image has darkened them."""


def animate_portrait(
    model: PreviewModel,
    canvas: np.ndarray,
    portrait_drawing: np.ndarray | None,
    drawings: Sequence[np.ndarray] | np.ndarray,
    on_step: Callable[[int, int], None] | None,
) -> Iterator[np.ndarray]:
    """Yield one animated frame for each landmark drawing. All images are uint8 ``[480, 720, 3]``.

    Where a drawing lacks an eye or the nose, or is turned away, the face holds still.

    Args:
        canvas: The portrait, possibly with black bars at its sides.
        portrait_drawing: The drawing of the portrait's own face. By default, the first drawing is taken for it.
        on_step: Called after each batch with the number of finished frames and the total.

    Raises:
        UserError: If the portrait's drawing lacks an eye or the nose or is in profile, or if the model's output is not
            finite.
    """
    portrait_face = last_face = find_drawn_face(
        np.asarray(drawings[:1])[0] if portrait_drawing is None else portrait_drawing
    )
    if portrait_face is None or last_face is None:
        raise UserError(
            "this model needs to see both eyes and the nose of the portrait; use an image taken from the front"
        )
    portrait = _fill_bars(canvas)

    # The model sees the portrait at a quarter of its width and height. The frames are warped from the full image.
    quarters = cv2.resize(portrait, None, fx=1 / QUARTER, fy=1 / QUARTER, interpolation=cv2.INTER_AREA)
    for start in range(0, len(drawings), _FRAMES_PER_BATCH):
        detected_faces = map(find_drawn_face, drawings[start : start + _FRAMES_PER_BATCH])
        # A face's ``scale`` is a complex number whose angle is its tilt. Beyond the profile, the eyes change places, as
        # if the head stood upside down. Such a face, or a missing one, is replaced by the last good one.
        faces = [
            last_face := face if face and abs(np.angle(face.scale / portrait_face.scale)) < _MAX_TILT_RAD else last_face
            for face in detected_faces
        ]
        with repeatable_inference():
            changes = model.change_face(quarters, portrait_face, faces)
        if not np.isfinite(changes).all():
            raise UserError("the preview computed NaN or infinity; its weights are damaged, so export it again")
        for face, change in zip(faces, changes, strict=True):
            yield move_portrait(portrait, portrait_face, face, change)
        if on_step is not None:
            on_step(start + len(faces), len(drawings))


def _fill_bars(canvas: np.ndarray) -> np.ndarray:
    """Fill the black bars at an image's sides by repeating its outer columns, so that a moving head does not pull them
    in.
    """
    is_lit_column = canvas.max(axis=(0, 2)) > 0

    # Count the black columns on each side, and add the smeared ones only where there is a bar.
    left, right = (
        bar_px and bar_px + _SMEARED_PX for bar_px in (int(is_lit_column.argmax()), int(is_lit_column[::-1].argmax()))
    )
    content = canvas[:, left : len(is_lit_column) - right]
    return np.pad(content, ((0, 0), (left, right), (0, 0)), "edge") if content.size else canvas
