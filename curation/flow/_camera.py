"""Finds the camera's motion between two frames, from corners in the background.

The flow itself cannot tell it: on a plain wall, RAFT continues the motion of the person in front.
"""

import cv2
import numpy as np

_LINES = 144
"""Corners are followed in frames of this height. The lengths below are px of those."""
_CORNERS = 80
_APART_PX = 6
_WINDOW_PX = 11
_RIM_PX = 2
_LEAST_TEXTURE = 2e-5  # of cornerMinEigenVal; noise on a plain wall stays below it
_LEAST_CORNERS, _LEAST_SHARE = 6, 0.5  # that agree
_LEAST_SPREAD_PX = 20.0  # corners that are closer together may be one hand
_AGREE_PX, _AGREE_SHARE = 0.25, 0.15  # the share is of the motion, because near and far things move differently
_STILL_PX = 0.06
_HEAD, _SHOULDERS = 0.85, 1.7  # from the middle of the face to each side, in its widths
_HAIR = 0.45  # above the landmarks, in the face's heights


def estimate_camera_flow(before: np.ndarray, after: np.ndarray, face: np.ndarray | None) -> np.ndarray | None:
    """Find the flow that the camera's shift, roll and zoom cause: float32 ``[H, W, 2]``, in px.

    ``before`` and ``after`` are uint8 ``[H, W]``. ``face`` ``[N, 2]`` are landmarks in ``before``, as shares of its sides;
    without them, the person is taken to be in the middle. Returns None if the camera stands still, or if the background
    does not show its motion reliably.
    """
    height, width = before.shape
    size = max(1, round(width * _LINES / height)), _LINES
    before, after = (cv2.resize(grey, size, interpolation=cv2.INTER_AREA) for grey in (before, after))
    usable = _mask_background(face, *size) & (cv2.cornerMinEigenVal(before, 3) > _LEAST_TEXTURE)
    corners = cv2.goodFeaturesToTrack(before, _CORNERS, 1e-4, _APART_PX, mask=usable.view(np.uint8))
    if corners is None:
        return None
    moved, found, _ = cv2.calcOpticalFlowPyrLK(before, after, corners, corners.copy(), winSize=(_WINDOW_PX,) * 2)
    inside = (np.minimum(corners, moved) >= _RIM_PX) & (np.maximum(corners, moved) < np.subtract(size, _RIM_PX))
    followed = (found == 1) & inside.all(axis=2)
    motion = _fit_motion(corners[followed], moved[followed])
    if motion is None:
        return None
    motion[:, 2] *= height / _LINES
    rows, columns = np.indices((height, width), np.float32)
    return np.asarray(cv2.transform(cv2.merge([columns, rows]), motion))


def undo_camera_motion(before: np.ndarray, after: np.ndarray, camera: np.ndarray) -> np.ndarray:
    """Move ``after`` back by the flow ``camera``. What has left the picture is taken from ``before``."""
    rows, columns = np.indices((len(before), before.shape[1]), np.float32)
    places = columns + camera[..., 0], rows + camera[..., 1]
    return np.asarray(cv2.remap(after, *places, cv2.INTER_CUBIC, before.copy(), cv2.BORDER_TRANSPARENT))


def zero_border_flow(flow: np.ndarray, camera: np.ndarray) -> np.ndarray:
    """Zero ``flow`` in the rim that ``camera`` moves into or out of the picture, where it is a guess."""
    rim = min(round(2 * float(np.abs(camera).max())), min(flow.shape[:2]) // 16)
    inner = np.s_[rim : len(flow) - rim, rim : flow.shape[1] - rim]
    cleared = np.zeros(flow.shape, np.float32)
    cleared[inner] = flow[inner]
    return cleared


def _fit_motion(corners: np.ndarray, moved: np.ndarray) -> np.ndarray | None:
    """Fit the matrix ``[2, 3]`` that gives the step at (x, y, 1), if enough of the ``corners`` ``[N, 2]`` agree on one."""
    if len(corners) < _LEAST_CORNERS:
        return None
    step_px = float(np.median(np.linalg.norm(moved - corners, axis=1)))
    if step_px < _STILL_PX:
        return None
    limit_px = max(_AGREE_PX, _AGREE_SHARE * step_px)
    similarity, agrees = cv2.estimateAffinePartial2D(corners, moved, ransacReprojThreshold=limit_px)
    agreeing = corners[agrees.ravel() == 1]
    if len(agreeing) < max(_LEAST_CORNERS, _LEAST_SHARE * len(corners)):
        return None
    return similarity - np.eye(2, 3) if np.linalg.norm(agreeing.std(axis=0)) >= _LEAST_SPREAD_PX else None


def _mask_background(face: np.ndarray | None, width: int, height: int) -> np.ndarray:
    """Mark what is beside the head and the shoulders: bool ``[height, width]``."""
    points = (np.array([[0.35, 0.2], [0.65, 0.65]]) if face is None else face) * (width, height)
    (left, top), (right, chin) = points.min(axis=0), points.max(axis=0)
    rows = np.arange(height)[:, None]
    reach = (right - left) * np.interp(rows, [chin - (chin - top) / 4, chin + (chin - top) / 8], [_HEAD, _SHOULDERS])
    return np.asarray((np.abs(np.arange(width) - (left + right) / 2) > reach) | (rows < top - _HAIR * (chin - top)))
