"""Measure how far the eyes are open, and select the frames of a video in which they are open enough for a portrait.

An eye's *opening* is the gap between its lids divided by its width.
"""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.topology import EYES

SHUT_EYE_THRESHOLD = 0.15
"""An eye with a smaller opening counts as shut."""
_WIDE_OPENING = 0.3
"""The cap on a video's widest opening, with which its frames are compared. If the median opening is larger, that is the
cap. Without a cap, a moment of surprise would be the only choice.
"""
_MIN_FRACTION_OF_WIDEST = 0.85
"""The fraction of the video's widest opening that a frame must reach. It is relative so that narrow eyes are compared
with themselves.
"""


def measure_eye_opening(points: AnyFloats, size: Sequence[int]) -> NDArray[np.float64]:
    """Return the gap between the lids divided by the eye's width, for each frame, ``[T]``.

    The narrower eye counts, so a wink is not open. Distances are measured in 3D, which compensates for a turned head.

    Args:
        points: The landmarks, ``[T, 478, 3]``, normalised to the frame.
        size: The frame's width and height in px.
    """
    # Gather ``[T, 2 eyes, 2 pairs, 2 ends, 3]`` in px. The pairs are the middles of the lids, and the eye's corners.
    # Depth is normalised by the frame's width.
    endpoints = points[:, np.array([(eye.lids[0], eye.corners) for eye in EYES])] * np.array(
        [*size, size[0]], np.float64
    )
    gap, width = np.linalg.norm(endpoints[..., 0, :] - endpoints[..., 1, :], axis=-1).T
    return np.asarray((gap / np.maximum(width, 1e-6)).min(axis=0))


def select_open_eye_frames(is_candidate: NDArray[np.bool_], opening: AnyFloats) -> NDArray[np.bool_]:
    """Return a mask ``[T]`` of the candidate frames whose eyes are nearly as wide open as in the best candidates.

    At least one frame is selected, even if the eyes are shut in all of them.

    Args:
        is_candidate: A mask ``[T]`` of the frames to choose from. It must contain at least one.
        opening: The result of :func:`measure_eye_opening`, ``[T]``.
    """
    # Take the candidates' largest opening, but cap it at ``_WIDE_OPENING``, or at their median if that is higher.
    widest = np.clip(_WIDE_OPENING, np.median(opening[is_candidate]), opening[is_candidate].max())

    # Also exclude shut eyes, unless even the widest are shut.
    return np.asarray(
        is_candidate
        & (opening >= max(_MIN_FRACTION_OF_WIDEST * widest, SHUT_EYE_THRESHOLD if widest >= SHUT_EYE_THRESHOLD else 0))
    )
