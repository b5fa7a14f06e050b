"""A view is the upright face from the brows to the chin, in one size, whatever the framing.

Points are complex numbers x + iy, in px. The centre of a picture's first pixel is 0.
"""

from typing import NamedTuple

import cv2
import numpy as np

from faceloom.landmarks import drawing

VIEW_SIZE = (64, 48)
"""Height and width of a view in px. One px is about 3 mm of a face."""
_SPAN_PX, _ANCHOR = 30, 23.5 + 20j
"""In a view: the distance of the eyes' outer corners, and a point between the eyes and the tip of the nose."""
_SPAN_PER_NOSE = 2.2
"""That distance over how far the tip of the nose stands out."""
_PROFILE = 0.3
"""The cosine of a turn of the head beyond which the eyes say little about its tilt."""
_FINER = 4

_RIGHT_EYE = 1
_LEFT_EYE = 2
_NOSE = 3
_PARTS = {
    drawing._RIGHT_EYE_COLOUR: (1, _RIGHT_EYE),
    drawing._LEFT_EYE_COLOUR: (1, _LEFT_EYE),
    **dict.fromkeys((drawing._WHITE, drawing._GREY), (2, _NOSE)),
    **dict.fromkeys((drawing._RIGHT_BROW_COLOUR, drawing._LEFT_BROW_COLOUR, *dict(drawing._INNER_UPPER_LIP)), (0, 0)),
    **dict.fromkeys(dict(drawing._INNER_LOWER_LIP), (1, 0)),
    **dict.fromkeys(dict(drawing._OUTER_LOWER_LIP + drawing._OUTER_UPPER_LIP), (2, 0)),
    **dict.fromkeys((drawing._RIGHT_PUPIL_COLOUR, drawing._LEFT_PUPIL_COLOUR), (2, 0)),
}
"""For each colour of a drawing: its channel in a view, which is the same on both sides, and what it helps to locate."""
_PACK = np.array([1 << 16, 1 << 8, 1])
_COLOURS = np.array(sorted(_PARTS)) @ _PACK
_MEANINGS = np.array([_PARTS[colour] for colour in sorted(_PARTS)])


class DrawnFace(NamedTuple):
    """A drawn face. The point u of its view lies at ``scale`` · u + ``origin`` in the drawing."""

    scale: complex
    origin: complex
    points: np.ndarray
    """The drawn pixels, complex [N]."""
    channels: np.ndarray
    """Their channels in a view, int [N]."""

    def shrink(self, factor: int) -> "DrawnFace":
        """The same view in a picture that is ``factor`` times smaller."""
        return self._replace(scale=self.scale / factor, origin=(self.origin - (factor - 1) * (0.5 + 0.5j)) / factor)

    @property
    def matrix(self) -> np.ndarray:
        """The affine map [2, 3] from the view to the drawing."""
        columns = np.array([self.scale, 1j * self.scale, self.origin])
        return np.array([columns.real, columns.imag])


def find_drawn_face(drawn: np.ndarray) -> DrawnFace | None:
    """Find the face in a drawing uint8 [H, W, 3] of SkyReels-A1's styles. None in profile, or without eyes and nose.

    Only the corners of the eyes and the tip of the nose place it, so that neither lips nor lids move the head.
    """
    y, x = np.divmod(np.flatnonzero(drawn[..., 1] > 0), drawn.shape[1])
    colours = drawn[y, x] @ _PACK
    at = _COLOURS.searchsorted(colours).clip(max=len(_COLOURS) - 1)
    known = _COLOURS[at] == colours
    points = (x + 1j * y)[known]
    (channels, parts) = _MEANINGS[at[known]].T
    right, left, nose = (points[parts == part] for part in (_RIGHT_EYE, _LEFT_EYE, _NOSE))
    if not (len(right) and len(left) and len(nose)) or left.mean() == right.mean():
        return None
    along = np.sign(left.mean() - right.mean())
    first, *inner, last = (_find_end(eye, side * along) for eye in (right, left) for side in (-1, 1))
    middle = np.mean([first, *inner, last])
    along = (last - first) / abs(last - first)
    # A turn of the head shortens the eyes' span, and moves the nose aside. Together, they keep their length.
    span = np.hypot(abs(last - first), _SPAN_PER_NOSE * ((nose.mean() - middle) / along).real)
    if abs(last - first) < _PROFILE * span:
        return None
    scale = complex(along * span / _SPAN_PX)
    return DrawnFace(scale, complex((2 * middle + nose.mean()) / 3 - scale * _ANCHOR), points, channels)


def draw_face_view(face: DrawnFace) -> np.ndarray:
    """Draw ``face`` into its view, uint8 [*SIZE, 3]. Lines are equally bright for faces of any size."""
    fine = np.zeros((_FINER * VIEW_SIZE[0], _FINER * VIEW_SIZE[1], 3), np.float32)
    at = np.rint(_FINER * (face.points - face.origin) / face.scale)
    y = at.imag.astype(int)
    x = at.real.astype(int)
    inside = (y >= 0) & (y < fine.shape[0]) & (x >= 0) & (x < fine.shape[1])
    np.add.at(fine, (y[inside], x[inside], face.channels[inside]), 255 * _FINER**2 / abs(face.scale))
    return np.asarray(cv2.pyrDown(cv2.pyrDown(fine)).clip(max=255), np.uint8)


def crop_face_view(picture: np.ndarray, face: DrawnFace) -> np.ndarray:
    """Cut the view [*SIZE, 3] of ``face`` from ``picture`` float32 [H, W, 3]."""
    flags = cv2.INTER_CUBIC | cv2.WARP_INVERSE_MAP
    return np.asarray(
        cv2.warpAffine(picture, face.matrix, VIEW_SIZE[::-1], flags=flags, borderMode=cv2.BORDER_REPLICATE)
    )


def _find_end(line: np.ndarray, direction: complex) -> complex:
    reach = (line / direction).real
    return complex(line[reach > reach.max() - 1.5].mean())
