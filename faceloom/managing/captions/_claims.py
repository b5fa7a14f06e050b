"""What a measured sentence may claim. Each claim needs a margin, since saying less does no harm."""

from typing import NamedTuple

import numpy as np

from faceloom.landmarks.angles import Floats

_MOVE_DEG = 18.0
"""Talking alone moves a head by nearly as much."""
MIN_SMILE_SCORE = 0.5
_BROAD, _LASTING = 0.78, 0.65
"""A smile reaches the first, and stays above the second for half a second. Vowels widen the mouth, too, but briefly."""
_SHUT = 0.6
"""With the eyes shut, a face that cries has the same blendshapes as one that laughs."""
_CLOSE, _NEAR, _MIDDLE, _FAR = 0.5, 0.3, 0.22, 0.13
"""Heights of the face, as a share of the picture's."""
_SHOULDERS, _CHEST, _BELLY = 0.5, 1.6, 1.9
"""Heights of the face below the chin."""


class HeadMove(NamedTuple):
    """An angle grows (``sign`` 1) or shrinks (-1), and perhaps ``returns``."""

    sign: int
    returns: bool


def classify_framing(face_share: float, below_chin: float | None = None) -> str | None:
    """The framing, if it is clear. The picture goes on for ``below_chin`` heights of the face, if that is known."""
    if face_share >= _NEAR:
        is_close = face_share >= _CLOSE or (below_chin is not None and below_chin < _SHOULDERS)
        return "close-up" if is_close else "medium close-up"
    if below_chin is None:
        return "medium shot" if _FAR <= face_share < _MIDDLE else None
    if below_chin < _CHEST:
        return "medium close-up" if face_share >= _MIDDLE else None
    return "medium shot" if face_share >= _FAR and below_chin >= _BELLY else None


def smooth_by_median(values: Floats, fps: float) -> Floats:
    """The median of each half second of ``values[T]``, so that a twitch or one bad frame says nothing."""
    return np.asarray(np.median(_half_seconds(values, fps), axis=1))


def find_head_move(angle_deg: Floats) -> HeadMove | None:
    """The one clear move of a held angle ``[T]``, if it has one.

    It must lead far away both from the start and from facing the camera: who looks down a little less has not
    raised the head. A head that also swings the other way has no direction.
    """
    moved = angle_deg - angle_deg[0]
    sign = 1 if moved.max() >= -moved.min() else -1
    moved = sign * moved
    if min(moved.max(), (sign * angle_deg).max()) < _MOVE_DEG or moved.min() < -moved.max() / 2:
        return None
    return HeadMove(sign, bool(moved[-1] <= moved.max() / 2))


def is_smile(smile: Floats, blink: Floats, fps: float) -> bool:
    """Whether these blendshapes ``[T]`` show a clear smile at some time."""
    clear = (smooth_by_median(smile, fps) >= _BROAD) & (_half_seconds(smile, fps).min(axis=1) >= _LASTING)
    return bool(clear.any() and np.median(blink[smile >= MIN_SMILE_SCORE]) < _SHUT)


def _half_seconds(values: Floats, fps: float) -> Floats:
    return np.lib.stride_tricks.sliding_window_view(values, min(len(values), max(1, round(fps / 2))))
