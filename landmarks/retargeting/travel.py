"""Move a retargeted head across the image as the driving head moves, and hold it still while that face is not seen.

Retargeting itself transfers only expression and rotation, so the head turns in place. This module adds the translation
and the change of size.

``backend.own(record)`` returns a record's landmarks as they were filmed, and ``backend.onto(record, reference)``
retargets them onto the reference's face. Both are normalised to the frame.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.backend import Backend
from faceloom.landmarks.geometry import iter_frame_chunks
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord


def forward_fill_indices(has_face: NDArray[np.bool_]) -> NDArray[np.intp]:
    """Return for each frame the index of the latest frame up to it in which ``has_face[T]`` is true.

    Frames before the first such frame get the index of that frame. Indexing landmarks with the result holds the head
    still wherever the face is missing.
    """
    indices = np.maximum.accumulate(np.where(has_face, np.arange(len(has_face)), -1))
    return np.where(indices < 0, int(has_face.argmax()), indices)


def add_head_translation(
    points_px: NDArray[np.float32],
    record: LandmarkRecord,
    frame_indices: NDArray[np.intp],
    backend: Backend,
    bounds: Box,
) -> None:
    """Move and scale a retargeted head as the driving head does, modifying ``points_px``.

    The translation is what the driving face loses when it is retargeted onto its own first frame. It is measured in
    face sizes, so it scales with the retargeted face.

    Args:
        points_px: The landmarks of a head that turns in place, ``[T, 478, 2]``.
        record: The landmarks of the driving video.
        frame_indices: The frame of ``record`` that drives each frame of ``points_px``, ``[T]``.
        backend: The backend that does the retargeting.
        bounds: The head's centre is not moved closer to the edges of this box than the first frame's RMS radius.
    """
    size = (record.width, record.height)
    first_frame = record.frames(slice(frame_indices[0], frame_indices[0] + 1))

    # Measure three heads: the driving head as filmed (``true_``), the same head turning in place (``fixed_``), and the
    # head to be moved, which is already in px.
    true_centre, true_radius = _measure_centre_and_radius(backend.own(record), frame_indices, size)
    fixed_centre, fixed_radius = _measure_centre_and_radius(backend.onto(record, first_frame), frame_indices, size)
    centre, radius = _measure_centre_and_radius(points_px, np.arange(len(frame_indices)), (1, 1))

    moved_centre = centre + (true_centre - fixed_centre) * radius[0] / fixed_radius[0]
    min_centre = np.array([bounds.x0, bounds.y0]) + radius[0]
    max_centre = np.array([bounds.x1, bounds.y1]) - radius[0]

    # Scale the head about its centre, and move it. The limits widen to include the head's unmoved position, so a head
    # that starts beyond the bounds is not pushed inside.
    points_px -= centre[:, None]
    points_px *= (true_radius / fixed_radius)[:, None]
    points_px += moved_centre.clip(np.minimum(min_centre, centre), np.maximum(max_centre, centre))[:, None]


def _measure_centre_and_radius(
    points: NDArray[np.float32], frame_indices: NDArray[np.intp], size: tuple[int, int]
) -> tuple[np.ndarray, np.ndarray]:
    """Return the centre ``[T, 2]`` and the root mean square radius ``[T, 1]`` of ``points[frame_indices] * size``.

    Points that are NaN are ignored.
    """
    centre = np.empty((len(frame_indices), 2))
    radius = np.empty((len(frame_indices), 1))
    for chunk in iter_frame_chunks(len(frame_indices)):
        points_px = points[frame_indices[chunk]] * size
        centre[chunk] = np.nanmean(points_px, axis=1)
        radius[chunk, 0] = np.sqrt(np.nanvar(points_px, axis=1).sum(axis=1))
    return centre, radius
