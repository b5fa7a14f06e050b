"""Compute the pose and the shape of a head as the camera sees them, wherever the head is in the frame.

MediaPipe's model sees only a square around the face, so its landmarks carry no perspective of the frame: a face that
is moved across the frame gets the same landmarks, only shifted. :func:`faceloom.landmarks.geometry.metric_landmarks`
unprojects them through a nominal camera all the same, which shears and turns a head by its position. Here, they are
fitted as an orthographic view instead. A rotation of zero then means that the face points at the camera.
"""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.geometry import CanonicalFace, MetricFace, fit, iter_frame_chunks, metric_landmarks


def fit_as_seen(
    points: AnyFloats,
    width: int,
    height: int,
    canonical: CanonicalFace,
    *,
    only: Sequence[int] | NDArray[np.integer] = (),
) -> MetricFace:
    """Fit the head pose in each frame, and convert some landmarks to cm in canonical head space.

    Rotations and shapes depend on neither the position nor the size of the face. Only the translation, which places the
    head before the nominal camera, is that of :func:`faceloom.landmarks.geometry.metric_landmarks`. So the poses do not
    suit :func:`faceloom.landmarks.geometry.reproject`, which would add the perspective that the landmarks lack.

    If a frame has a NaN, its results are NaN.

    Args:
        points: MediaPipe's landmarks, ``[T, 478, 3]``. x and z are normalised by the frame's width, and y by its
            height. y points down, and z away from the camera.
        width: The frame's width in px.
        height: The frame's height in px.
        canonical: The face to align with.
        only: The indices of the landmarks to return. By default, only the poses are computed.
    """
    num_basis_points = len(canonical.basis)
    fitted_indices = np.concatenate([canonical.basis, np.asarray(only, np.int64)])
    pose = metric_landmarks(points, width, height, canonical, only=()).pose
    metric = np.full((len(points), len(only), 3), np.nan, np.float32)

    # Work in chunks, because the fit uses float64 and needs many times the memory of its result.
    for chunk in iter_frame_chunks(len(points)):
        frames = chunk.start + np.flatnonzero(np.isfinite(pose[chunk]).all(axis=(1, 2)))

        # Convert to px along the axes of camera space: y points up, and z towards the camera.
        points_px = points[frames[:, None], fitted_indices] * np.array([width, -height, -width], np.float64)
        px_per_cm, rotation, origin_px = fit(canonical, points_px[:, :num_basis_points])

        # Multiplying row vectors by the rotation from the right applies its inverse.
        metric[frames] = (points_px[:, num_basis_points:] - origin_px[:, None]) @ rotation / px_per_cm[:, None, None]
        pose[frames, :3, :3] = rotation
    return MetricFace(pose, metric)
