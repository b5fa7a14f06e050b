"""Locate the face in a landmark drawing, and crop aligned views of it for the preview model.

A view shows the upright face from the brows to the chin, in a fixed size, whatever the framing. The face is located
from the colours of the drawn lines alone.

Points are complex numbers x + iy, in pixels, so multiplying by a complex number scales and rotates them. The centre of
an image's first pixel is 0.
"""

from typing import NamedTuple

import cv2
import numpy as np

from faceloom.landmarks import drawing

VIEW_SIZE = (64, 48)
"""The height and width of a view in pixels. One pixel is about 3 mm of a face."""
_EYE_SPAN_PX = 30
"""The distance between the outer corners of the eyes in a view."""
_ANCHOR = 23.5 + 20j
"""The position in a view of the point that lies a third of the way from the eyes to the tip of the nose."""
_SPAN_PER_NOSE = 2.2
"""The distance between the outer corners of the eyes, divided by how far the tip of the nose stands out."""
_MIN_YAW_COSINE = 0.3
"""The cosine of the head's yaw beyond which the eyes say little about its tilt."""
_SUPERSAMPLING = 4
"""The factor by which a view is enlarged while it is drawn."""

_RIGHT_EYE = 1
_LEFT_EYE = 2
_NOSE = 3
# A lip is a tuple of (colour, landmarks) pairs, so ``dict`` of it iterates over its colours. The nose is white or grey.
_PARTS = {
    drawing.RIGHT_EYE_COLOUR: (1, _RIGHT_EYE),
    drawing.LEFT_EYE_COLOUR: (1, _LEFT_EYE),
    **dict.fromkeys((drawing.WHITE, drawing.GREY), (2, _NOSE)),
    **dict.fromkeys((drawing.RIGHT_BROW_COLOUR, drawing.LEFT_BROW_COLOUR, *dict(drawing.INNER_UPPER_LIP)), (0, 0)),
    **dict.fromkeys(dict(drawing.INNER_LOWER_LIP), (1, 0)),
    **dict.fromkeys(dict(drawing.OUTER_LOWER_LIP + drawing.OUTER_UPPER_LIP), (2, 0)),
    **dict.fromkeys((drawing.RIGHT_PUPIL_COLOUR, drawing.LEFT_PUPIL_COLOUR), (2, 0)),
}
"""Maps each colour of a drawing to its channel in a view, and to the part of the face that it helps to locate (0 for
none). Both sides of the face use the same channel.
"""
_RGB_TO_INT = np.array([1 << 16, 1 << 8, 1])
"""The factors that pack an RGB colour into one integer."""
_PACKED_COLOURS = np.array(sorted(_PARTS)) @ _RGB_TO_INT
"""The colours of :data:`_PARTS` as sorted integers."""
_CHANNEL_AND_PART = np.array([_PARTS[colour] for colour in sorted(_PARTS)])
"""The channel and the part for each of :data:`_PACKED_COLOURS`."""


class DrawnFace(NamedTuple):
    """A face that was found in a drawing. The point u of its view lies at ``scale`` · u + ``origin`` in the drawing."""

    scale: complex
    origin: complex
    points: np.ndarray
    """The positions of the drawn pixels, complex ``[N]``."""
    channels: np.ndarray
    """The channel that each drawn pixel has in a view, int ``[N]``."""

    def shrink(self, factor: int) -> "DrawnFace":
        """Return the face with its view placed in an image that is ``factor`` times smaller. The drawn points stay
        unchanged.
        """
        return self._replace(scale=self.scale / factor, origin=(self.origin - (factor - 1) * (0.5 + 0.5j)) / factor)

    def subdivide(self, factor: float) -> "DrawnFace":
        """Return the face with a view that covers the same area with ``factor`` times as many pixels along each side."""
        origin = self.origin + self.scale * (1 / factor - 1) * (0.5 + 0.5j)
        return self._replace(scale=self.scale / factor, origin=origin)

    @property
    def matrix(self) -> np.ndarray:
        """The affine map ``[2, 3]`` from the view to the drawing."""
        columns = np.array([self.scale, 1j * self.scale, self.origin])
        return np.array([columns.real, columns.imag])


def find_drawn_face(image: np.ndarray) -> DrawnFace | None:
    """Locate the face in a landmark drawing, uint8 ``[H, W, 3]``, in one of SkyReels-A1's styles.

    Only the corners of the eyes and the tip of the nose place the face, so that neither lips nor lids move the head.

    Returns:
        The face, or None if it is in profile or lacks an eye or the nose.
    """
    # Look up the colour of each drawn pixel in ``_PARTS``, and ignore unknown ones. Every colour there has some green.
    y, x = np.divmod(np.flatnonzero(image[..., 1] > 0), image.shape[1])
    colours = image[y, x] @ _RGB_TO_INT
    colour_index = _PACKED_COLOURS.searchsorted(colours).clip(max=len(_PACKED_COLOURS) - 1)
    is_known = _PACKED_COLOURS[colour_index] == colours
    points = (x + 1j * y)[is_known]
    (channels, parts) = _CHANNEL_AND_PART[colour_index[is_known]].T
    right_eye, left_eye, nose = (points[parts == part] for part in (_RIGHT_EYE, _LEFT_EYE, _NOSE))
    if not (len(right_eye) and len(left_eye) and len(nose)) or left_eye.mean() == right_eye.mean():
        return None

    # The sign of a complex number is its direction. Find both corners of each eye along that rough axis, and then
    # refine the axis from the outer corners.
    eye_axis = np.sign(left_eye.mean() - right_eye.mean())
    right_corner, *inner_corners, left_corner = (
        _find_line_end(eye, side * eye_axis) for eye in (right_eye, left_eye) for side in (-1, 1)
    )
    eye_centre = np.mean([right_corner, *inner_corners, left_corner])
    eye_axis = (left_corner - right_corner) / abs(left_corner - right_corner)
    # Turning the head shortens the span of the eyes and moves the nose aside. Combining both gives a size that does not
    # depend on the turn.
    span = np.hypot(abs(left_corner - right_corner), _SPAN_PER_NOSE * ((nose.mean() - eye_centre) / eye_axis).real)
    if abs(left_corner - right_corner) < _MIN_YAW_COSINE * span:
        return None
    scale = complex(eye_axis * span / _EYE_SPAN_PX)
    return DrawnFace(scale, complex((2 * eye_centre + nose.mean()) / 3 - scale * _ANCHOR), points, channels)


def draw_face_view(face: DrawnFace) -> np.ndarray:
    """Draw the lines of a face into its view, uint8 ``[*VIEW_SIZE, 3]``. They are equally bright for faces of any size."""
    canvas = np.zeros((_SUPERSAMPLING * VIEW_SIZE[0], _SUPERSAMPLING * VIEW_SIZE[1], 3), np.float32)
    positions = np.rint(_SUPERSAMPLING * (face.points - face.origin) / face.scale)
    y = positions.imag.astype(int)
    x = positions.real.astype(int)
    is_inside = (y >= 0) & (y < canvas.shape[0]) & (x >= 0) & (x < canvas.shape[1])

    # A line has ``abs(face.scale)`` drawn pixels per pixel of the view, so divide by that. The other factor makes up
    # for the averaging in the two halvings below.
    np.add.at(canvas, (y[is_inside], x[is_inside], face.channels[is_inside]), 255 * _SUPERSAMPLING**2 / abs(face.scale))
    return np.asarray(cv2.pyrDown(cv2.pyrDown(canvas)).clip(max=255), np.uint8)


def crop_face_view(image: np.ndarray, face: DrawnFace) -> np.ndarray:
    """Crop the view of a face, ``[*VIEW_SIZE, 3]``, from a float32 image ``[H, W, 3]``."""
    flags = cv2.INTER_CUBIC | cv2.WARP_INVERSE_MAP
    return np.asarray(cv2.warpAffine(image, face.matrix, VIEW_SIZE[::-1], flags=flags, borderMode=cv2.BORDER_REPLICATE))


def _find_line_end(line: np.ndarray, direction: complex) -> complex:
    """Return the mean of the points of a line that lie within 1.5 px of its far end along the unit vector ``direction``."""
    projections = (line / direction).real
    return complex(line[projections > projections.max() - 1.5].mean())
