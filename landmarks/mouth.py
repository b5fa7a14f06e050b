"""How far the mouth is open and how much the face moves: the expression measures of the motion filter.

jawOpen alone misses a laugh with parted lips and a still jaw, and the aspect ratio shrinks with yaw and pucker, so the
filter uses all three mouth measures. A frame without a face is NaN, and so are its results.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats

JAW_OPEN = 25  # position of jawOpen among MediaPipe's 52 blendshapes; position 0 is `_neutral`
_CORNERS = (78, 308)  # inner lips
_LIP_MIDDLES = (13, 14)
_LIP_PAIRS = ((82, 87), _LIP_MIDDLES, (312, 317))  # inner lips: upper, lower


def mouth_aspect_ratio(points: Floats, width: int, height: int) -> NDArray[np.float64]:
    """Mean opening of the inner lips divided by the distance between their corners, ``[T]``.

    ``points[T, 478, 3]`` are normalised to a frame of ``width`` × ``height`` px like MediaPipe's (z by the width).
    """
    size = np.array([width, height, width], dtype=np.float64)
    corners, *gaps = (_distance(points.take(pair, axis=1) * size, 0, 1) for pair in (_CORNERS, *_LIP_PAIRS))
    return np.asarray(np.mean(gaps, axis=0) / corners)


def lip_gap_cm(metric: Floats) -> NDArray[np.float64]:
    """Distance between the middles of the inner lips in cm, ``[T]``, independent of head pose and size.

    ``metric[T, 478, 3]`` are the canonical-aligned points of :func:`faceloom.landmarks.geometry.metric_landmarks`.
    """
    return _distance(metric, *_LIP_MIDDLES)


def jaw_open(blendshapes: Floats) -> NDArray[np.float64]:
    """MediaPipe's jawOpen, 0..1, of ``blendshapes[T, 52]``, as ``[T]``."""
    return np.asarray(blendshapes[:, JAW_OPEN], dtype=np.float64)


def expression_activity(blendshapes: Floats) -> float:
    """How lively the face is: the standard deviation of ``blendshapes[T, 52]`` over time, averaged without ``_neutral``.

    Frames without a face are left out; NaN if there are no others.
    """
    found = blendshapes[np.isfinite(blendshapes).all(axis=1), 1:].astype(np.float64)
    return float(found.std(axis=0).mean()) if len(found) else float("nan")


def _distance(points: Floats, a: int, b: int) -> NDArray[np.float64]:
    return np.asarray(np.linalg.norm(points[:, a].astype(np.float64) - points[:, b], axis=-1))
