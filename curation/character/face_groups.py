"""Group the faces of one shot by person, so that people keep their identity through a pan, a head turn or an occlusion.

The input comes from the census frames. Faces are matched by position and size alone. For each frame, the camera's pan
is estimated first, and each person is then greedily matched with a nearby face. Unless stated otherwise, distances are
in face heights.
"""

from collections.abc import Sequence

import numpy as np

from faceloom.landmarks.landmarker import Face

_MAX_SAME_PLACE_DISTANCE = 0.5
"""A pan explains a face if it puts an expected face at most this far from it."""
_MAX_MATCH_DISTANCE = 1.0
"""How far from its expected position a face may be found again."""
_MAX_SAME_SIZE_MATCH_DISTANCE = 1.5
"""How far from its expected position a face may be found again if it has about the same size."""
_MAX_SAME_SIZE_RATIO = 1.43
"""Two faces have about the same size if the ratio of their heights is at most this."""
_MAX_PAN_PER_FACE = 2.0
"""How far the camera may pan between two census frames, for each face that the pan explains.

Neighbours sit further apart than this. If one looks up while the other turns away, that is therefore not taken for a pan.
"""
_MAX_MISSES_FOR_PAN = 2
"""A person who was missed in up to this many census frames may still explain a face when the pan is estimated."""
_COST_PER_MISS = 0.1
"""Each census frame in which a person was missed counts like this distance, so that recently seen people are preferred."""
_MAX_COUNTED_MISSES = 5
"""Further missed frames add no more cost."""


def group_faces_by_person(faces: Sequence[Sequence[Face]]) -> list[dict[int, Face]]:
    """Group the faces of a shot's census frames by person.

    Args:
        faces: The faces of each census frame.

    Returns:
        One dictionary per person, from the index of a census frame to the face. People are ordered by their first frame.
    """
    people: list[dict[int, Face]] = []
    expected = np.zeros((0, 3))  # each person's expected x, y and face height in px
    for frame, frame_faces in enumerate(faces):
        detected = np.array([[*face.box.centre, face.box.height] for face in frame_faces]).reshape(-1, 3)
        num_misses = np.array([frame - 1 - next(reversed(person)) for person in people], int)
        pan, num_explained = _estimate_pan(expected[num_misses <= _MAX_MISSES_FOR_PAN], detected)
        # A single face may have moved by itself. People who are currently lost move with the pan only if several faces
        # agree on it.
        expected[(num_misses == 0) | (num_explained > 1), :2] += pan

        # Match people with faces greedily, cheapest pair first. Each face that is left over starts a new person.
        distances, is_same_size = _compare_faces(expected, detected)
        is_near = distances <= np.where(is_same_size, _MAX_SAME_SIZE_MATCH_DISTANCE, _MAX_MATCH_DISTANCE)
        costs = distances + _COST_PER_MISS * np.minimum(num_misses, _MAX_COUNTED_MISSES)[:, None]
        is_unmatched = np.ones(len(frame_faces), bool)
        for person, face_index in np.argwhere(is_near)[np.argsort(costs[is_near], kind="stable")].tolist():
            if is_unmatched[face_index] and frame not in people[person]:
                people[person][frame] = frame_faces[face_index]
                expected[person] = detected[face_index]
                is_unmatched[face_index] = False
        people += [{frame: frame_faces[face_index]} for face_index in np.flatnonzero(is_unmatched).tolist()]
        expected = np.concatenate([expected, detected[is_unmatched]])
    return people


def _estimate_pan(expected: np.ndarray, detected: np.ndarray) -> tuple[np.ndarray, int]:
    """Estimate the camera's pan as the shift that best moves the expected faces onto the detected ones.

    Args:
        expected: The x, y and height of the expected faces in px, ``[K, 3]``.
        detected: The x, y and height of the detected faces in px, ``[M, 3]``.

    Returns:
        The shift ``[2]`` in px, and the number of detected faces that it explains.
    """

    def measure_residuals(shift: np.ndarray) -> np.ndarray:
        """Return each detected face's distance from the nearest shifted face, capped at :data:`_MAX_MATCH_DISTANCE`."""
        return np.asarray(
            _compare_faces(expected + np.append(shift, [0]), detected)[0].min(axis=0, initial=_MAX_MATCH_DISTANCE)
        )

    # Try no shift, and each shift that puts one expected face exactly on a detected one. A shift costs the remaining
    # distances plus a penalty for its length.
    shifts = [np.zeros(2), *(detected[None, :, :2] - expected[:, None, :2]).reshape(-1, 2)]
    max_pan_per_face_px = _MAX_PAN_PER_FACE * float(np.median(expected[:, 2])) if len(expected) else 1.0
    best_shift = min(
        shifts, key=lambda shift: float(measure_residuals(shift).sum() + np.hypot(*shift) / max_pan_per_face_px)
    )
    return best_shift, int(np.sum(measure_residuals(best_shift) <= _MAX_SAME_PLACE_DISTANCE))


def _compare_faces(expected: np.ndarray, detected: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Compare each expected face ``[K, 3]`` with each detected face ``[M, 3]``, all given as x, y and height.

    Returns:
        The distances in heights of the larger face, and whether the two have about the same size. Both are ``[K, M]``.
    """
    expected_heights = expected[:, None, 2]
    detected_heights = detected[None, :, 2]
    larger = np.maximum(expected_heights, detected_heights)
    smaller = np.minimum(expected_heights, detected_heights)
    return np.linalg.norm(
        expected[:, None, :2] - detected[None, :, :2], axis=2
    ) / larger, larger <= _MAX_SAME_SIZE_RATIO * smaller
