"""Finds faces as SkyReels-A1's scripts do: five key points, and the face aligned by them for the networks."""

from dataclasses import dataclass

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.character._recognition import SIDE, TEMPLATE
from faceloom.evaluation.footage import Frame
from faceloom.evaluation.scrfd import Scrfd

_GREY = (128, 128, 128)
_PAD = 0.25


@dataclass(frozen=True, eq=False)
class LegacyFace:
    """Five key points ``[5, 2]`` in px, and the aligned face: for ArcFace ``[112, 112, 3]``, for others ``[224, 224, 3]``."""

    points: NDArray[np.float32]
    for_arcface: Frame
    aligned: Frame


def legacy_face(frame: Frame, detector: Scrfd) -> LegacyFace | None:
    """The largest face in ``frame`` (uint8 RGB), or None.

    If none is found, the search is repeated with a grey border, a quarter of the frame's size on each side. In that case,
    ArcFace gets the face cut from the bordered picture, and the other networks get it cut from the frame.
    """
    points = detector.largest(frame)
    if points is not None:
        return LegacyFace(points, norm_crop(frame, points, SIDE), norm_crop(frame, points, 2 * SIDE))
    height, width = frame.shape[:2]
    top = int(height * _PAD)
    left = int(width * _PAD)
    bordered = np.asarray(cv2.copyMakeBorder(frame, top, top, left, left, cv2.BORDER_CONSTANT, value=_GREY), np.uint8)
    points = detector.largest(bordered)
    if points is None:
        return None
    inside = points - np.array([left, top], np.float32)
    return LegacyFace(inside, norm_crop(bordered, points, SIDE), norm_crop(frame, inside, 2 * SIDE))


def norm_crop(frame: Frame, points: NDArray[np.float32], side: int) -> Frame:
    """The face aligned to ArcFace's template, uint8 ``[side, side, 3]``, as InsightFace's ``face_align.norm_crop`` does it.

    The similarity transform is fitted to the five points by least squares, not by least median of squares as in
    :mod:`faceloom.curation.character._recognition`.
    """
    target = TEMPLATE * side / SIDE
    x, y = points.astype(np.float64).T
    one = np.ones(5)
    none = np.zeros(5)
    rows = np.concatenate([np.stack([x, -y, one, none], axis=1), np.stack([y, x, none, one], axis=1)])
    a, b, dx, dy = np.linalg.lstsq(rows, np.concatenate([target[:, 0], target[:, 1]]), rcond=None)[0]
    matrix = np.array([[a, -b, dx], [b, a, dy]])
    return np.asarray(cv2.warpAffine(frame, matrix, (side, side), borderValue=0), np.uint8)
