"""MediaPipe's networks for faces, run with LiteRT: BlazeFace, the face mesh and the blendshapes.

They see and return what MediaPipe's ``FaceLandmarker`` gives and gets from them in IMAGE mode, without its graph. On a CPU,
that graph takes a quarter of the time.
"""

import zipfile
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.landmarks import _wide_slopes
from faceloom.landmarks._packed import load_generated_model
from faceloom.landmarks.litert import Detector, load, warp
from faceloom.landmarks.record import BLENDSHAPES, POINTS
from faceloom.storage.location import AnyPath, location

MIN_CONFIDENCE = 0.5
"""Least score of a face, for the detector and for the mesh."""

FULL_RANGE_PX = 192
"""The side of the square that BlazeFace's full-range network sees."""

_MESH_PX = 256
_MESH_SCALE = 1.5  # the mesh sees more than the detector's box, which ends at the chin and above the brows

# The landmarks that the blendshapes are computed from.
# fmt: off
_EXPRESSIVE = np.array([
    0, 1, 4, 5, 6, 7, 8, 10, 13, 14, 17, 21, 33, 37, 39, 40, 46, 52, 53, 54, 55, 58, 61, 63, 65, 66, 67, 70, 78, 80, 81, 82,
    84, 87, 88, 91, 93, 95, 103, 105, 107, 109, 127, 132, 133, 136, 144, 145, 146, 148, 149, 150, 152, 153, 154, 155, 157,
    158, 159, 160, 161, 162, 163, 168, 172, 173, 176, 178, 181, 185, 191, 195, 197, 234, 246, 249, 251, 263, 267, 269, 270,
    276, 282, 283, 284, 285, 288, 291, 293, 295, 296, 297, 300, 308, 310, 311, 312, 314, 317, 318, 321, 323, 324, 332, 334,
    336, 338, 356, 361, 362, 365, 373, 374, 375, 377, 378, 379, 380, 381, 382, 384, 385, 386, 387, 388, 389, 390, 397, 398,
    400, 402, 405, 409, 415, 454, 466, 468, 469, 470, 471, 472, 473, 474, 475, 476, 477,
])
# fmt: on


@dataclass(frozen=True)
class Detection:
    """A face that BlazeFace found, in px of the picture: ``corners[2, 2]`` (top left, bottom right) and ``eyes[2, 2]``."""

    score: float
    corners: np.ndarray
    eyes: np.ndarray


class FaceDetector:
    """BlazeFace, which exists for two ranges."""

    def __init__(self, network: Detector) -> None:
        self._detector = network

    @classmethod
    def short_range(cls, task_file: AnyPath) -> "FaceDetector":
        """The one in MediaPipe's bundle. It finds faces from about 0.2 of the picture's height."""
        task_file = location(task_file)
        return cls(Detector(_read(task_file, "face_detector"), side=128, grids=[(16, 2), (8, 6)], lowest=-1))

    @classmethod
    def full_range(cls, file: AnyPath) -> "FaceDetector":
        """The one for small faces. In a square picture, it finds them from about 0.1 of its side."""
        return cls(Detector(location(file).read_bytes(), side=FULL_RANGE_PX, grids=[(48, 1)], lowest=-1))

    def detect(self, picture: np.ndarray, max_overlap: float, min_score: float = MIN_CONFIDENCE) -> list[Detection]:
        """The faces in ``picture`` (uint8 RGB ``[H, W, 3]``), best first.

        Candidates whose boxes have an IoU above ``max_overlap`` are averaged into one face, weighted by their scores.
        """
        height, width = picture.shape[:2]
        side = max(height, width)
        corner = (np.array([width, height]) - side) / 2
        found = self._detector.detect(picture, corner, side, max_overlap, min_score)
        return [Detection(score, points[:2], points[2:4]) for score, points in found]


class FaceMesh:
    """The networks for landmarks and blendshapes. Without ``_blendshapes``, those are zero."""

    def __init__(self, task_file: AnyPath, _blendshapes: bool = True) -> None:
        task_file = location(task_file)
        mesh = _read(task_file, "face_landmarks_detector")
        files = (task_file, _wide_slopes.__file__)
        self._mesh = load_generated_model(lambda: _wide_slopes.with_wide_slopes(mesh), files)
        self._blendshapes = load(_read(task_file, "face_blendshapes")) if _blendshapes else None

    def fit(self, picture: np.ndarray, detection: Detection) -> tuple[np.ndarray, np.ndarray] | None:
        """The landmarks and blendshapes of a face found in ``picture`` (uint8 RGB ``[H, W, 3]``); None if it is no face.

        Returns ``[478, 3]``, normalised to the picture, with z in the scale of x, and ``[52]``, both float32.
        """
        size = (detection.corners[1] - detection.corners[0]) * _MESH_SCALE
        across = detection.eyes[1] - detection.eyes[0]
        cos, sin = across / max(float(np.hypot(*across)), 1e-9)
        turn = np.array([[cos, -sin], [sin, cos]]) * size / _MESH_PX
        shift = detection.corners.mean(axis=0) - turn @ np.full(2, _MESH_PX / 2)
        pixels = warp(picture, np.column_stack([turn, shift]), _MESH_PX, cv2.BORDER_REPLICATE)
        values, presence, *_ = self._mesh(pixels / np.float32(255))
        if presence.item() <= 0:  # a logit: half of the probability
            return None
        landmarks = values.reshape(POINTS, 3)
        places = landmarks[:, :2] @ turn.T + shift
        blendshapes = np.zeros(BLENDSHAPES, np.float32)
        if self._blendshapes is not None:
            (blendshapes,) = self._blendshapes(places[_EXPRESSIVE].astype(np.float32))
        frame = picture.shape[1::-1]
        depth = landmarks[:, 2] * np.linalg.norm(turn[:, 0] / frame)
        return np.column_stack([places / frame, depth]).astype(np.float32), blendshapes.ravel()


def _read(task_file: Path, name: str) -> bytes:
    with zipfile.ZipFile(task_file) as bundle:
        return bundle.read(f"{name}.tflite")
