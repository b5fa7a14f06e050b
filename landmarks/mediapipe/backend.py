"""The default landmark backend, which retargets MediaPipe's 478 points as a metric mesh under a perspective camera.

To retarget, the driving and the reference record are converted to *metric* faces (in cm, without the head pose).
Expression and rotation are transferred there, and the result is projected into the reference's frame.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.geometry import CanonicalFace, MetricFace, iter_frame_chunks, metric_landmarks, reproject
from faceloom.landmarks.record import POINTS, LandmarkRecord
from faceloom.landmarks.retargeting.gaze import find_pupil_shifts, list_frames_near_first_yaw
from faceloom.landmarks.retargeting.neutral_face import match_expression
from faceloom.landmarks.retargeting.transfer import apply_expressions, transfer_rotation
from faceloom.landmarks.topology import EYES


class MediaPipeBackend:
    """The implementation of :class:`faceloom.landmarks.backend.Backend` for MediaPipe's mesh. It provides all 478 points."""

    name = "mediapipe"

    def __init__(self, canonical: CanonicalFace) -> None:
        self._canonical = canonical

    def own(self, record: LandmarkRecord) -> NDArray[np.float32]:
        """Return the x and y of the detected landmarks, ``[T, 478, 2]``, normalised to their source frame."""
        return record.points[..., :2].copy()

    def onto(self, driving: LandmarkRecord, reference: LandmarkRecord) -> NDArray[np.float32]:
        """Return the reference face animated with the driving motion, ``[T, 478, 2]``, in the reference's frame.

        The points are normalised. :meth:`faceloom.landmarks.backend.Backend.onto` describes what is transferred.

        Raises:
            ValueError: If ``reference`` is not one frame with a face, or if no frame of ``driving`` has a face.
        """
        if len(reference) != 1 or not np.isfinite(reference.points).all():
            raise ValueError(f"the reference must be one frame with a face; it has {len(reference)} frames")
        reference_face, reference_position = measure_centred_faces(reference, self._canonical)
        driving_faces, _ = measure_centred_faces(driving, self._canonical)
        pose = transfer_rotation(driving_faces.pose, reference_face.pose[0])
        size = reference.width, reference.height
        retargeted = np.empty((len(driving), POINTS, 2), np.float32)

        # The faces were measured as if centred, so move each projection from the frame's centre, 0.5, to the
        # reference's position.
        for chunk, points in _transfer_motion_in_chunks(
            driving_faces, driving.blendshapes, reference_face, reference.blendshapes[0]
        ):
            retargeted[chunk] = reproject(points, pose[chunk], *size) / size + reference_position[0] - 0.5
        return retargeted


def _transfer_motion_in_chunks(
    driving_faces: MetricFace,
    driving_blendshapes: AnyFloats,
    reference_face: MetricFace,
    reference_blendshapes: AnyFloats,
) -> Iterator[tuple[slice, NDArray[np.float64]]]:
    """Transfer the expressions and the gaze of the driving faces to the one frame of the reference face.

    Yields:
        A slice of the driving frames, and the reference's metric points in those frames, ``[n, 478, 3]``.
    """
    # ``matched`` is the driving face with the reference's expression. ``apply_expressions`` adds each frame's
    # difference from it to the reference, and corrects the gaps between lips and lids.
    matched = match_expression(
        driving_faces.points, driving_blendshapes, reference_blendshapes, reference_face.points[0]
    )
    # A reference that is a frame of the driving video needs no correction. Stored training latents are drawn from such
    # references, so their result must also stay the same to the byte.
    is_own_frame = bool((driving_blendshapes == reference_blendshapes).all(axis=1).any())
    pupil_shifts = np.zeros((2, 2))

    # Rotation is transferred relative to the first frame. If the head was turned there and the pupils made up for it,
    # the result would look aside. Estimate one shift per eye against that, from frames with a similar yaw.
    if not is_own_frame:
        sample_frames = list_frames_near_first_yaw(driving_faces.pose)
        retargeted_samples = apply_expressions(
            driving_faces.points[sample_frames], matched, reference_face.points[0], reference_blendshapes
        )
        pupil_shifts = find_pupil_shifts(
            retargeted_samples, driving_faces.pose[sample_frames[0]], reference_face, matched
        )
    for chunk in iter_frame_chunks(len(driving_blendshapes)):
        points = apply_expressions(
            driving_faces.points[chunk], matched, reference_face.points[0], reference_blendshapes, is_own_frame
        )
        points[:, [eye.iris for eye in EYES], :2] += pupil_shifts[:, None]
        yield chunk, points


def measure_centred_faces(record: LandmarkRecord, canonical: CanonicalFace) -> tuple[MetricFace, NDArray[np.float64]]:
    """Compute metric faces as if the face were always in the frame's centre, and as large as in its first frame.

    The landmark model sees only a crop around the face. Without this step, the nominal camera would turn a pan or a
    zoom into a change of shape.

    Returns:
        The metric faces, and the head's true position in each frame, ``[T, 2]``, normalised to the frame.
    """
    size = record.width, record.height

    # ``only=()`` asks for the poses without any points. The head's position is the projection of its origin.
    pose = metric_landmarks(record.points, *size, canonical, only=()).pose
    positions = reproject(np.zeros((len(record), 1, 3)), pose, *size) / size

    # The pose's z translation gives the distance from the camera. A face that is twice as far away as in the first
    # frame with a face is enlarged twice.
    distances = pose[:, 2:3, 3:]
    zooms = distances / distances[np.isfinite(distances).argmax()]
    face = MetricFace(np.empty_like(pose), np.empty_like(record.points))
    for chunk in iter_frame_chunks(len(record)):
        points = record.points[chunk] * zooms[chunk].astype(np.float64)
        points[..., :2] += 0.5 - positions[chunk] * zooms[chunk]
        face.pose[chunk], face.points[chunk] = metric_landmarks(points, *size, canonical)
    return face, positions[:, 0]
