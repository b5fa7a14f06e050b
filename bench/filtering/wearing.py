"""Puts the motion of one video on the face in another's frame, by bending that picture: pairs that show one motion twice."""

from collections.abc import Iterator

import cv2
import numpy as np
from scipy.interpolate import LinearNDInterpolator

from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.mediapipe.backend import MediaPipeBackend
from faceloom.landmarks.record import LandmarkRecord

_STEP_PX = 4
"""Where the bend is computed; between these pixels, it is interpolated."""


def worn_by(
    picture: np.ndarray, face: LandmarkRecord, driving: LandmarkRecord, canonical: CanonicalFace
) -> Iterator[np.ndarray]:
    """``picture`` (uint8 RGB ``[H, W, 3]``), whose ``face`` is a record of one frame, with the motion of ``driving``.

    The landmarks of the face are moved to where the motion puts them, and the picture between them is bent with them, as a
    sheet of rubber that is nailed to the frame's edge. Nothing new is drawn, not even teeth.
    """
    height, width = picture.shape[:2]
    size = np.array([width, height], np.float64)
    own = face.points[0, :, :2] * size
    edge = np.array([[x * (width - 1), y * (height - 1)] for x in np.linspace(0, 1, 9) for y in np.linspace(0, 1, 9)])
    edge = edge[(edge % (size - 1) == 0).any(axis=1)]
    columns, rows = np.arange(0, width + _STEP_PX, _STEP_PX), np.arange(0, height + _STEP_PX, _STEP_PX)
    grid = np.stack(np.meshgrid(columns, rows), axis=-1).clip(0, size - 1)
    pixels = np.stack(np.meshgrid(np.arange(width), np.arange(height)), axis=-1).astype(np.float32)
    for points in MediaPipeBackend(canonical).onto(driving, face) * size:
        places = np.concatenate([points.clip(0.5, size - 1.5), edge])
        bend = LinearNDInterpolator(places, np.concatenate([own, edge]))(grid).astype(np.float32)
        source = cv2.remap(bend, pixels[..., 0] / _STEP_PX, pixels[..., 1] / _STEP_PX, cv2.INTER_LINEAR)
        yield cv2.remap(picture, source[..., 0], source[..., 1], cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
