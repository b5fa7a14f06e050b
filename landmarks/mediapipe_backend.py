"""The default backend: MediaPipe's 478 points, retargeted as a metric mesh under a perspective camera."""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks._gaze import find_pupil_shifts, list_frames_near_first_yaw
from faceloom.landmarks.angles import Floats
from faceloom.landmarks.geometry import CanonicalFace, MetricFace, metric_landmarks, pieces, reproject
from faceloom.landmarks.record import POINTS, LandmarkRecord
from faceloom.landmarks.retarget import matching_face, transfer_rotation, worn
from faceloom.landmarks.topology import EYES


class MediaPipeBackend:
    """Implements :class:`faceloom.landmarks.backend.Backend`; all 478 points are known."""

    name = "mediapipe"

    def __init__(self, canonical: CanonicalFace) -> None:
        self._canonical = canonical

    def own(self, record: LandmarkRecord) -> NDArray[np.float32]:
        """The detected landmarks themselves."""
        return record.points[..., :2].copy()

    def onto(self, driving: LandmarkRecord, reference: LandmarkRecord) -> NDArray[np.float32]:
        """The motion of ``driving`` on the face of ``reference``; see :meth:`faceloom.landmarks.backend.Backend.onto`.

        Raises ``ValueError`` if ``reference`` is not one frame with a face, or if no frame of ``driving`` has a face.
        """
        if len(reference) != 1 or not np.isfinite(reference.points).all():
            raise ValueError(f"the reference must be one frame with a face; it has {len(reference)} frames")
        face, place = _measure_centred_faces(reference, self._canonical)
        motion, _ = _measure_centred_faces(driving, self._canonical)
        pose = transfer_rotation(motion.pose, face.pose[0])
        size = reference.width, reference.height
        onto = np.empty((len(driving), POINTS, 2), np.float32)
        for piece, points in _transfer_motion_in_chunks(motion, driving.blendshapes, face, reference.blendshapes[0]):
            onto[piece] = reproject(points, pose[piece], *size) / size + place[0] - 0.5
        return onto


def _transfer_motion_in_chunks(
    motion: MetricFace, blendshapes: Floats, face: MetricFace, wanted: Floats
) -> Iterator[tuple[slice, NDArray[np.float64]]]:
    """The one frame of ``face`` with the expressions and gaze of ``motion``: frames, and their metric points."""
    matched = matching_face(motion.points, blendshapes, wanted, face.points[0])
    # A clip's own frame needs no correction. Layers of latents are drawn from it, and must keep their bytes.
    is_own = bool((blendshapes == wanted).all(axis=1).any())
    shifts = np.zeros((2, 2))
    if not is_own:
        some = list_frames_near_first_yaw(motion.pose)
        driven = worn(motion.points[some], matched, face.points[0], wanted)
        shifts = find_pupil_shifts(driven, motion.pose[some[0]], face, matched)
    for piece in pieces(len(blendshapes)):
        points = worn(motion.points[piece], matched, face.points[0], wanted, is_own)
        points[:, [eye.iris for eye in EYES], :2] += shifts[:, None]
        yield piece, points


def _measure_centred_faces(record: LandmarkRecord, canonical: CanonicalFace) -> tuple[MetricFace, NDArray[np.float64]]:
    """Each face as if it were in the frame's centre and as large as the first; and its true normalised place ``[T, 2]``.

    The network sees only a crop around the face. The nominal camera would turn a pan or a zoom into a change of shape.
    """
    size = record.width, record.height
    pose = metric_landmarks(record.points, *size, canonical, only=()).pose
    places = reproject(np.zeros((len(record), 1, 3)), pose, *size) / size
    distances = pose[:, 2:3, 3:]
    zooms = distances / distances[np.isfinite(distances).argmax()]
    face = MetricFace(np.empty_like(pose), np.empty_like(record.points))
    for piece in pieces(len(record)):
        points = record.points[piece] * zooms[piece].astype(np.float64)
        points[..., :2] += 0.5 - places[piece] * zooms[piece]
        face.pose[piece], face.points[piece] = metric_landmarks(points, *size, canonical)
    return face, places[:, 0]
