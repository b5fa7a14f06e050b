"""Whose face it is, by a recognition network: dlib's, or one that the user supplies."""

from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.character._dlib_resnet import DLIB_FILE, DlibResnet
from faceloom.curation.character._face_chip import extract_face_chip
from faceloom.curation.face_tokens._face_tokens import five_points
from faceloom.landmarks.landmarker import Face
from faceloom.weights.models import file_sha256, locate_user_file, sha256_of, user_path
from faceloom.weights.node_models import bring_to_node
from faceloom.weights.onnx import read_network

MODEL_KEY = "identity_check.model"
PEOPLE_KEY = "people.model"

SIDE = 112
# Eyes, nose and mouth corners in a crop of 112 px: the template of both ArcFace (InsightFace) and SFace (OpenCV).
TEMPLATE = np.array(
    [[38.2946, 51.6963], [73.5318, 51.5014], [56.0252, 71.7366], [41.5493, 92.3655], [70.7299, 92.2041]]
)


@dataclass(frozen=True)
class Network:
    """A network: its name in ``faceloom/weights/models.toml``, and how it scales RGB pixels, ``(p - mean) · scale``."""

    file: str
    mean: float
    scale: float


NETWORKS = {
    "sface": Network("sface", 0.0, 1.0),
    "arcface": Network("arcface", 127.5, 1 / 127.5),
}


class Recogniser:
    """A network from :data:`NETWORKS`, on the CPU, loaded from its ONNX ``file``.

    Raises :class:`UserError` if OpenCV cannot read the file. ``wanted_by`` says in that error who needs it.
    """

    def __init__(self, name: str, file: Path, wanted_by: str = MODEL_KEY) -> None:
        self._network = NETWORKS[name]
        self._net = read_network(file, wanted_by)
        self._input = ""
        try:
            self._net.setInput(np.zeros((1, 3, SIDE, SIDE), np.float32))
        except cv2.error:
            # The quantized SFace lists weights among its inputs that nothing uses. OpenCV 5 then asks which input is meant.
            self._input = "data"

    def embed(self, frame: np.ndarray, face: Face) -> np.ndarray:
        """The embedding of ``face`` in ``frame`` (uint8 RGB ``[H, W, 3]``): float32 ``[D]``, of length 1.

        Its direction identifies the person. NaN if the five points that align a face coincide.
        """
        height, width = frame.shape[:2]
        aligned = align(frame, face.points[:, :2] * [width, height])
        embedding = self.embed_aligned(np.zeros((SIDE, SIDE, 3), np.uint8) if aligned is None else aligned)
        return embedding if aligned is not None else np.full_like(embedding, np.nan)

    def embed_aligned(self, aligned: np.ndarray) -> np.ndarray:
        """Like :meth:`embed`, for a face that is already aligned, by :func:`align` or otherwise."""
        mean = self._network.mean
        self._net.setInput(cv2.dnn.blobFromImage(aligned, self._network.scale, mean=(mean, mean, mean)), self._input)
        embedding = np.asarray(self._net.forward(), np.float32).ravel()
        return embedding / np.linalg.norm(embedding)


class Embedder:
    """The network ``name`` of ``people.model``, on the CPU. People are compared by the Euclidean distance of embeddings.

    dlib's is fetched if this machine lacks it. Raises :class:`UserError` if the file cannot be had or read.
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
        """Of the file of a network; None if the user has not supplied it."""
        if name not in NETWORKS:
            return sha256_of(DLIB_FILE)
        path = locate_user_file(NETWORKS[name].file)
        return None if path is None else file_sha256(path)

    @property
    def stranger_distance(self) -> float:
        """Two single pictures that are further apart show two people.

        dlib's network was trained for its limit. That of the others is OpenCV's for SFace, a cosine of 0.363.
        """
        return 1.128 if isinstance(self._network, Recogniser) else 0.6

    def embed(self, picture: np.ndarray, face: Face) -> np.ndarray:
        """The embedding of ``face``, as ``FaceFinder.census`` finds it in ``picture`` (uint8 RGB ``[H, W, 3]``).

        Float32 ``[D]``; NaN if the face cannot be aligned.
        """
        if isinstance(self._network, Recogniser):
            return self._network.embed(picture, face)
        chip = extract_face_chip(picture, face.points[:, :2] * picture.shape[1::-1])
        return np.full(128, np.nan, np.float32) if chip is None else self._network(chip)

    def mean(self, embeddings: np.ndarray) -> np.ndarray:
        """One embedding for those of several pictures, ``[N, D]``. It has the length 1 if they have."""
        mean = np.asarray(embeddings.mean(axis=0), np.float32)
        return mean / np.linalg.norm(mean) if isinstance(self._network, Recogniser) else mean


def align(frame: np.ndarray, points_px: np.ndarray) -> np.ndarray | None:
    """The face with landmarks ``points_px`` [478, 2] where recognition networks expect it: uint8 RGB ``[112, 112, 3]``.

    None if the five points that align a face coincide.
    """
    placed, _ = cv2.estimateAffinePartial2D(five_points(points_px), TEMPLATE, method=cv2.LMEDS)
    return None if placed is None else np.asarray(cv2.warpAffine(frame, placed, (SIDE, SIDE)), np.uint8)
