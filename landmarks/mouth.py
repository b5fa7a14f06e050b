"""Measure how far the mouth is open and how much the face moves, for the filter that rejects windows with little motion.

The blendshape jawOpen alone misses a laugh with parted lips and a still jaw, and the mouth's aspect ratio shrinks with
yaw and pucker. The filter therefore uses all three mouth measurements. A frame without a face is NaN, and so are its
results.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.topology import INNER_LIP_MIDDLES, INNER_LIP_PAIRS, INNER_MOUTH_CORNERS, JAW_OPEN_BLENDSHAPE

_LIP_PAIRS = INNER_LIP_PAIRS[3:6]
"""The three middle (upper, lower) pairs of landmarks on the inner lips."""


def mouth_aspect_ratio(points: AnyFloats, width: int, height: int) -> NDArray[np.float64]:
    """Return the mean opening of the inner lips divided by the distance between their corners, ``[T]``.

    ``points[T, 478, 3]`` are normalised to a frame of ``width`` × ``height`` px like MediaPipe's, with z divided by the
    width.
    """
    size = np.array([width, height, width], dtype=np.float64)
    mouth_width, *gaps = (
        distance(points.take(pair, axis=1) * size, 0, 1) for pair in (INNER_MOUTH_CORNERS, *_LIP_PAIRS)
    )
    return np.asarray(np.mean(gaps, axis=0) / mouth_width)


def lip_gap_cm(metric: AnyFloats) -> NDArray[np.float64]:
    """Return the distance between the middles of the inner lips in cm, ``[T]``. It is independent of head pose and size.

    ``metric[T, 478, 3]`` are the aligned points of :func:`faceloom.landmarks.geometry.metric_landmarks`.
    """
    return distance(metric, *INNER_LIP_MIDDLES)


def jaw_open(blendshapes: AnyFloats) -> NDArray[np.float64]:
    """Return MediaPipe's jawOpen coefficient, from 0 to 1, for each frame of ``blendshapes[T, 52]``."""
    return np.asarray(blendshapes[:, JAW_OPEN_BLENDSHAPE], dtype=np.float64)


def expression_activity(blendshapes: AnyFloats) -> float:
    """Return the standard deviation of ``blendshapes[T, 52]`` over time, averaged over all but ``_neutral``.

    This says how lively a face is. Frames without a face are ignored. The result is NaN if no frame has one.
    """
    valid_blendshapes = blendshapes[np.isfinite(blendshapes).all(axis=1), 1:].astype(np.float64)
    return float(valid_blendshapes.std(axis=0).mean()) if len(valid_blendshapes) else float("nan")


def distance(points: AnyFloats, a: int, b: int) -> NDArray[np.float64]:
    """Return the distance between the points with the indices ``a`` and ``b`` in each frame of ``points[T, N, 3]``."""
    return np.asarray(np.linalg.norm(points[:, a].astype(np.float64) - points[:, b], axis=-1))
