"""Measure the head's rotation in each frame: Euler angles for people to read, and geodesic angles for comparisons.

Poses are the ``[T, 4, 4]`` matrices of :func:`faceloom.landmarks.geometry.metric_landmarks`. They map canonical head
space (cm; x to the image's right, y up, z towards the camera) to camera space. A frame without a face is NaN, both in
the poses and in the results.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.percentiles import percentile

_IDENTITY = np.eye(3)


def head_pose_deg(pose: AnyFloats) -> NDArray[np.float64]:
    """Return the yaw, pitch and roll of each frame of ``pose[T, 4, 4]``, in degrees, as ``[T, 3]``.

    The rotation is split as R = Ry(yaw) · Rx(pitch) · Rz(roll): yaw > 0 turns the nose to the image's right, pitch > 0
    looks down, and roll > 0 is counter-clockwise in the image.

    The height of the camera biases pitch by up to ±10°, so measure movement by the difference from the median.
    MediaPipe underestimates large yaw (google-ai-edge/mediapipe#2809 reports 56° for a profile).

    Raises:
        ValueError: If a rotation block is not orthonormal to 1e-3, as in a scaled matrix.
    """
    R = _extract_rotations(pose)
    yaw = np.arctan2(R[:, 0, 2], R[:, 2, 2])
    pitch = np.arcsin(np.clip(-R[:, 1, 2], -1, 1))
    roll = np.arctan2(R[:, 1, 0], R[:, 1, 1])
    return np.asarray(np.degrees(np.stack([yaw, pitch, roll], axis=1)))


def geodesic_range_deg(pose: AnyFloats) -> float:
    """Return how far the head turns during ``pose[T, 4, 4]``, about any axis, in degrees.

    This is twice the 95th percentile of the angle to the mean rotation. That is the chordal mean: the rotation nearest
    to the mean matrix. The result is NaN if no frame has a face.
    """
    return 2 * percentile(angles_to_mean_deg(pose), 95)


def angles_to_mean_deg(pose: AnyFloats) -> NDArray[np.float64]:
    """Return the angle in degrees between each rotation of ``pose[T, 4, 4]`` and the mean rotation, ``[T]``.

    The angle is NaN in frames without a face.
    """
    R = _extract_rotations(pose)
    has_face = np.isfinite(R).all(axis=(1, 2))
    if not has_face.any():
        return np.full(len(R), np.nan)
    return _measure_angle_deg(R, nearest_rotation(R[has_face].mean(axis=0)))


def angular_speed_deg_s(pose: AnyFloats, fps: float) -> NDArray[np.float64]:
    """Return the head's angular speed between neighbouring frames of ``pose[T, 4, 4]``, in degrees per second, ``[T-1]``."""
    R = _extract_rotations(pose)
    return _measure_angle_deg(R[1:], R[:-1]) * fps


def geodesic_deg(a: AnyFloats, b: AnyFloats) -> NDArray[np.float64]:
    """Return the angle in degrees between the rotations of two pose sequences ``[T, 4, 4]``, frame by frame, ``[T]``."""
    return _measure_angle_deg(_extract_rotations(a), _extract_rotations(b))


def nearest_rotation(matrices: AnyFloats) -> NDArray[np.float64]:
    """Project each of ``matrices[..., 3, 3]`` to the nearest rotation (determinant +1) in the Frobenius norm."""
    U, _, Vt = np.linalg.svd(np.asarray(matrices, dtype=np.float64))
    U[..., :, 2] *= np.sign(np.linalg.det(U @ Vt))[..., None]
    return np.asarray(U @ Vt)


def _measure_angle_deg(a: NDArray[np.float64], b: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the geodesic angle in degrees between the rotation matrices ``a[..., 3, 3]`` and ``b[..., 3, 3]``."""
    # |A - B|_F = 2·sqrt(2)·sin(angle / 2). Unlike acos of the trace, this keeps its precision for the small angles
    # between neighbouring float32 poses: acos would add a floor of 0.3 degrees per second at 12 fps.
    chord = np.linalg.norm(a - b, axis=(-2, -1))
    return np.asarray(np.degrees(2 * np.arcsin(np.minimum(chord / np.sqrt(8), 1))))


def _extract_rotations(pose: AnyFloats) -> NDArray[np.float64]:
    """Return the rotation blocks of ``pose[T, 4, 4]`` as float64 ``[T, 3, 3]``.

    Raises:
        ValueError: If the shape is wrong, or if a block is not orthonormal. NaN blocks are accepted.
    """
    if pose.ndim != 3 or pose.shape[1:] != (4, 4):
        raise ValueError(f"pose must be [T, 4, 4], not {list(pose.shape)}")
    R = np.asarray(pose[:, :3, :3], dtype=np.float64)
    errors = np.abs(R @ R.transpose(0, 2, 1).copy() - _IDENTITY)
    if (errors > 1e-3).any():
        frame_errors = errors.max(axis=(1, 2))

        # Each frame has nine entries in the flattened array.
        frame = int(np.flatnonzero(errors > 1e-3)[0]) // 9
        raise ValueError(
            f"the rotation of frame {frame} is not orthonormal (error {frame_errors[frame]:.3g}); is it scaled?"
        )
    return R
