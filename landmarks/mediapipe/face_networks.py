"""Run MediaPipe's face models with LiteRT: the BlazeFace detector, the face mesh and the blendshape model.

Their inputs and outputs are the same as inside MediaPipe's ``FaceLandmarker`` in IMAGE mode, but its processing graph
is not used, because on a CPU it accounts for a quarter of that class's time. A ``task_file`` is MediaPipe's model
bundle, ``face_landmarker.task``.
"""

import zipfile
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.landmarks.mediapipe.litert import Detector, load, warp
from faceloom.landmarks.mediapipe.model_cache import load_generated_model
from faceloom.landmarks.record import BLENDSHAPES, POINTS
from faceloom.storage.location import AnyPath, location

MIN_CONFIDENCE = 0.5
"""The minimum score of a face, for the detector and for the mesh."""

FULL_RANGE_PX = 192
"""The side of the square input of BlazeFace's full-range model."""

_MESH_PX = 256
"""The side of the face mesh's input."""
_MESH_SCALE = 1.5
"""How much larger the mesh's crop is than the detector's box, which ends at the chin and above the brows."""

# The landmarks that the blendshapes are computed from.
# fmt: off
_BLENDSHAPE_LANDMARKS = np.array([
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
    """A face that BlazeFace found, in px of the image.

    Attributes:
        score: The detector's confidence, from 0 to 1.
        corners: The top left and bottom right corners of the face's box, ``[2, 2]``.
        eyes: The positions of the two eyes, ``[2, 2]``.
    """

    score: float
    corners: np.ndarray
    eyes: np.ndarray


class FaceDetector:
    """The BlazeFace face detector. Create it with :meth:`short_range` or :meth:`full_range`."""

    def __init__(self, network: Detector) -> None:
        self._detector = network

    @classmethod
    def short_range(cls, task_file: AnyPath) -> "FaceDetector":
        """Load the detector from MediaPipe's bundle. It finds faces from about 0.2 of the image's height upwards."""
        task_file = location(task_file)

        # Each grid of anchors is (cells per side, anchors per cell).
        return cls(
            Detector(_read_bundled_model(task_file, "face_detector"), side=128, grids=[(16, 2), (8, 6)], black_value=-1)
        )

    @classmethod
    def full_range(cls, file: AnyPath) -> "FaceDetector":
        """Load the detector for small faces. In a square image, it finds them from about 0.1 of the side upwards."""
        return cls(Detector(location(file).read_bytes(), side=FULL_RANGE_PX, grids=[(48, 1)], black_value=-1))

    def detect(self, picture: np.ndarray, max_overlap: float, min_score: float = MIN_CONFIDENCE) -> list[Detection]:
        """Return the faces in ``picture`` (uint8 RGB ``[H, W, 3]``), the highest score first.

        Candidates whose boxes have an IoU above ``max_overlap`` are averaged into one face, weighted by their scores.
        """
        height, width = picture.shape[:2]

        # Search a centred square that contains the whole image. A detection's points are the two corners of its box and
        # then key points, of which the first two are the eyes.
        side = max(height, width)
        corner = (np.array([width, height]) - side) / 2
        detections = self._detector.detect(picture, corner, side, max_overlap, min_score)
        return [Detection(score, points[:2], points[2:4]) for score, points in detections]


class BlendshapeModel:
    """The model that computes a face's blendshapes from its landmarks."""

    def __init__(self, task_file: AnyPath) -> None:
        self._network = load(_read_bundled_model(location(task_file), "face_blendshapes"))

    def __call__(self, points_px: np.ndarray) -> np.ndarray:
        """Return the float32 blendshapes ``[52]`` of the landmarks ``[478, 2]``, which are in px."""
        (blendshapes,) = self._network(points_px[_BLENDSHAPE_LANDMARKS].astype(np.float32))
        return blendshapes.ravel()


class FaceMesh:
    """The models for face landmarks and blendshapes. If ``blendshapes`` is False, all blendshapes are returned as zero."""

    def __init__(self, task_file: AnyPath, blendshapes: bool = True) -> None:
        from faceloom.landmarks.mediapipe import wide_slopes  # imports LiteRT

        task_file = location(task_file)
        mesh_model = _read_bundled_model(task_file, "face_landmarks_detector")

        # ``with_wide_slopes`` rewrites the model so that it runs faster with identical results. The rewritten model is
        # cached on disk, under the hashes of the bundle and of that code.
        cache_key_files = (task_file, wide_slopes.__file__)
        self._mesh = load_generated_model(lambda: wide_slopes.with_wide_slopes(mesh_model), cache_key_files)
        self._blendshapes = BlendshapeModel(task_file) if blendshapes else None

    def fit(self, picture: np.ndarray, detection: Detection) -> tuple[np.ndarray, np.ndarray] | None:
        """Predict the landmarks and blendshapes of a face that was detected in ``picture`` (uint8 RGB ``[H, W, 3]``).

        Returns:
            The landmarks ``[478, 3]`` and the blendshapes ``[52]``, both float32, or None if the mesh model sees no
            face. The landmarks are normalised to the image, with z in the scale of x.
        """
        # Crop the face, rotated so that the eyes are level.
        crop_size = (detection.corners[1] - detection.corners[0]) * _MESH_SCALE
        eye_to_eye = detection.eyes[1] - detection.eyes[0]
        cos, sin = eye_to_eye / max(float(np.hypot(*eye_to_eye)), 1e-9)
        crop_to_image = np.array([[cos, -sin], [sin, cos]]) * crop_size / _MESH_PX
        crop_origin = detection.corners.mean(axis=0) - crop_to_image @ np.full(2, _MESH_PX / 2)
        pixels = warp(picture, np.column_stack([crop_to_image, crop_origin]), _MESH_PX, cv2.BORDER_REPLICATE)

        coordinates, presence, *_ = self._mesh(pixels / np.float32(255))
        if presence.item() <= 0:  # This is a logit, so 0 is a probability of one half.
            return None
        landmarks = coordinates.reshape(POINTS, 3)
        points_px = landmarks[:, :2] @ crop_to_image.T + crop_origin
        blendshapes = self._blendshapes(points_px) if self._blendshapes else np.zeros(BLENDSHAPES, np.float32)
        image_size = picture.shape[1::-1]
        depth = landmarks[:, 2] * np.linalg.norm(crop_to_image[:, 0] / image_size)
        return np.column_stack([points_px / image_size, depth]).astype(np.float32), blendshapes


def _read_bundled_model(task_file: Path, name: str) -> bytes:
    """Return the bytes of the ``.tflite`` model called ``name`` in MediaPipe's bundle, which is a zip file."""
    with zipfile.ZipFile(task_file) as bundle:
        return bundle.read(f"{name}.tflite")
