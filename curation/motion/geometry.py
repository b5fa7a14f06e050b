"""Derive head angles from landmarks, and name the convention in which they are measured.

The head is measured *as seen*: rotations are relative to the line from the face to the camera, so its position in the
frame does not matter.

Landmarks are ``[T, 478, 3]``, with x and z as fractions of the frame's width and y of its height. Poses are
``[T, 4, 4]``. Both are NaN in frames without a face. A size is a width and a height in px.
"""

import numpy as np

from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.record_types import Size

POSE_TAGS = {"pose_convention": "as_seen"}
"""The entries that mark a pose as measured in this way, in a sample's ``meta.json`` and in cache keys."""


def measure_turns_deg(points: np.ndarray, size: Size, canonical: CanonicalFace) -> np.ndarray:
    """Return the angle between each face's forward direction and its line to the camera, ``[T]``."""
    # The third column of the rotation is the face's forward direction, and the z axis points at the camera.
    cosines = fit_as_seen(points, *size, canonical).pose[:, 2, 2].astype(np.float64)
    return np.asarray(np.degrees(np.arccos(cosines.clip(-1, 1))))


def fit_poses_in_crop(
    points: np.ndarray, size: Size, canonical: CanonicalFace, centre: tuple[float, float], filmed_size: Size
) -> np.ndarray:
    """Return the poses for a camera that is aimed at the centre of a crop.

    Only their translations depend on ``centre`` and ``filmed_size``, because rotations are measured as seen.

    Args:
        centre: The crop's centre in px of the frame.
        filmed_size: The size of the camera's image: the frame without its bars, or one panel of a split screen.
    """
    width, height = size
    w, h = filmed_size
    centred = (points * [width, height, width] - [*centre, 0]) / [w, h, w] + [0.5, 0.5, 0]
    return fit_as_seen(centred, w, h, canonical).pose
