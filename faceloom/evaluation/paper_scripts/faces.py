"""Detect and align faces exactly as SkyReels-A1's evaluation scripts do, for the *legacy* metrics that reproduce them."""

from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.character.recognition import SIDE, TEMPLATE
from faceloom.evaluation.footage import Frame
from faceloom.evaluation.networks.scrfd import Scrfd

_BORDER_COLOUR = (128, 128, 128)
_BORDER_FRACTION = 0.25
"""The width of the border that is added on each side for a second detection, as a fraction of the frame's size."""


@dataclass(frozen=True, eq=False)
class LegacyFace:
    """A detected face.

    Attributes:
        points: Its five key points in px of the frame, ``[5, 2]``.
        for_arcface: The aligned face for ArcFace, uint8 RGB ``[112, 112, 3]``.
        aligned: The aligned face for the other models, uint8 RGB ``[224, 224, 3]``.
    """

    points: NDArray[np.float32]
    for_arcface: Frame
    aligned: Frame


def legacy_face(frame: Frame, detector: Scrfd) -> LegacyFace | None:
    """Return the largest face in a frame (uint8 RGB), or None if there is none.

    If no face is found, the detection is repeated with a grey border of a quarter of the frame's size on each side. In
    that case, ArcFace's crop is cut from the bordered image, and that of the other models from the original frame.
    """
    points = detector.largest(frame)
    if points is not None:
        return LegacyFace(points, norm_crop(frame, points, SIDE), norm_crop(frame, points, 2 * SIDE))

    height, width = frame.shape[:2]
    border_height = int(height * _BORDER_FRACTION)
    border_width = int(width * _BORDER_FRACTION)
    bordered = np.asarray(
        cv2.copyMakeBorder(
            frame, border_height, border_height, border_width, border_width, cv2.BORDER_CONSTANT, value=_BORDER_COLOUR
        ),
        np.uint8,
    )
    points = detector.largest(bordered)
    if points is None:
        return None
    frame_points = points - np.array([border_width, border_height], np.float32)
    return LegacyFace(frame_points, norm_crop(bordered, points, SIDE), norm_crop(frame, frame_points, 2 * SIDE))


def norm_crop(frame: Frame, points: NDArray[np.float32], side: int) -> Frame:
    """Align a face to ArcFace's template as InsightFace's ``face_align.norm_crop`` does, and return uint8
    ``[side, side, 3]``.

    The similarity transform is fitted to the five key points by least squares, not by least median of squares as in
    :mod:`faceloom.curation.character.recognition`.
    """
    target_points = TEMPLATE * side / SIDE
    x, y = points.astype(np.float64).T
    ones = np.ones(5)
    zeros = np.zeros(5)
    design_matrix = np.concatenate([np.stack([x, -y, ones, zeros], axis=1), np.stack([y, x, zeros, ones], axis=1)])
    a, b, dx, dy = np.linalg.lstsq(
        design_matrix, np.concatenate([target_points[:, 0], target_points[:, 1]]), rcond=None
    )[0]
    matrix = np.array([[a, -b, dx], [b, a, dy]])
    return np.asarray(cv2.warpAffine(frame, matrix, (side, side), borderValue=0), np.uint8)
