"""Estimates how the driving face looks with the portrait's expression. Retargeting transfers the difference from it.

Faces are metric, as in :mod:`faceloom.landmarks.retarget`. Blendshapes are MediaPipe's.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.angles import Floats
from faceloom.landmarks.geometry import pieces
from faceloom.landmarks.mouth import lip_gap_cm
from faceloom.landmarks.topology import EYES, MOUTH_CORNERS

_OF_EYES = [*range(1, 6), 9, 10, *range(19, 23)]  # brows and lids, without the gaze
_OF_MOUTH = [*range(23, 44), *range(46, 50)]
_SMILE = [44, 45]
_SOFTNESS = 0.15  # of the mean distance beyond the nearest frame's
_SMILE_WEIGHT = 7.0  # the mouth's other blendshapes depend more on the person
_GAP_WEIGHT = 1.2  # per cm
_EYE_AND_BROW = 1.3, (2.8, 2.0)  # an ellipse in cm: its height above the corners, and its radii
_MOUTH_AND_CHIN = -1.5, (4.2, 3.2)
_RESTING_SMILE = 0.25  # few neutral faces of the London Set measure more
_PLAIN_SMILE = 0.4  # the least that a smiling face is taken to show
_PARTED_CM = 0.3
_OTHER_FACE_CM = 0.05, 0.12  # mean distance of the points: less for one face read twice, mostly more for two faces


def match_expression(
    driving: Floats, blendshapes: Floats, wanted: Floats, reference: Floats | None
) -> NDArray[np.float64]:
    """See :func:`faceloom.landmarks.retarget.matching_face`."""
    usable = np.flatnonzero(np.isfinite(driving).all(axis=(1, 2)) & np.isfinite(blendshapes).all(axis=1))
    if not len(usable):
        raise ValueError("no frame of the driving record has a face")
    apart = blendshapes[usable].astype(np.float64) - wanted
    distance = np.linalg.norm(apart[:, 1:], axis=1)
    face = _average(driving, usable, np.maximum(distance, 1e-6) ** -4.0)
    if not distance.all():
        return face
    smiles = blendshapes[usable][:, _SMILE].mean(axis=1).clip(0)
    smile = float(wanted[_SMILE].mean().clip(0))
    excess = smiles.min() - smile
    gaps = np.zeros(len(usable))
    if reference is not None:
        gap_cm = lip_gap_cm(reference[None])[0]
        gaps = lip_gap_cm(driving)[usable] - gap_cm
        # Faint values differ by person, so another face either rests or smiles.
        is_smiling = smile > (_RESTING_SMILE if gap_cm < _PARTED_CM else _RESTING_SMILE / 2)
        plain = max(smile, _PLAIN_SMILE) if is_smiling else 0
        smile += measure_face_difference(face, reference) * (plain - smile)
    mouths = np.column_stack([apart[:, _OF_MOUTH], _SMILE_WEIGHT * (smiles**0.5 - smile**0.5), _GAP_WEIGHT * gaps])
    of_eyes, of_mouth = (
        _average(driving, usable, _weigh_nearest(part)) - face for part in (apart[:, _OF_EYES], mouths)
    )
    for eye in EYES:  # few frames tell an eye's shape, but not its place
        face += _weigh_region(face, eye.corners, *_EYE_AND_BROW) * (of_eyes - of_eyes[eye.corners, :].mean(axis=0))
    face += _weigh_region(face, MOUTH_CORNERS, *_MOUTH_AND_CHIN) * of_mouth
    # A person who never stops smiling shows no frame to match.
    return np.asarray(face - np.interp(excess, (_RESTING_SMILE, 0.5, 1), (0, 0.5, 1)) * _model_smile(face))


def measure_face_difference(face: Floats, other: Floats) -> float:
    """From 0 if two faces ``[478, 3]`` are the same, to 1 if they differ as two people do."""
    return float(np.interp(np.linalg.norm(face - other, axis=1).mean(), _OTHER_FACE_CM, (0, 1)))


def _weigh_region(
    face: Floats, corners: tuple[int, int], above_cm: float, radii_cm: tuple[float, float]
) -> NDArray[np.float64]:
    """``[478, 1]``: 1 inside an ellipse whose centre lies above the middle of two ``corners``, fading to 0 outside it."""
    offsets = (face[:, :2] - face[corners, :2].mean(axis=0) - (0, above_cm)) / radii_cm
    return np.asarray(np.interp(np.linalg.norm(offsets, axis=1, keepdims=True), (1, 1.3), (1, 0)))


def _weigh_nearest(apart: NDArray[np.float64]) -> NDArray[np.float64]:
    """Weights ``[T]`` for differences ``[T, N]``. Only what exceeds the least distance counts: the rest is identity."""
    squared = (apart**2).sum(axis=1)
    least = squared.min()
    return np.asarray(np.exp((least - squared) / (min(_SOFTNESS * (squared.mean() - least), least) + 1e-12)))


def _average(faces: Floats, frames: NDArray[np.intp], weights: NDArray[np.float64]) -> NDArray[np.float64]:
    mean = np.zeros(faces.shape[1:])
    shares = weights / weights.sum()
    for piece in pieces(len(frames)):
        mean += np.tensordot(shares[piece], faces[frames[piece]].astype(np.float64), axes=1)
    return mean


def _model_smile(face: Floats) -> NDArray[np.float64]:
    """How a full smile moves the points, ``[478, 3]`` in cm: outwards, up and back, as in the mean of the London Set."""
    across = np.interp(face[:, 0], np.sort(face[MOUTH_CORNERS, 0]), (-1, 1))
    moves = np.stack([0.75 * across, 0.2 + 0.5 * across**2, -0.25 - 0.4 * across**2], axis=1)
    return np.asarray(moves * _weigh_region(face, MOUTH_CORNERS, 0, (4.0, 2.0)))
