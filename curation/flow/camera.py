"""Estimate the camera's motion between two frames by tracking corners in the background.

The optical flow cannot be used for this, because on a plain wall RAFT continues the motion of the person in front.
Corners outside the person's head and shoulders are tracked with Lucas-Kanade, and a similarity transform is fitted to
them with RANSAC.
"""

from typing import TYPE_CHECKING

import cv2
import numpy as np

if TYPE_CHECKING:
    import torch

_TRACKING_HEIGHT = 144
"""The height to which frames are resized for tracking. The lengths in the following constants are px at this size."""
_MAX_CORNERS = 80
_MIN_CORNER_DISTANCE_PX = 6
_WINDOW_PX = 11
"""The side of Lucas-Kanade's search window."""
_BORDER_PX = 2
"""Corners that are this close to the edge of either frame are discarded."""
_MIN_TEXTURE = 2e-5
"""The value of ``cv2.cornerMinEigenVal`` that a corner must exceed. Noise on a plain wall stays below it."""
_MIN_INLIERS = 6
"""The minimum number of corners that must agree on the motion."""
_MIN_INLIER_FRACTION = 0.5
"""The minimum fraction of the tracked corners that must agree on the motion."""
_MIN_SPREAD_PX = 20.0
"""The minimum standard deviation of the agreeing corners' positions. Corners that are closer together may be one hand."""
_MIN_TOLERANCE_PX = 0.25
"""A corner agrees with a motion if it deviates by at most this much, however small the motion is."""
_RELATIVE_TOLERANCE = 0.15
"""The allowed deviation as a fraction of the median motion, because near and far objects move differently."""
_STILL_PX = 0.06
"""The camera counts as static if the corners' median motion is below this."""
_HEAD_HALF_WIDTH = 0.85
"""How far the head is masked to each side of the face's centre, in face widths."""
_SHOULDERS_HALF_WIDTH = 1.7
"""How far the shoulders are masked to each side of the face's centre, in face widths."""
_HAIR_HEIGHT = 0.45
"""How far the hair is masked above the landmarks, in face heights."""


def estimate_camera_motion(before: np.ndarray, after: np.ndarray, face: np.ndarray | None) -> np.ndarray | None:
    """Estimate the camera's shift, roll and zoom between two frames.

    Args:
        before: The earlier grey frame, uint8 ``[H, W]``.
        after: The later grey frame.
        face: The landmarks in the earlier frame, ``[N, 2]``, as fractions of its width and height. If None, the person
            is assumed to be in the middle.

    Returns:
        The matrix ``[2, 3]`` that maps (x, y, 1) to its displacement in px. None if the camera is static, or if the
        background does not show its motion reliably.
    """
    height, width = before.shape
    size = max(1, round(width * _TRACKING_HEIGHT / height)), _TRACKING_HEIGHT
    before, after = (cv2.resize(grey, size, interpolation=cv2.INTER_AREA) for grey in (before, after))

    # Find corners in the textured background. The relative quality level of 1e-4 is low, so ``_MIN_TEXTURE`` does most
    # of the filtering. The 3 is the side of the neighbourhood in px.
    is_usable = _mask_background(face, *size) & (cv2.cornerMinEigenVal(before, 3) > _MIN_TEXTURE)
    corners = cv2.goodFeaturesToTrack(
        before, _MAX_CORNERS, 1e-4, _MIN_CORNER_DISTANCE_PX, mask=is_usable.view(np.uint8)
    )
    if corners is None:
        return None
    moved_corners, status, _ = cv2.calcOpticalFlowPyrLK(
        before, after, corners, corners.copy(), winSize=(_WINDOW_PX,) * 2
    )
    is_inside = (np.minimum(corners, moved_corners) >= _BORDER_PX) & (
        np.maximum(corners, moved_corners) < np.subtract(size, _BORDER_PX)
    )
    is_tracked = (status == 1) & is_inside.all(axis=2)
    motion = _fit_motion(corners[is_tracked], moved_corners[is_tracked])
    if motion is None:
        return None

    # Scale the translation back to the frame's size.
    motion[:, 2] *= height / _TRACKING_HEIGHT
    return motion


def make_camera_flow(motion: np.ndarray, height: int, width: int, device: "torch.device") -> "torch.Tensor":
    """Return the optical flow in px, float32 ``[height, width, 2]``, that a camera's ``motion`` causes."""
    import torch

    rows = torch.arange(height, dtype=torch.float32, device=device)[:, None]
    columns = torch.arange(width, dtype=torch.float32, device=device)
    return torch.stack([per_x * columns + (per_y * rows + shift) for per_x, per_y, shift in motion.tolist()], dim=-1)


def undo_camera_motion(before: np.ndarray, after: np.ndarray, camera_flow: np.ndarray) -> np.ndarray:
    """Warp the frame ``after`` back by the camera's flow. Pixels that have left the frame are taken from ``before``."""
    rows, columns = np.indices((len(before), before.shape[1]), np.float32)
    map_x = columns + camera_flow[..., 0]
    map_y = rows + camera_flow[..., 1]
    return np.asarray(cv2.remap(after, map_x, map_y, cv2.INTER_CUBIC, before.copy(), cv2.BORDER_TRANSPARENT))


def zero_border_flow(flow: "torch.Tensor", motion: np.ndarray) -> "torch.Tensor":
    """Return a copy of ``flow`` that is 0 in the border that the camera's ``motion`` moves into or out of the frame, where
    flow is a guess.
    """
    # The border is twice the camera's largest displacement along an axis, but at most a sixteenth of the shorter side.
    height, width = flow.shape[:2]
    corners = np.array([(x, y, 1) for x in (0, width - 1) for y in (0, height - 1)])
    border_px = min(round(2 * float(np.abs(corners @ motion.T).max())), min(height, width) // 16)
    inner = np.s_[border_px : height - border_px, border_px : width - border_px]
    cleared = flow.new_zeros(flow.shape)
    cleared[inner] = flow[inner]
    return cleared


def _fit_motion(corners: np.ndarray, moved_corners: np.ndarray) -> np.ndarray | None:
    """Fit a similarity transform to tracked corners, and return the matrix ``[2, 3]`` that maps (x, y, 1) to its
    displacement.

    Returns None if the corners hardly move, if too few of them agree, or if the agreeing ones are too close together.
    """
    if len(corners) < _MIN_INLIERS:
        return None
    step_px = float(np.median(np.linalg.norm(moved_corners - corners, axis=1)))
    if step_px < _STILL_PX:
        return None
    tolerance_px = max(_MIN_TOLERANCE_PX, _RELATIVE_TOLERANCE * step_px)
    similarity, inlier_mask = cv2.estimateAffinePartial2D(corners, moved_corners, ransacReprojThreshold=tolerance_px)
    inliers = corners[inlier_mask.ravel() == 1]
    if len(inliers) < max(_MIN_INLIERS, _MIN_INLIER_FRACTION * len(corners)):
        return None
    return similarity - np.eye(2, 3) if np.linalg.norm(inliers.std(axis=0)) >= _MIN_SPREAD_PX else None


def _mask_background(face: np.ndarray | None, width: int, height: int) -> np.ndarray:
    """Return a bool mask ``[height, width]`` of the pixels beside and above the person's head and shoulders.

    Args:
        face: The landmarks ``[N, 2]`` as fractions of the frame's width and height, or None for a face in the middle.
    """
    points = (np.array([[0.35, 0.2], [0.65, 0.65]]) if face is None else face) * (width, height)
    left, top = points.min(axis=0)
    right, chin = points.max(axis=0)
    rows = np.arange(height)[:, None]

    # The masked width grows from that of the head to that of the shoulders, between a quarter of a face height above
    # the chin and an eighth below it.
    half_width = (right - left) * np.interp(
        rows, [chin - (chin - top) / 4, chin + (chin - top) / 8], [_HEAD_HALF_WIDTH, _SHOULDERS_HALF_WIDTH]
    )
    return np.asarray(
        (np.abs(np.arange(width) - (left + right) / 2) > half_width) | (rows < top - _HAIR_HEIGHT * (chin - top))
    )
