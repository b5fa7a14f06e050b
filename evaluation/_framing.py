"""Finds the part that two videos of different shapes have in common."""

from dataclasses import astuple, replace

import numpy as np

from faceloom.evaluation.footage import Footage
from faceloom.evaluation.track import FaceTrack

_BAR_LEVELS = 16
"""Highest mean of a black bar, of 255. A model draws the bars too, so they are not exactly black."""
_SAME_PLACE = 0.04
"""How far the sides of two faces may be apart, as a share of the face."""


def crop_to_same_shape(
    result: Footage, result_face: FaceTrack, truth: Footage, truth_face: FaceTrack
) -> tuple[Footage, Footage]:
    """Cut the middle out of one video, so that it has the other's shape.

    This must put the first faces on each other, or remove only black bars. Otherwise, both are returned as they are.
    """
    cuts = (_cut(result, truth), truth), (result, _cut(truth, result))
    for made, true in cuts if result_face.found[0] and truth_face.found[0] else ():
        one = _locate(result_face, result, made)
        other = _locate(truth_face, truth, true)
        if (np.abs(one - other) <= _SAME_PLACE * (other[1] - other[0])).all():
            return made, true
    for side, whole in enumerate((result, truth)):
        frame = next(iter(whole))
        inside = next(iter(cuts[side][side]))
        if frame.sum() - inside.sum() <= _BAR_LEVELS * (frame.size - inside.size):
            return cuts[side]
    return result, truth


def _cut(footage: Footage, like: Footage) -> Footage:
    scale = min(footage.width / like.width, footage.height / like.height)
    width = max(1, round(scale * like.width))
    height = max(1, round(scale * like.height))
    x = (footage.width - width) // 2
    y = (footage.height - height) // 2
    inside = np.s_[y : y + height, x : x + width]
    return replace(footage, width=width, height=height, _read=lambda: (frame[inside] for frame in footage))


def _locate(face: FaceTrack, whole: Footage, middle: Footage) -> np.ndarray:
    """The corners [2, 2] of the first face, from the centre, as shares of the ``middle``."""
    corners = np.reshape(astuple(face.box(0)), (2, 2)) - np.array([whole.width, whole.height]) / 2
    return np.asarray(corners / np.array([middle.width, middle.height]))
