"""Measure identity preservation: how much the face in a generated video looks like the portrait."""

import math
from collections.abc import Callable, Sequence
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.curation.character.dlib_resnet import DlibResnet
from faceloom.evaluation.measure import Measure


class Embedder(Protocol):
    """A face recognition model: ArcFace, or CurricularFace from :mod:`faceloom.evaluation.networks.curricular`.

    ArcFace is in :mod:`faceloom.curation.character.recognition`.
    """

    def embed_aligned(self, aligned: Frame) -> NDArray[np.float32]:
        """Return the unit-length embedding ``[D]`` of an aligned face, uint8 RGB ``[112, 112, 3]``."""
        ...


def face_similarity(network: Embedder, reference: Frame | None, faces: Sequence[Frame], looked_at: int) -> Measure:
    """Return the mean cosine, from -1 to 1, between the embedding of the portrait's face and those of a video's faces.

    Unlike in :func:`faceloom.evaluation.paper_scripts.scores.similarity`, negative cosines are not raised to 0.

    Args:
        reference: The portrait's aligned face, or None if it shows no face.
        faces: The aligned faces from the video.
        looked_at: The number of frames that were sampled, including those without a face.
    """
    return _average_scores(network.embed_aligned, np.dot, reference, faces, looked_at)


def measure_distance(network: DlibResnet, reference: Frame | None, chips: Sequence[Frame], looked_at: int) -> Measure:
    """Return the mean Euclidean distance between dlib's embedding of the portrait's face and those of a video's faces.

    dlib's model was trained for this distance, not for the cosine.

    Args:
        reference: The portrait's face as a *chip*, which is dlib's aligned crop, or None if it shows no face.
        chips: The chips of the video's faces.
        looked_at: The number of frames that were sampled, including those without a face.
    """
    return _average_scores(network, math.dist, reference, chips, looked_at)


def _average_scores(
    embed: Callable[[Frame], np.ndarray],
    score: Callable[[np.ndarray, np.ndarray], float],
    reference: Frame | None,
    faces: Sequence[Frame],
    num_sampled_frames: int,
) -> Measure:
    """Score each face's embedding against the portrait's, and return the mean. It has no value if either side has no
    face.
    """
    if reference is None:
        return Measure(None, 0, num_sampled_frames, reason="the reference shows no face")
    if not faces:
        return Measure(None, 0, num_sampled_frames, reason="no frame of the result shows a face")
    reference_embedding = embed(reference)
    scores = [float(score(reference_embedding, embed(face))) for face in faces]
    return Measure(float(np.mean(scores)), len(faces), num_sampled_frames)
