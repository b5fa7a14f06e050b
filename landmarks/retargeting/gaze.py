"""Correct the pupils of a retargeted face, so that its gaze stays on its target.

Retargeting transfers the head's rotation relative to the first driving frame. If the driving person's head was turned
in that frame and their pupils compensated for it, the pupils must move back on the portrait. Faces are *metric*: in cm,
in canonical head space (see ``geometry.py``).
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.eyes import SHUT_EYE_THRESHOLD, measure_eye_opening
from faceloom.landmarks.geometry import MetricFace
from faceloom.landmarks.retargeting.neutral_face import measure_face_difference
from faceloom.landmarks.topology import EYES

_EYE_RADIUS_CM = 1.0
"""When people talk to the camera, MediaPipe's pupils move by up to this times the sine of the head's yaw."""
_SLACK_CM = np.array([0.07, 0.1])
"""How much the pupil positions of people who look straight ahead differ, horizontally and vertically."""
_SAME_YAW_TOLERANCE = np.sin(np.radians(5))
"""Two frames count as having the same yaw if the sines of their yaw differ by less than this."""
_MAX_FRAMES = 64
"""The largest number of frames from which the typical gaze is estimated. It is enough for a median."""


def measure_gaze(faces: AnyFloats) -> NDArray[np.float64]:
    """Return each pupil's offset from the middle of its eye, ``[T, 2 eyes, 2]`` in cm, for metric ``faces[T, 478, 3]``."""
    offsets = [faces[:, eye.iris[0], :2] - faces[:, eye.contour, :2].mean(axis=1) for eye in EYES]
    return np.stack(offsets, axis=1).astype(np.float64)


def list_frames_near_first_yaw(pose: AnyFloats) -> NDArray[np.intp]:
    """Return the indices of up to 64 frames whose yaw is close to that of the first frame with a face.

    ``pose`` is ``[T, 4, 4]``, and NaN in frames without a face.
    """
    # Entry (0, 2) of a pose is the x of the direction in which the head faces. For a level head, that is the sine of
    # the yaw.
    yaw_sines = pose[:, 0, 2]
    frames = np.flatnonzero(np.abs(yaw_sines - yaw_sines[np.isfinite(yaw_sines).argmax()]) < _SAME_YAW_TOLERANCE)
    return frames[:: 1 + len(frames) // _MAX_FRAMES]


def find_pupil_shifts(
    faces: AnyFloats, first_pose: AnyFloats, portrait: MetricFace, matched: AnyFloats
) -> NDArray[np.float64]:
    """Return the shifts that move the median gaze of a retargeted face towards the portrait's, ``[2 eyes, 2]`` in cm.

    Only as much is shifted as the head pose or a different identity can explain, so a long glance aside is still
    transferred.

    Args:
        faces: Retargeted metric faces, ``[T, 478, 3]``.
        first_pose: The first pose of the driving face, ``[4, 4]``.
        portrait: The portrait's face, with one frame.
        matched: The driving face with the portrait's expression, ``[478, 3]``.
    """
    # ``full_shifts`` would give the median frame exactly the portrait's gaze. ``pose_shift`` is the horizontal shift
    # that the difference in yaw between the first driving frame and the portrait can explain.
    full_shifts = measure_gaze(portrait.points)[0] - np.median(measure_gaze(faces), axis=0)
    pose_shift = np.array([_EYE_RADIUS_CM * (first_pose[0, 2] - portrait.pose[0, 0, 2]), 0])

    # The difference in identity runs from 0 for the same face to 1 for two people. It is ignored if an eye of the
    # portrait is shut. Metric points need no scaling, hence the size (1, 1).
    shows_pupils = measure_eye_opening(portrait.points, (1, 1))[0] >= SHUT_EYE_THRESHOLD
    identity_difference = measure_face_difference(matched, portrait.points[0]) if shows_pupils else 0.0

    # Limit the shift that both eyes have in common. The difference between the eyes is put down to identity.
    common_shift = full_shifts.mean(axis=0)
    slack = identity_difference * _SLACK_CM
    allowed_shift = common_shift.clip(pose_shift.clip(max=0) - slack, pose_shift.clip(min=0) + slack)
    return np.asarray(allowed_shift + identity_difference * (full_shifts - common_shift))
