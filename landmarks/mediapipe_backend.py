"""The default backend: MediaPipe's 478 points, retargeted as a metric mesh under a perspective camera."""

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.geometry import CanonicalFace, MetricFace, metric_landmarks, pieces, reproject
from faceloom.landmarks.record import POINTS, LandmarkRecord
from faceloom.landmarks.retarget import matching_face, transfer_rotation, worn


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
        face, place = _measure_centred(reference, self._canonical)
        motion, _ = _measure_centred(driving, self._canonical)
        matched = matching_face(motion.points, driving.blendshapes, reference.blendshapes[0])
        pose = transfer_rotation(motion.pose, face.pose[0])
        size = reference.width, reference.height
        onto = np.empty((len(driving), POINTS, 2), np.float32)
        for piece in pieces(len(driving)):
            points = worn(motion.points[piece], matched, face.points[0], reference.blendshapes[0])
            onto[piece] = reproject(points, pose[piece], *size) / size + place[0] - 0.5
        return onto


def _measure_centred(record: LandmarkRecord, canonical: CanonicalFace) -> tuple[MetricFace, NDArray[np.float64]]:
    """Each face as if it were in the frame's centre and as large as the first; and its true normalised place ``[T, 2]``.

    The network sees only a crop around the face. The nominal camera would turn a pan or a zoom into a change of shape.
    """
    size = record.width, record.height
    pose = metric_landmarks(record.points, *size, canonical, only=()).pose
    places, distances = reproject(np.zeros((len(record), 1, 3)), pose, *size) / size, pose[:, 2:3, 3:]
    zooms = distances / distances[np.isfinite(distances).argmax()]
    face = MetricFace(np.empty_like(pose), np.empty_like(record.points))
    for piece in pieces(len(record)):
        points = record.points[piece] * zooms[piece].astype(np.float64)
        points[..., :2] += 0.5 - places[piece] * zooms[piece]
        face.pose[piece], face.points[piece] = metric_landmarks(points, *size, canonical)
    return face, places[:, 0]
