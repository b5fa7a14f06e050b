"""Moves a retargeted head through the picture as the driving head moves, and holds it where that is not seen."""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.backend import Backend
from faceloom.landmarks.geometry import pieces
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord


def forward_fill_indices(seen: NDArray[np.bool_]) -> NDArray[np.intp]:
    """For each frame, the last one up to it that is ``seen`` [T], or else the first one after it."""
    numbers = np.maximum.accumulate(np.where(seen, np.arange(len(seen)), -1))
    return np.where(numbers < 0, int(seen.argmax()), numbers)


def add_head_translation(
    points_px: NDArray[np.float32], record: LandmarkRecord, shown: NDArray[np.intp], backend: Backend, picture: Box
) -> None:
    """Move and scale the heads ``points_px`` [T, 478, 2], which turn in place, as frames ``shown`` [T] of ``record`` do.

    The travel is what the driving face loses when it is put on its own first frame. It is measured in sizes of the face, and
    stops at the edges of the ``picture``.
    """
    size = (record.width, record.height)
    first = record.frames(slice(shown[0], shown[0] + 1))
    true_centre, true_radius = _locate(backend.own(record), shown, size)
    held_centre, held_radius = _locate(backend.onto(record, first), shown, size)
    centre, radius = _locate(points_px, np.arange(len(shown)), (1, 1))
    moved = centre + (true_centre - held_centre) * radius[0] / held_radius[0]
    low = np.array([picture.x0, picture.y0]) + radius[0]
    high = np.array([picture.x1, picture.y1]) - radius[0]
    points_px -= centre[:, None]
    points_px *= (true_radius / held_radius)[:, None]
    points_px += moved.clip(np.minimum(low, centre), np.maximum(high, centre))[:, None]


def _locate(
    points: NDArray[np.float32], shown: NDArray[np.intp], size: tuple[int, int]
) -> tuple[np.ndarray, np.ndarray]:
    """Centre [T, 2] and root mean square radius [T, 1] of the known ``points[shown] * size``."""
    centre = np.empty((len(shown), 2))
    radius = np.empty((len(shown), 1))
    for piece in pieces(len(shown)):
        px = points[shown[piece]] * size
        centre[piece], radius[piece, 0] = np.nanmean(px, axis=1), np.sqrt(np.nanvar(px, axis=1).sum(axis=1))
    return centre, radius
