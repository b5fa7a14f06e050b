"""Estimate how the driving face looks with the portrait's expression.

Retargeting transfers the difference from that face. Faces are *metric* (in cm, in canonical head space), as in
:mod:`faceloom.landmarks.retargeting.transfer`. Blendshapes are MediaPipe's 52 expression coefficients. Some constants
were measured on the Face Research Lab London Set, a collection of portrait photos.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.geometry import iter_frame_chunks
from faceloom.landmarks.mouth import lip_gap_cm
from faceloom.landmarks.topology import EYES, MOUTH_CORNERS, SMILE_BLENDSHAPES, find_blendshapes

_EYE_BLENDSHAPES = find_blendshapes("brow", "eyeBlink", "eyeSquint", "eyeWide")
"""The blendshapes of the brows and lids, without those of the gaze."""
_MOUTH_BLENDSHAPES = [index for index in find_blendshapes("jaw", "mouth") if index not in SMILE_BLENDSHAPES]
"""The blendshapes of the jaw and the mouth that are compared, without those of the smile."""
_SOFTNESS = 0.15
"""The temperature with which frames are weighted, as a fraction of the mean squared distance beyond the nearest frame's."""
_SMILE_WEIGHT = 7.0
"""The weight of the smile in the mouth's distance. It is high because the mouth's other blendshapes depend more on the
person.
"""
_GAP_WEIGHT = 1.2
"""The weight of the gap between the lips in the mouth's distance, per cm."""
_EYE_AND_BROW_ELLIPSE = 1.3, (2.8, 2.0)
"""The region of an eye and its brow, in cm: the height of its centre above the eye's corners, and its two radii."""
_MOUTH_AND_CHIN_ELLIPSE = -1.5, (4.2, 3.2)
"""The region of the mouth and the chin, in cm: the height of its centre above the mouth's corners, and its two radii."""
_RESTING_SMILE = 0.25
"""The smile blendshape up to which a face counts as neutral. Few neutral faces of the London Set measure more."""
_MIN_CLEAR_SMILE = 0.4
"""The smallest smile blendshape that a smiling face is taken to show."""
_PARTED_CM = 0.3
"""The gap from which the lips count as parted."""
_IDENTITY_DISTANCE_RANGE_CM = 0.05, 0.12
"""Two bounds on the mean distance between the points of two faces. One face measured twice stays below the first, and
the faces of two people are mostly above the second.
"""


def match_expression(
    driving: AnyFloats, blendshapes: AnyFloats, target_blendshapes: AnyFloats, reference: AnyFloats | None = None
) -> NDArray[np.float64]:
    """Estimate the driving face with a given expression, ``[478, 3]``, as a weighted mean of the driving frames.

    If a frame has exactly that expression, the result is that frame. Otherwise, the eyes and the mouth are each a mean
    of the few frames that come nearest for that part. A broader mean would include an expression that the person holds
    for long, and retargeting would then cancel it. The rest of the face is a mean with weights 1/d⁴ (Shepard 1968),
    where d is the distance from a frame's blendshapes to the target. This evens out the noise and pose of single frames.

    Args:
        driving: The driving faces, ``[T, 478, 3]``.
        blendshapes: Their blendshapes, ``[T, 52]``.
        target_blendshapes: The expression to match, ``[52]``.
        reference: The face that shows this expression, ``[478, 3]``. If it is given, the gap between its lips is
            matched too.

    Raises:
        ValueError: If no driving frame has a face.
    """
    usable_frames = np.flatnonzero(np.isfinite(driving).all(axis=(1, 2)) & np.isfinite(blendshapes).all(axis=1))
    if not len(usable_frames):
        raise ValueError("no frame of the driving record has a face")

    # Start with a broad mean of all frames. A frame with exactly the target expression dominates it, and needs no
    # refinement.
    differences = blendshapes[usable_frames].astype(np.float64) - target_blendshapes

    # Blendshape 0, ``_neutral``, is left out.
    distance = np.linalg.norm(differences[:, 1:], axis=1)
    face = _average_faces(driving, usable_frames, np.maximum(distance, 1e-6) ** -4.0)
    if not distance.all():
        return face

    # ``excess_smile`` is how much more the least smiling driving frame smiles than the target. At the end, an excess
    # above ``_RESTING_SMILE`` is removed.
    driving_smiles = blendshapes[usable_frames][:, list(SMILE_BLENDSHAPES)].mean(axis=1).clip(0)
    target_smile = float(target_blendshapes[list(SMILE_BLENDSHAPES)].mean().clip(0))
    excess_smile = driving_smiles.min() - target_smile
    gap_differences = np.zeros(len(usable_frames))
    if reference is not None:
        gap_cm = lip_gap_cm(reference[None])[0]
        gap_differences = lip_gap_cm(driving)[usable_frames] - gap_cm
        # Faint smile values differ from person to person, so another person's face is taken to be either neutral or
        # clearly smiling.
        is_smiling = target_smile > (_RESTING_SMILE if gap_cm < _PARTED_CM else _RESTING_SMILE / 2)
        clear_smile = max(target_smile, _MIN_CLEAR_SMILE) if is_smiling else 0
        target_smile += measure_face_difference(face, reference) * (clear_smile - target_smile)

    # Refine the eyes and the mouth separately, each from the few frames that are nearest for that part.
    mouth_differences = np.column_stack(
        [
            differences[:, _MOUTH_BLENDSHAPES],
            _SMILE_WEIGHT * (driving_smiles**0.5 - target_smile**0.5),
            _GAP_WEIGHT * gap_differences,
        ]
    )
    eye_offsets, mouth_offsets = (
        _average_faces(driving, usable_frames, _weigh_nearest(part_differences)) - face
        for part_differences in (differences[:, _EYE_BLENDSHAPES], mouth_differences)
    )
    for eye in EYES:  # A few frames give an eye's shape, but not its position.
        face += _weigh_region(face, eye.corners, *_EYE_AND_BROW_ELLIPSE) * (
            eye_offsets - eye_offsets[eye.corners, :].mean(axis=0)
        )
    face += _weigh_region(face, MOUTH_CORNERS, *_MOUTH_AND_CHIN_ELLIPSE) * mouth_offsets
    # A person who never stops smiling has no frame that matches, so subtract a generic smile.
    return np.asarray(
        face - np.interp(excess_smile, (_RESTING_SMILE, 0.5, 1), (0, 0.5, 1)) * _compute_smile_offsets(face)
    )


def measure_face_difference(face: AnyFloats, other: AnyFloats) -> float:
    """Return how different two faces ``[478, 3]`` are, from 0 for the same face to 1 for the faces of two people."""
    return float(np.interp(np.linalg.norm(face - other, axis=1).mean(), _IDENTITY_DISTANCE_RANGE_CM, (0, 1)))


def _weigh_region(
    face: AnyFloats, corners: tuple[int, int], above_cm: float, radii_cm: tuple[float, float]
) -> NDArray[np.float64]:
    """Return a weight for each point of ``face``, ``[478, 1]``: 1 inside an ellipse, fading to 0 outside it.

    The ellipse's centre lies ``above_cm`` above the midpoint of the two landmarks in ``corners``.
    """
    offsets = (face[:, :2] - face[corners, :2].mean(axis=0) - (0, above_cm)) / radii_cm
    return np.asarray(np.interp(np.linalg.norm(offsets, axis=1, keepdims=True), (1, 1.3), (1, 0)))


def _weigh_nearest(differences: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return weights ``[T]`` that favour the frames with the smallest ``differences[T, N]``.

    Only the part of a distance that exceeds the smallest one counts, because the rest is due to identity.
    """
    squared_distances = (differences**2).sum(axis=1)
    min_distance = squared_distances.min()

    # This is an unnormalised softmax. Its temperature is capped at the smallest squared distance, so a nearly exact
    # match takes almost all the weight.
    return np.asarray(
        np.exp(
            (min_distance - squared_distances)
            / (min(_SOFTNESS * (squared_distances.mean() - min_distance), min_distance) + 1e-12)
        )
    )


def _average_faces(faces: AnyFloats, frames: NDArray[np.intp], weights: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the weighted mean of ``faces[frames]``, ``[478, 3]``. It is summed in chunks to save memory."""
    mean = np.zeros(faces.shape[1:])
    fractions = weights / weights.sum()
    for chunk in iter_frame_chunks(len(frames)):
        mean += np.tensordot(fractions[chunk], faces[frames[chunk]].astype(np.float64), axes=1)
    return mean


def _compute_smile_offsets(face: AnyFloats) -> NDArray[np.float64]:
    """Return how a full smile moves the points of ``face``, ``[478, 3]`` in cm.

    The mouth moves outwards, up and back, as in the mean of the London Set.
    """
    # The position runs from -1 at one corner of the mouth to 1 at the other, so the corners move furthest.
    horizontal_position = np.interp(face[:, 0], np.sort(face[MOUTH_CORNERS, 0]), (-1, 1))
    offsets = np.stack(
        [0.75 * horizontal_position, 0.2 + 0.5 * horizontal_position**2, -0.25 - 0.4 * horizontal_position**2], axis=1
    )
    return np.asarray(offsets * _weigh_region(face, MOUTH_CORNERS, 0, (4.0, 2.0)))
