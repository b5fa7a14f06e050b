"""Animates a portrait with the preview, frame by frame. That needs neither noise nor windows."""

from collections.abc import Callable, Iterator, Sequence

import cv2
import numpy as np

from faceloom.errors import UserError
from faceloom.host.device import repeatable_inference
from faceloom.training._stand_ins.preview.model import PreviewModel
from faceloom.training._stand_ins.preview.moving import move_portrait
from faceloom.training._stand_ins.preview.views import find_drawn_face
from faceloom.training.encoding.pixels import QUARTER

_AT_A_TIME = 16
_MOST_TILT = np.radians(60)
_SMEARED_PX = 5
"""Enlarging a picture darkens the columns next to its bars."""


def animate_portrait(
    model: PreviewModel,
    canvas: np.ndarray,
    own_drawing: np.ndarray | None,
    drawings: Sequence[np.ndarray] | np.ndarray,
    on_step: Callable[[int, int], None] | None,
) -> Iterator[np.ndarray]:
    """Yield a frame for each of ``drawings``. All pictures are uint8 [480, 720, 3].

    ``own_drawing`` shows the face of ``canvas``; without it, the first drawing does. Where a drawing lacks an eye or the
    nose, or is turned away, the face holds still. Raises :class:`UserError` if that is so in the portrait.
    """
    own = last = find_drawn_face(np.asarray(drawings[:1])[0] if own_drawing is None else own_drawing)
    if own is None or last is None:
        raise UserError(
            "the preview needs both eyes and the nose of the portrait; give a picture that shows them from the front"
        )
    portrait = _fill_bars(canvas)
    quarters = cv2.resize(portrait, None, fx=1 / QUARTER, fy=1 / QUARTER, interpolation=cv2.INTER_AREA)
    for start in range(0, len(drawings), _AT_A_TIME):
        found = map(find_drawn_face, drawings[start : start + _AT_A_TIME])
        # Beyond the profile, the eyes change places, as if the head stood upside down.
        faces = [
            last := face if face and abs(np.angle(face.scale / own.scale)) < _MOST_TILT else last for face in found
        ]
        with repeatable_inference():
            changes = model.change_face(quarters, own, faces)
        if not np.isfinite(changes).all():
            raise UserError("the preview computed NaN or infinity; its weights are damaged, so export it again")
        for face, change in zip(faces, changes, strict=True):
            yield move_portrait(portrait, own, face, change)
        if on_step is not None:
            on_step(start + len(faces), len(drawings))


def _fill_bars(canvas: np.ndarray) -> np.ndarray:
    """Repeat the picture's outer columns over its black bars, or a head that moves would pull these in."""
    columns = canvas.max(axis=(0, 2)) > 0
    left, right = (bar and bar + _SMEARED_PX for bar in (int(columns.argmax()), int(columns[::-1].argmax())))
    shown = canvas[:, left : len(columns) - right]
    return np.pad(shown, ((0, 0), (left, right), (0, 0)), "edge") if shown.size else canvas
