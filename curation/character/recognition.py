"""Compute face embeddings that identify a person, with dlib's recognition model or with one that the user supplies."""

from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.character.dlib_resnet import DLIB_FILE, DlibResnet
from faceloom.curation.character.face_chip import extract_face_chip
from faceloom.curation.face_tokens.encoder import five_points
from faceloom.landmarks.landmarker import Face
from faceloom.weights.models import file_sha256, locate_user_file, sha256_of, user_path
from faceloom.weights.node_models import bring_to_node
from faceloom.weights.onnx import read_network

MODEL_KEY = "identity_check.model"
"""The setting that selects the model for checking that a shot shows one person. Error messages name it."""
PEOPLE_KEY = "people.model"
"""The setting that selects the model for clustering faces by identity. Error messages name it."""

_DLIB_STRANGER_DISTANCE = 0.6
"""The distance between two of dlib's embeddings above which they show different people. The model was trained for it."""
_UNIT_STRANGER_DISTANCE = 1.128
"""The distance above which two embeddings of SFace or ArcFace, which have length 1, show different people.

It is OpenCV's threshold for SFace, a cosine of 0.363.
"""

SIDE = 112
"""The width and height in px of the aligned face that SFace and ArcFace take."""
TEMPLATE = np.array(
    [[38.2946, 51.6963], [73.5318, 51.5014], [56.0252, 71.7366], [41.5493, 92.3655], [70.7299, 92.2041]]
)
"""The positions of the eyes, the nose and the mouth corners in the aligned face, in px.

This is the template of both ArcFace (InsightFace) and SFace (OpenCV).
"""


@dataclass(frozen=True)
class Network:
    """An ONNX recognition model, whose input is ``(pixel - mean) · scale`` for RGB values from 0 to 255.

    Attributes:
        file: The model's name in ``faceloom/weights/models.toml``.
    """

    file: str
    mean: float
    scale: float


NETWORKS = {
    "sface": Network("sface", 0.0, 1.0),
    "arcface": Network("arcface", 127.5, 1 / 127.5),
}
"""The models that a user can supply, by the value of the setting that selects them."""


class Recogniser:
    """An ONNX face recognition model that OpenCV runs on the CPU.

    Args:
        name: A key of :data:`NETWORKS`.
        file: The ONNX file.
        wanted_by: The setting or command that needs the model, for the error message.

    Raises:
        UserError: If OpenCV cannot read the file.
    """

    def __init__(self, name: str, file: Path, wanted_by: str = MODEL_KEY) -> None:
        self._network = NETWORKS[name]
        self._net = read_network(file, wanted_by)
        self._input_name = ""
        try:
            self._net.setInput(np.zeros((1, 3, SIDE, SIDE), np.float32))
        except cv2.error:
            # The quantised SFace lists unused weights among its inputs, so OpenCV 5 needs the name of the real input.
            self._input_name = "data"

    def embed(self, frame: np.ndarray, face: Face) -> np.ndarray:
        """Return the embedding of ``face`` in ``frame`` (uint8 RGB ``[H, W, 3]``) as float32 ``[D]`` of length 1.

        Its direction identifies the person. It is NaN if the five alignment points coincide.
        """
        height, width = frame.shape[:2]
        aligned = align(frame, face.points[:, :2] * [width, height])

        # Without an alignment, a black image is embedded only to learn the length of the NaN result.
        embedding = self.embed_aligned(np.zeros((SIDE, SIDE, 3), np.uint8) if aligned is None else aligned)
        return embedding if aligned is not None else np.full_like(embedding, np.nan)

    def embed_aligned(self, aligned: np.ndarray) -> np.ndarray:
        """Return the embedding (float32 ``[D]`` of length 1) of a face that is already aligned, as by :func:`align`."""
        mean = self._network.mean
        self._net.setInput(
            cv2.dnn.blobFromImage(aligned, self._network.scale, mean=(mean, mean, mean)), self._input_name
        )
        embedding = np.asarray(self._net.forward(), np.float32).ravel()
        return embedding / np.linalg.norm(embedding)


class Embedder:
    """The recognition model that ``people.model`` selects, on the CPU. People are compared by the distance of embeddings.

    Distances are Euclidean. dlib's model is fetched if this machine does not have it.

    Args:
        name: ``"dlib"``, or a key of :data:`NETWORKS`.

    Raises:
        UserError: If the model's file cannot be obtained or read.
    """

    def __init__(self, name: str = "dlib") -> None:
        self.name = name
        self._network: DlibResnet | Recogniser
        if name in NETWORKS:
            self._network = Recogniser(name, user_path(NETWORKS[name].file, PEOPLE_KEY), PEOPLE_KEY)
        else:
            self._network = DlibResnet(bring_to_node({DLIB_FILE: PEOPLE_KEY})[DLIB_FILE])

    @staticmethod
    def sha256_of(name: str) -> str | None:
        """Return the SHA-256 of the file of the model ``name``, or None if the user has to supply it and has not."""
        if name not in NETWORKS:
            return sha256_of(DLIB_FILE)
        path = locate_user_file(NETWORKS[name].file)
        return None if path is None else file_sha256(path)

    @property
    def stranger_distance(self) -> float:
        """The distance between the embeddings of two single images above which they show different people."""
        return _UNIT_STRANGER_DISTANCE if isinstance(self._network, Recogniser) else _DLIB_STRANGER_DISTANCE

    def embed(self, picture: np.ndarray, face: Face) -> np.ndarray:
        """Return the embedding of ``face`` as float32 ``[D]``, which is NaN if the face cannot be aligned.

        Args:
            picture: uint8 RGB ``[H, W, 3]``.
            face: A face that ``FaceFinder.census`` has found in this image.
        """
        if isinstance(self._network, Recogniser):
            return self._network.embed(picture, face)
        chip = extract_face_chip(picture, face.points[:, :2] * picture.shape[1::-1])
        return np.full(128, np.nan, np.float32) if chip is None else self._network(chip)

    def mean(self, embeddings: np.ndarray) -> np.ndarray:
        """Average the embeddings ``[N, D]`` of several images, and normalise the mean if the model normalises its own."""
        mean = np.asarray(embeddings.mean(axis=0), np.float32)
        return mean / np.linalg.norm(mean) if isinstance(self._network, Recogniser) else mean


def measure_similarity(first: np.ndarray, second: np.ndarray, model: str) -> float:
    """Return the cosine similarity of two embeddings of an :class:`Embedder`, on a scale that all models share.

    dlib's embeddings are not centred, so even those of strangers have a high cosine. Their distance is therefore scaled,
    so that dlib's threshold between two people becomes SFace's, and converted as for vectors of length 1.
    """
    distance = float(np.linalg.norm(first - second))
    if model not in NETWORKS:
        distance *= _UNIT_STRANGER_DISTANCE / _DLIB_STRANGER_DISTANCE
    return max(-1.0, 1 - distance**2 / 2)


def align(frame: np.ndarray, points_px: np.ndarray) -> np.ndarray | None:
    """Warp a face to the position that SFace and ArcFace expect, and return it as uint8 RGB ``[112, 112, 3]``.

    ``points_px`` are the face's landmarks in px, ``[478, 2]``. Returns None if the five alignment points coincide.
    """
    transform, _ = cv2.estimateAffinePartial2D(five_points(points_px), TEMPLATE, method=cv2.LMEDS)
    return None if transform is None else np.asarray(cv2.warpAffine(frame, transform, (SIDE, SIDE)), np.uint8)
