"""Sorts the faces of a shot's census frames into people, who stay the same through a pan, a turn or a cover."""

from collections.abc import Sequence

import numpy as np

from faceloom.landmarks.landmarker import Face

# Distances are in heights of the face.
_SAME_PLACE = 0.5
_REACH, _REACH_IF_ALIKE = 1.0, 1.5
"""How far from where it was lost a face may be found again; and one that has about the same size."""
_ALIKE = 1.43
_PER_FACE = 2.0
"""How far the camera may pan between two census frames, for each face that this puts in its place. Neighbours sit further
apart than that, so one who looks up while the other turns away is no pan."""
_RECENT_LOOKS = 2  # somebody who was missed so often may still explain a face without a pan
_PER_LOOK, _MOST_LOOKS = 0.1, 5
"""Somebody who was just seen is preferred: each census frame without them counts like this distance."""


def group_faces_by_person(faces: Sequence[Sequence[Face]]) -> list[dict[int, Face]]:
    """The people in ``faces[N]``, each from census frame to face, in the order of their first frames."""
    people: list[dict[int, Face]] = []
    places = np.zeros((0, 3))  # where each is expected: x, y and height in px
    for look, present in enumerate(faces):
        seen = np.array([[*face.box.centre, face.box.height] for face in present]).reshape(-1, 3)
        missed = np.array([look - 1 - next(reversed(person)) for person in people], int)
        pan, agreeing = _pan(places[missed <= _RECENT_LOOKS], seen)
        # A single face may have moved by itself.
        places[(missed == 0) | (agreeing > 1), :2] += pan
        distances, alike = _compared(places, seen)
        near = distances <= np.where(alike, _REACH_IF_ALIKE, _REACH)
        costs = distances + _PER_LOOK * np.minimum(missed, _MOST_LOOKS)[:, None]
        new = np.ones(len(present), bool)
        for person, at in np.argwhere(near)[np.argsort(costs[near], kind="stable")].tolist():
            if new[at] and look not in people[person]:
                people[person][look], places[person], new[at] = present[at], seen[at], False
        people += [{look: present[at]} for at in np.flatnonzero(new).tolist()]
        places = np.concatenate([places, seen[new]])
    return people


def _pan(before: np.ndarray, after: np.ndarray) -> tuple[np.ndarray, int]:
    """The shift ``[2]`` in px that best explains the faces ``after[M, 3]`` by ``before[K, 3]``, and how many it does."""

    def misses(shift: np.ndarray) -> np.ndarray:
        """How far each face is from the nearest expected one, up to the reach."""
        return np.asarray(_compared(before + np.append(shift, [0]), after)[0].min(axis=0, initial=_REACH))

    shifts = [np.zeros(2), *(after[None, :, :2] - before[:, None, :2]).reshape(-1, 2)]
    per_face_px = _PER_FACE * float(np.median(before[:, 2])) if len(before) else 1.0
    best = min(shifts, key=lambda shift: float(misses(shift).sum() + np.hypot(*shift) / per_face_px))
    return best, int(np.sum(misses(best) <= _SAME_PLACE))


def _compared(before: np.ndarray, after: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """For each pair of faces, their distance and whether they have about the same size; both ``[K, M]``."""
    heights = before[:, None, 2], after[None, :, 2]
    larger = np.maximum(*heights)
    smaller = np.minimum(*heights)
    return np.linalg.norm(before[:, None, :2] - after[None, :, :2], axis=2) / larger, larger <= _ALIKE * smaller
