"""Align a face for dlib's recognition model, like dlib's ``get_face_chip`` with size 150 and padding 0.25.

*Chip* is dlib's word for the aligned crop. Points are represented as complex numbers, x + iy, so that one
multiplication rotates and scales them.
"""

import cv2
import numpy as np

from faceloom.landmarks.topology import (
    LEFT_EYE_INNER_CORNER,
    LEFT_EYE_OUTER_CORNER,
    NOSE_BASE,
    RIGHT_EYE_INNER_CORNER,
    RIGHT_EYE_OUTER_CORNER,
)

CHIP_SIDE = 150
"""The width and height of a chip in px."""
CHIP_POINTS = [LEFT_EYE_OUTER_CORNER, LEFT_EYE_INNER_CORNER, RIGHT_EYE_OUTER_CORNER, RIGHT_EYE_INNER_CORNER, NOSE_BASE]
"""The MediaPipe landmarks that stand for dlib's five: the outer and inner corner of each eye, and the base of the nose."""

_UNIT_TEMPLATE = np.array(
    [0.859567 + 0.213498j, 0.646060 + 0.228967j, 0.120575 + 0.213727j, 0.334085 + 0.229064j, 0.490112 + 0.627798j]
)
"""The target positions of the five landmarks in a unit square, before the padding is added."""
_TEMPLATE = (_UNIT_TEMPLATE + 0.25 + 0.25j) / 1.5 * CHIP_SIDE
"""The target positions of the five landmarks in the chip, in px."""
_CORNERS = np.array([-1 - 1j, 1 - 1j, -1 + 1j, 1 + 1j]) / 2
"""The corners of a unit square around the origin, with the top left one first."""
_PIXELS = np.arange(CHIP_SIDE) + 1j * np.arange(CHIP_SIDE)[:, None]
"""The coordinates of each pixel of a chip, ``[150, 150]``."""
_MIN_SIDE_PX = 8
"""No chip is made from an image region whose side is this short or shorter."""


def extract_face_chip(image: np.ndarray, points_px: np.ndarray) -> np.ndarray | None:
    """Return the aligned face as uint8 RGB ``[150, 150, 3]``. Pixels outside the image are black.

    Args:
        image: The whole image, uint8 RGB ``[H, W, 3]``.
        points_px: The face's landmarks in px, ``[478, 2]``.

    Returns:
        The chip, or None if the five alignment points coincide or hardly any of the face is inside the image.
    """
    # Fit the rotation and scale from the chip to the image by least squares, and find the chip's centre in the image.
    landmarks = points_px[CHIP_POINTS].astype(np.float64) @ [1, 1j]
    template = _TEMPLATE - _TEMPLATE.mean()
    similarity = np.vdot(template, landmarks) / np.vdot(template, template)
    if not abs(similarity) * CHIP_SIDE > _MIN_SIDE_PX:
        return None

    centre = landmarks.mean() + similarity * (CHIP_SIDE / 2 * (1 + 1j) - _TEMPLATE.mean())
    extent_px = abs(similarity) * CHIP_SIDE - 1  # from the chip's first pixel to its last, in image px
    rotation = similarity / abs(similarity)

    # Crop the region that the chip covers. A large one is shrunk with an image pyramid, which needs a wider margin.
    num_halvings = 0
    margin = 2
    while extent_px / 2 ** (num_halvings + 1) + 1 > CHIP_SIDE:
        num_halvings = num_halvings + 1
        margin = 2 * margin + 2
    corners = centre + rotation * extent_px * _CORNERS
    (x0, x1), (y0, y1) = (
        np.rint([coordinates.min() - margin, coordinates.max() + margin + 1]).clip(0).astype(int)
        for coordinates in (corners.real, corners.imag)
    )
    region = image[y0:y1, x0:x1]
    centre = centre - complex(x0, y0)
    if min(region.shape[:2]) <= _MIN_SIDE_PX << num_halvings:
        return None
    for _ in range(num_halvings):
        # dlib's pyramid drops the border that its filter cannot fill. The centre is moved to where dlib expects it
        # after that.
        region = cv2.pyrDown(region)[1:-1, 1:-1]
        centre = centre / 2 - (1.25 + 0.75j)
        extent_px = extent_px / 2

    # Sample the chip. ``origin`` is its first pixel in the region, and ``step`` leads to the next pixel in a row.
    step = rotation * extent_px / (CHIP_SIDE - 1)
    origin = centre + rotation * extent_px * _CORNERS[0]
    chip_to_region = np.array([[step.real, -step.imag, origin.real], [step.imag, step.real, origin.imag]])
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    chip = np.asarray(cv2.warpAffine(region, chip_to_region, (CHIP_SIDE, CHIP_SIDE), flags=flags), np.uint8)
    positions = origin + step * _PIXELS
    # OpenCV blends the edge of the image with black, whereas dlib blanks every position that is not between four
    # pixels.
    chip[
        (positions.real < 0)
        | (positions.imag < 0)
        | (positions.real >= region.shape[1] - 1)
        | (positions.imag >= region.shape[0] - 1)
    ] = 0
    return chip
