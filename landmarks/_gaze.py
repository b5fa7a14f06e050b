"""Keeps a retargeted gaze on its target. The head's turn is relative, so pupils that made up for a turn must move back."""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks._eyes import SHUT_EYE_THRESHOLD, measure_eye_opening
from faceloom.landmarks._matching import measure_face_difference
from faceloom.landmarks.angles import Floats
from faceloom.landmarks.geometry import MetricFace
from faceloom.landmarks.topology import EYES

_RADIUS_CM = 1.0  # in talks to the lens, MediaPipe's pupils move by up to this times the sine of the head's turn
_SLACK_CM = np.array([0.07, 0.1])  # people who look straight ahead differ about this much, across and up
_SAME_TURN = np.sin(np.radians(5))
_MAX_FRAMES = 64  # enough for a median


def measure_gaze(faces: Floats) -> NDArray[np.float64]:
    """Each pupil's offset from the middle of its eye, ``[T, 2 eyes, 2]`` in cm, for metric ``faces[T, 478, 3]``."""
    offsets = [faces[:, eye.iris[0], :2] - faces[:, eye.contour, :2].mean(axis=1) for eye in EYES]
    return np.stack(offsets, axis=1).astype(np.float64)


def list_frames_near_first_yaw(pose: Floats) -> NDArray[np.intp]:
    """Some frames in which the head is turned as in the first ``pose[T, 4, 4]`` that is not NaN."""
    turns = pose[:, 0, 2]
    frames = np.flatnonzero(np.abs(turns - turns[np.isfinite(turns).argmax()]) < _SAME_TURN)
    return frames[:: 1 + len(frames) // _MAX_FRAMES]


def find_pupil_shifts(faces: Floats, first_pose: Floats, portrait: MetricFace, matched: Floats) -> NDArray[np.float64]:
    """Shifts ``[2 eyes, 2]`` in cm that turn the usual gaze of retargeted ``faces[T, 478, 3]`` into the portrait's.

    ``first_pose[4, 4]`` and ``matched[478, 3]`` are the driving face's. Only what that pose or another identity explains is
    shifted, so a long glance aside still arrives.
    """
    wanted = measure_gaze(portrait.points)[0] - np.median(measure_gaze(faces), axis=0)
    by_pose = np.array([_RADIUS_CM * (first_pose[0, 2] - portrait.pose[0, 0, 2]), 0])
    shows_pupils = measure_eye_opening(portrait.points, (1, 1))[0] >= SHUT_EYE_THRESHOLD
    otherness = measure_face_difference(matched, portrait.points[0]) if shows_pupils else 0.0
    shared = wanted.mean(axis=0)
    slack = otherness * _SLACK_CM
    allowed = shared.clip(by_pose.clip(max=0) - slack, by_pose.clip(min=0) + slack)
    return np.asarray(allowed + otherness * (wanted - shared))
