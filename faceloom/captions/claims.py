"""Decide which claims a caption that is generated from measurements may make: the framing, a smile, a head movement.

Each claim needs a clear margin, because a wrong claim does harm and a missing one does not.
"""

from typing import NamedTuple

import numpy as np

from faceloom.array_types import AnyFloats

_MIN_MOVE_DEG = 18.0
"""The smallest rotation that counts as a head movement. Talking alone moves a head by nearly as much."""
MIN_SMILE_SCORE = 0.5
"""A frame counts as smiling if its smile blendshape is at least this high."""
_BROAD_SMILE_SCORE = 0.78
"""The median that the smile blendshape must reach in some half second, for a clear smile."""
_LASTING_SMILE_SCORE = 0.65
"""The minimum of the smile blendshape throughout that half second. Vowels widen the mouth too, but only briefly."""
_EYES_SHUT_SCORE = 0.6
"""No smile is claimed if the median blink blendshape of the smiling frames is this high or higher.

With the eyes shut, crying has the same blendshapes as laughing.
"""
_CLOSE_FACE_FRACTION = 0.5
"""A shot is always a close-up if the face takes at least this fraction of the image's height."""
_NEAR_FACE_FRACTION = 0.3
"""A shot is always a medium close-up or closer if the face takes at least this fraction of the image's height."""
_MIDDLE_FACE_FRACTION = 0.22
"""The minimum height of the face, as a fraction of the image's, for a medium close-up that ends above the chest."""
_FAR_FACE_FRACTION = 0.13
"""The minimum height of the face, as a fraction of the image's, for a medium shot."""
_SHOULDERS_BELOW_CHIN = 0.5
"""The distance from the chin down to the shoulders, in face heights."""
_CHEST_BELOW_CHIN = 1.6
"""The distance from the chin down to the chest, in face heights."""
_BELLY_BELOW_CHIN = 1.9
"""The distance from the chin down to the belly, in face heights."""


class HeadMove(NamedTuple):
    """A clear change of one head angle.

    Attributes:
        sign: 1 if the angle grows, and -1 if it shrinks.
        does_return: Whether the head has come at least halfway back by the end.
    """

    sign: int
    does_return: bool


def classify_framing(face_share: float, below_chin: float | None = None) -> str | None:
    """Return ``close-up``, ``medium close-up`` or ``medium shot``, or None if the framing is not clearly one of them.

    Args:
        face_share: The height of the face, as a fraction of the image's height.
        below_chin: The distance from the chin to the bottom of the image, in face heights, or None if it is unknown.
    """
    if face_share >= _NEAR_FACE_FRACTION:
        is_close = face_share >= _CLOSE_FACE_FRACTION or (below_chin is not None and below_chin < _SHOULDERS_BELOW_CHIN)
        return "close-up" if is_close else "medium close-up"
    if below_chin is None:
        return "medium shot" if _FAR_FACE_FRACTION <= face_share < _MIDDLE_FACE_FRACTION else None
    if below_chin < _CHEST_BELOW_CHIN:
        return "medium close-up" if face_share >= _MIDDLE_FACE_FRACTION else None
    return "medium shot" if face_share >= _FAR_FACE_FRACTION and below_chin >= _BELLY_BELOW_CHIN else None


def smooth_by_median(values: AnyFloats, fps: float) -> AnyFloats:
    """Return the sliding median over half a second, which removes twitches and single bad frames. It is not padded."""
    return np.asarray(np.median(_slide_half_second(values, fps), axis=1))


def find_head_move(angle_deg: AnyFloats) -> HeadMove | None:
    """Return the one clear movement in a smoothed head angle ``[T]``, or None if there is none.

    The head must move far from both its starting angle and the frontal pose, because a person who looks down a little
    less has not raised the head. A head that also swings the other way has no clear direction.
    """
    change_deg = angle_deg - angle_deg[0]
    sign = 1 if change_deg.max() >= -change_deg.min() else -1
    change_deg = sign * change_deg
    if min(change_deg.max(), (sign * angle_deg).max()) < _MIN_MOVE_DEG or change_deg.min() < -change_deg.max() / 2:
        return None
    return HeadMove(sign, bool(change_deg[-1] <= change_deg.max() / 2))


def is_smile(smile: AnyFloats, blink: AnyFloats, fps: float) -> bool:
    """Return whether a face clearly smiles at some time, and mostly has its eyes open while it smiles.

    Args:
        smile: The smile blendshape in each frame, ``[T]``.
        blink: The blink blendshape in each frame, ``[T]``.
    """
    is_clear_smile = (smooth_by_median(smile, fps) >= _BROAD_SMILE_SCORE) & (
        _slide_half_second(smile, fps).min(axis=1) >= _LASTING_SMILE_SCORE
    )
    return bool(is_clear_smile.any() and np.median(blink[smile >= MIN_SMILE_SCORE]) < _EYES_SHUT_SCORE)


def _slide_half_second(values: AnyFloats, fps: float) -> AnyFloats:
    """Return all half-second windows of ``values[T]``, one per row. A shorter sequence gives a single window."""
    return np.lib.stride_tricks.sliding_window_view(values, min(len(values), max(1, round(fps / 2))))
