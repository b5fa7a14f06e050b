"""Detect hands and microphones in front of a face by changes in the skin colours.

The face landmark model does not notice such occlusions, because it guesses the landmarks behind them. So this module
reads the colours at landmarks on the skin, and compares them with their median over a window. The forehead serves as a
reference for changes of lighting.
"""

import cv2
import numpy as np

from faceloom.curation.measure.occlusion_config import OcclusionConfig
from faceloom.landmarks.angles import angles_to_mean_deg
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.landmarks.landmarker import Face
from faceloom.landmarks.percentiles import percentile

_FACE_SIDE_PX = 112
"""The longer side to which the face's box is scaled before colours are read, so that pores and grain do not count."""
_BOX_MARGIN = 0.1
"""The margin around the face's box, as a fraction of its size."""
_BLUR_SIGMA_PX = 2.0
"""The standard deviation of the Gaussian blur that is applied to the scaled face."""


def skin_points(canonical: CanonicalFace) -> tuple[np.ndarray, np.ndarray]:
    """Return the indices of the mesh points on nose, cheeks and chin, and the indices of those on the forehead.

    Eyes and lips are left out because they move. So is the rim of the face, where a turn of the head reveals the
    background.
    """
    # The canonical face is MediaPipe's average face mesh, in cm: x points right, y up and z towards the camera.
    x, y, z = canonical.vertices[:MESH_POINTS].T
    is_front = (np.abs(x) < 5.0) & (y > -7.0) & (y < 1.0) & (z > 1.0)
    is_lips = (np.abs(x) < 2.6) & (y > -4.6) & (y < -2.6) & (z > 4.0)
    is_forehead = (np.abs(x) < 4.5) & (y > 1.8) & (y < 6.0)
    return np.flatnonzero(is_front & ~is_lips), np.flatnonzero(is_forehead)


def skin_colours(frame: np.ndarray, face: Face, points: np.ndarray) -> np.ndarray:
    """Return the blurred colours at some of a face's landmarks, as float32 ``[P, 3]``.

    Args:
        frame: uint8 RGB ``[H, W, 3]``.
        points: The indices of the landmarks, ``[P]``.
    """
    height, width = frame.shape[:2]
    scale = _FACE_SIDE_PX / max(face.box.width, face.box.height)
    corner = np.array([face.box.x0 - _BOX_MARGIN * face.box.width, face.box.y0 - _BOX_MARGIN * face.box.height])
    side = round(_FACE_SIDE_PX * (1 + 2 * _BOX_MARGIN))
    transform = np.column_stack([scale * np.eye(2), -scale * corner])
    patch = cv2.warpAffine(frame, transform, (side, side), flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    patch = cv2.GaussianBlur(patch, (0, 0), _BLUR_SIGMA_PX)
    patch_points = np.clip(
        ((face.points[points, :2] * [width, height] - corner) * scale).round().astype(int), 0, side - 1
    )
    return np.asarray(patch[patch_points[:, 1], patch_points[:, 0]], np.float32)


def occluded(
    skin: np.ndarray, forehead: np.ndarray, config: OcclusionConfig, pose: np.ndarray | None = None
) -> np.ndarray:
    """Return whether something is in front of the face in each frame, as bool ``[T]``.

    The median colours over the frames are assumed to be those of the uncovered face. So if the face is covered most of
    the time, the uncovered frames are reported instead.

    Args:
        skin: The colours on nose, cheeks and chin, ``[T, P, 3]``; NaN without a face.
        forehead: The colours on the forehead, ``[T, Q, 3]``; NaN without a face.
        pose: The head pose, ``[T, 4, 4]``. Without it, the head is assumed to be still.
    """
    skin = skin.astype(np.float32)
    forehead = forehead.astype(np.float32)
    has_face = np.isfinite(skin).all(axis=(1, 2))
    is_occluded = np.zeros(len(skin), bool)
    if has_face.any():
        skin_change, forehead_change = (
            colours - np.median(colours, axis=0) for colours in (skin[has_face], forehead[has_face])
        )
        # Subtract the change of the forehead, which follows the lighting and is seldom covered. If the median change of
        # the skin were subtracted instead, a hand would be mistaken for a change of lighting.
        is_changed = np.abs(skin_change - np.median(forehead_change, axis=1, keepdims=True)) > config.max_point_change
        is_occluded[has_face] = (is_changed[..., 0] | is_changed[..., 1] | is_changed[..., 2]).mean(
            axis=1
        ) > config.max_point_share
        if pose is not None and is_occluded.any() and (is_clear := has_face & ~is_occluded).any():
            # This is the angle between the head's rotation in each frame and its mean rotation.
            angles_deg = angles_to_mean_deg(pose)
            # Turning the head also changes the colours. Excuse the turned frames only if the head turns in the clear
            # frames too. Otherwise it merely seems to turn behind whatever covers it.
            if percentile(angles_deg[is_clear], 90) > config.max_turn_deg:
                is_occluded &= angles_deg <= config.max_turn_deg
    return is_occluded
