"""Aligns a face for dlib's network, as its ``get_face_chip`` does with a size of 150 px and a padding of 0.25."""

import cv2
import numpy as np

CHIP_SIDE = 150
CHIP_POINTS = [263, 362, 33, 133, 2]
"""MediaPipe's points for dlib's five: the outer and inner corner of each eye, and the base of the nose."""

# Points are complex numbers here, x + iy, so that one factor turns and scales them.
_IN_FACE = np.array(
    [0.859567 + 0.213498j, 0.646060 + 0.228967j, 0.120575 + 0.213727j, 0.334085 + 0.229064j, 0.490112 + 0.627798j]
)
_TEMPLATE = (_IN_FACE + 0.25 + 0.25j) / 1.5 * CHIP_SIDE
_CORNERS = np.array([-1 - 1j, 1 - 1j, -1 + 1j, 1 + 1j]) / 2
_PIXELS = np.arange(CHIP_SIDE) + 1j * np.arange(CHIP_SIDE)[:, None]
_LEAST_PX = 8


def extract_face_chip(picture: np.ndarray, points_px: np.ndarray) -> np.ndarray | None:
    """The face with landmarks ``points_px`` [478, 2] in ``picture`` (uint8 RGB ``[H, W, 3]``): ``[150, 150, 3]``.

    What lies outside the picture is black. None if the five points coincide, or if next to nothing is inside.
    """
    seen = points_px[CHIP_POINTS].astype(np.float64) @ [1, 1j]
    template = _TEMPLATE - _TEMPLATE.mean()
    factor = np.vdot(template, seen) / np.vdot(template, template)
    if not abs(factor) * CHIP_SIDE > _LEAST_PX:
        return None
    centre = seen.mean() + factor * (CHIP_SIDE / 2 * (1 + 1j) - _TEMPLATE.mean())
    reach = abs(factor) * CHIP_SIDE - 1  # from the first pixel to the last
    turn = factor / abs(factor)
    halvings = 0
    margin = 2
    while reach / 2 ** (halvings + 1) + 1 > CHIP_SIDE:
        halvings = halvings + 1
        margin = 2 * margin + 2
    corners = centre + turn * reach * _CORNERS
    (x0, x1), (y0, y1) = (
        np.rint([along.min() - margin, along.max() + margin + 1]).clip(0).astype(int)
        for along in (corners.real, corners.imag)
    )
    part = picture[y0:y1, x0:x1]
    centre = centre - complex(x0, y0)
    if min(part.shape[:2]) <= _LEAST_PX << halvings:
        return None
    for _ in range(halvings):
        # dlib's pyramid drops the border that its filter cannot fill, and this is where it expects a point after that.
        part = cv2.pyrDown(part)[1:-1, 1:-1]
        centre = centre / 2 - (1.25 + 0.75j)
        reach = reach / 2
    step = turn * reach / (CHIP_SIDE - 1)
    first = centre + turn * reach * _CORNERS[0]
    to_part = np.array([[step.real, -step.imag, first.real], [step.imag, step.real, first.imag]])
    flags = cv2.INTER_LINEAR | cv2.WARP_INVERSE_MAP
    chip = np.asarray(cv2.warpAffine(part, to_part, (CHIP_SIDE, CHIP_SIDE), flags=flags), np.uint8)
    at = first + step * _PIXELS
    # OpenCV blends the edge of the picture with black. dlib leaves out what is not between four pixels.
    chip[(at.real < 0) | (at.imag < 0) | (at.real >= part.shape[1] - 1) | (at.imag >= part.shape[0] - 1)] = 0
    return chip
