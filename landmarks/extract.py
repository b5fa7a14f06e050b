"""Finds the face in a driving video or a portrait, and makes its landmark record.

This is for footage that is known to show one person. Curation decides which face to take if there are several, and whether
the footage is suitable for training.
"""

from collections.abc import Callable, Iterable

import numpy as np
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import TILE_OVERLAP, TILES, Box, Face, Landmarker, tile_regions
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord

_FaceCorrector = Callable[[int, NDArray[np.uint8], Face | None], Face | None]


def extract(
    frames: Iterable[NDArray[np.uint8]],
    landmarker: Landmarker,
    canonical: CanonicalFace,
    _in_place: bool = False,
    _correct: _FaceCorrector | None = None,
) -> LandmarkRecord:
    """The record of the largest face in the first of ``frames`` that shows one, followed through the rest.

    Frames are uint8 RGB ``[H, W, 3]``, all of the same size, which may be any; a portrait is one frame. Each frame is
    searched around the face's last position, then everywhere. A frame without a face is NaN and not ``found``. Nothing is
    smoothed. Raises :class:`UserError` if no frame shows a face. The message has no file name, so the caller must add it.
    With ``_in_place``, the last frame's landmarks stand in for the detector, as they do in exported clips.
    ``_correct`` replaces the search everywhere. It gets number, frame and followed face, and returns the face to take.
    """
    points = []
    blendshapes = []
    width = height = 0
    last: Box | None = None
    face: Face | None = None
    for number, frame in enumerate(frames):
        height, width = frame.shape[:2]
        face = landmarker._track_without_detector(frame, face) if face and _in_place else None
        face = face or (landmarker.follow(frame, last) if last else None)
        face = _correct(number, frame, face) if _correct else face or next(iter(faces_of(frame, landmarker)), None)
        points.append(face.points if face else np.full((POINTS, 3), np.nan, np.float32))
        blendshapes.append(face.blendshapes if face else np.full(BLENDSHAPES, np.nan, np.float32))
        last = face.box if face else last
    if last is None:
        raise UserError(
            "no face found; the person must look towards the camera, and the face must fill at least a tenth of the "
            "picture's height"
        )
    return measured_record(np.stack(points), np.stack(blendshapes), width, height, canonical)[0]


def measured_record(
    points: NDArray[np.float32], blendshapes: NDArray[np.float32], width: int, height: int, canonical: CanonicalFace
) -> tuple[LandmarkRecord, NDArray[np.float32]]:
    """The record of ``points[T, 478, 3]`` and ``blendshapes[T, 52]`` with its poses, and the metric points (cm).

    Points are normalised to a frame of ``width`` × ``height`` px; NaN where there is no face. The metric points,
    ``[T, 478, 3]``, are those of :func:`faceloom.landmarks.geometry.metric_landmarks`.
    """
    pose, metric = metric_landmarks(points, width, height, canonical)
    found = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    return LandmarkRecord(points, blendshapes, pose, found, width, height), metric


def faces_of(frame: NDArray[np.uint8], landmarker: Landmarker, *, small: bool = False) -> list[Face]:
    """The faces of ``frame`` (uint8 RGB ``[H, W, 3]``), the largest first.

    Tiles of the frame are searched only if the whole frame shows no face, or with ``small``. Without ``small``, faces
    below a fifth of the frame's height are missed beside a larger one.
    """
    height, width = frame.shape[:2]
    distinct: list[Face] = []
    for regions in ([(0, 0, width, height)], tile_regions(width, height, TILES, TILE_OVERLAP)):
        if distinct and not small:
            break
        seen = [face for region in regions for face in landmarker.faces(frame, region)]
        # Tiles show false faces and cut others in two, so a face counts only if a search around it finds it again.
        again = [landmarker.follow(frame, face.box) for face in seen]
        for face in sorted((face for face in again if face is not None), key=lambda face: -face.box.area):
            if not any(face.box.continues(other.box) for other in distinct):
                distinct.append(face)
    return sorted(distinct, key=lambda face: -face.box.area)
