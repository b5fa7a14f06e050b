"""Find the face in a driving video or a portrait, and build its landmark record.

This is for footage that is known to show one person. In curation, other code chooses among several faces, and decides
whether the footage is suitable for training.
"""

from collections.abc import Callable, Iterable

import numpy as np
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.landmarks.config import TILE_OVERLAP
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import TILES, Box, Face, Landmarker, tile_regions
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord

FaceCorrector = Callable[[int, NDArray[np.uint8], Face | None], Face | None]
"""Receives a frame's index, the frame, and the tracked face (None if there is none), and returns the face to record."""


def extract(
    frames: Iterable[NDArray[np.uint8]],
    landmarker: Landmarker,
    canonical: CanonicalFace,
    in_place: bool = False,
    correct: FaceCorrector | None = None,
    fps: float = 12,
) -> LandmarkRecord:
    """Track the largest face of the first frame that shows one through the remaining frames, and return its record.

    Each frame is searched around the face's last position. If it is not there, the largest face of the whole frame is
    taken, whoever's it is. A frame without a face is NaN, and not marked as ``found``. Nothing is smoothed, but lips
    that the mesh has parted by mistake are corrected.

    Args:
        frames: Uint8 RGB frames ``[H, W, 3]`` of any size, which must be the same for all. A portrait is one frame.
        landmarker: The face models.
        canonical: The average face against which poses are measured.
        in_place: Skip the detector while the face stays where it was last detected, as is done for exported clips.
        correct: Chooses the face of each frame. It replaces the search of the whole frame.
        fps: The rate of the frames.

    Raises:
        UserError: If no frame shows a face. The message has no file name, so the caller must add it.
    """
    points = []
    blendshapes = []
    width = height = 0
    last_box: Box | None = None
    face: Face | None = None
    lip_corrector = landmarker.create_lip_corrector(fps)
    for frame_index, frame in enumerate(frames):
        height, width = frame.shape[:2]

        # Try the cheapest search first: with ``in_place``, the face mesh at the last detection; then the detector
        # around the last box; and then the whole frame, unless ``correct`` chooses. The first two return None if they
        # lose the face.
        face = landmarker.track_without_detector(frame, face) if face and in_place else None
        face = face or (landmarker.follow(frame, last_box) if last_box else None)
        face = correct(frame_index, frame, face) if correct else face or next(iter(faces_of(frame, landmarker)), None)
        points.append(face.points if face else np.full((POINTS, 3), np.nan, np.float32))
        blendshapes.append(face.blendshapes if face else np.full(BLENDSHAPES, np.nan, np.float32))
        if face:
            last_box = face.box
            lip_corrector.add(frame_index, frame, face.points)
    if last_box is None:
        raise UserError(
            "no face found; the person must look towards the camera, and the face must fill at least a tenth of the "
            "image's height"
        )
    track_points = np.stack(points)
    track_blendshapes = np.stack(blendshapes)
    lip_corrector.correct(track_points, track_blendshapes)
    return measured_record(track_points, track_blendshapes, width, height, canonical)[0]


def measured_record(
    points: NDArray[np.float32], blendshapes: NDArray[np.float32], width: int, height: int, canonical: CanonicalFace
) -> tuple[LandmarkRecord, NDArray[np.float32]]:
    """Compute the head poses of a sequence of landmarks, and build their record.

    Args:
        points: The landmarks, ``[T, 478, 3]``, normalised to the frame. They are NaN in frames without a face.
        blendshapes: MediaPipe's blendshapes, ``[T, 52]``.
        width: The frame's width in px.
        height: The frame's height in px.
        canonical: The average face against which poses are measured.

    Returns:
        The record, and the points of :func:`faceloom.landmarks.geometry.metric_landmarks`, ``[T, 478, 3]`` in cm.
    """
    pose, metric = metric_landmarks(points, width, height, canonical)
    has_face = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    return LandmarkRecord(points, blendshapes, pose, has_face, width, height), metric


def faces_of(frame: NDArray[np.uint8], landmarker: Landmarker) -> list[Face]:
    """Return the faces in ``frame`` (uint8 RGB ``[H, W, 3]``), the largest first.

    Tiles of the frame are searched only if the whole frame shows no face, so faces below a fifth of the frame's height
    are missed beside a larger one.
    """
    height, width = frame.shape[:2]
    distinct_faces: list[Face] = []
    for regions in ([(0, 0, width, height)], tile_regions(width, height, TILES, TILE_OVERLAP)):
        if distinct_faces:
            break
        candidates = [face for region in regions for face in landmarker.faces(frame, region)]
        # Tiles produce false detections and split real faces in two, so a face counts only if a search around it finds it
        # again.
        confirmed_faces = [landmarker.follow(frame, face.box) for face in candidates]

        # A face may have been found in several regions. ``continues`` says whether two boxes are alike enough in
        # position and size to show the same face.
        for face in sorted((face for face in confirmed_faces if face is not None), key=lambda face: -face.box.area):
            if not any(face.box.continues(other.box) for other in distinct_faces):
                distinct_faces.append(face)
    return sorted(distinct_faces, key=lambda face: -face.box.area)
