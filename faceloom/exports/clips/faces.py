"""Crop the face from each frame of a clip, in the way that Wan-Animate's own preprocessing does."""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.record import dequantise
from faceloom.landmarks.topology import BROWS, JAWLINE

SIDE = 512
"""The width and height of a face crop, in pixels."""
_BOX_AREA_RATIO = 1.3
"""The area of the cropped box, divided by that of the tight box around the face."""

Boxes = NDArray[np.float64]
"""An array of boxes, each (x0, y0, x1, y1) in pixels. The alias is also used for arrays of times."""


def face_boxes(landmarks: NDArray[np.uint16], source_wh: tuple[int, int], times_s: Boxes, at_s: Boxes) -> Boxes:
    """Return the boxes in which to crop the face, ``[N, 4]``, as (x0, y0, x1, y1) in source pixels.

    A box is wider and taller than the face, and grows three times as far upwards as downwards. It may reach beyond the
    frame.

    Args:
        landmarks: The quantised landmarks of a sample, as stored, ``[T, 478, 3]``.
        times_s: The time of each frame of landmarks, ``[T]``.
        at_s: The times to which the boxes are interpolated, ``[N]``.
    """
    # Wan-Animate fits its box to 68 points from the eyebrows to the chin. These are the outermost of them on
    # MediaPipe's mesh.
    points = dequantise(landmarks)[:, [*JAWLINE, *BROWS], :2] * source_wh
    top_left = points.min(axis=1)
    bottom_right = points.max(axis=1)
    growth = (np.sqrt(_BOX_AREA_RATIO) - 1) * (bottom_right - top_left)
    return _interpolate_boxes(
        np.concatenate([top_left - growth * [0.5, 0.75], bottom_right + growth * [0.5, 0.25]], axis=1), times_s, at_s
    )


def compute_mesh_boxes(landmarks: NDArray[np.uint16], source_wh: tuple[int, int], times_s: Boxes, at_s: Boxes) -> Boxes:
    """Return the tight boxes around all landmarks, ``[N, 4]``, as (x0, y0, x1, y1) in source pixels.

    Args:
        landmarks: The quantised landmarks of a sample, as stored, ``[T, 478, 3]``.
        times_s: The time of each frame of landmarks, ``[T]``.
        at_s: The times to which the boxes are interpolated, ``[N]``.
    """
    points = dequantise(landmarks)[..., :2] * source_wh
    return _interpolate_boxes(np.concatenate([points.min(axis=1), points.max(axis=1)], axis=1), times_s, at_s)


def _interpolate_boxes(boxes: Boxes, times_s: Boxes, query_times_s: Boxes) -> Boxes:
    """Interpolate ``boxes[T, 4]``, which belong to ``times_s[T]``, linearly to other times."""
    return np.stack([np.interp(query_times_s, times_s, coordinate) for coordinate in boxes.T], axis=1)


def crop_face(frame: NDArray[np.uint8], box: Boxes) -> NDArray[np.uint8]:
    """Crop an RGB frame ``[H, W, 3]`` to the part of ``box`` that lies inside it, and stretch that to ``[512, 512, 3]``."""
    height, width = frame.shape[:2]
    x0, y0, x1, y1 = np.round(box).astype(int)
    x0 = min(max(x0, 0), width - 1)
    y0 = min(max(y0, 0), height - 1)
    face_pixels = frame[y0 : max(y1, y0 + 1), x0 : max(x1, x0 + 1)]
    interpolation = cv2.INTER_AREA if y1 - y0 > SIDE else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(face_pixels, (SIDE, SIDE), interpolation=interpolation))
