"""Check whether footage shows the same person throughout.

One check compares the shape of the head in the first and second half of the frames, and needs only landmarks. It rarely
tells two people apart, so the default turns it off. The other compares face embeddings: those of
``identity_check.model``, or else the few that a build computes to cluster faces by identity.

The *rigid* landmarks are those that no expression moves. A frame's *appearance* is a vector that describes how it shows
the head: the pose, the distance from the camera and the expression.
"""

from collections.abc import Mapping

import numpy as np

from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.record import LandmarkRecord

_DEG_PER_BLENDSHAPE_UNIT = 5.0
"""When frames are matched, a difference of 1 in a blendshape counts as much as this many degrees of head pose."""
_DEG_PER_LOG_DISTANCE = 50.0
"""The weight in degrees of the logarithm of the distance from the camera. Being a tenth nearer counts as 5 degrees."""
_MAX_PAIR_DISTANCE_DEG = 5.0
"""Two frames are compared only if their appearances are at most this far apart."""
_MAX_PAIRS = 60
"""At most this many pairs of frames are compared."""
_MIN_PAIRS = 10
"""With fewer matching pairs of frames, the result is NaN."""
_MAX_FRAMES_PER_HALF = 60
"""A longer half is subsampled evenly to this many frames, because the cost of matching is the product of both counts."""
_MIN_FRAMES_PER_HALF = 12
"""Each half needs this many frames, which is 1 s. Fewer frames show only one expression."""


def shift_between_halves_cm(rigid: np.ndarray, manner: np.ndarray, found: np.ndarray) -> float:
    """Return how much the shape of the head differs between the first and second half of the frames, in cm.

    The shape that MediaPipe estimates for one head changes with its pose, with its distance (by 1 cm when somebody
    leans towards the camera), and a little with its expression. The halves are therefore compared through pairs of
    frames, one from each half, that are most alike in all three. The result is the median difference over the pairs,
    with its length averaged over the points.

    Args:
        rigid: The rigid landmarks in canonical space, in cm, ``[T, B, 3]``.
        manner: The result of :func:`describe_head_appearance`, ``[T, 54]``.
        found: Whether each frame shows the face, bool ``[T]``.

    Returns:
        The difference, or NaN if there are fewer than ten such pairs, or if a half has fewer than 12 frames with a face.
    """
    frames = np.flatnonzero(found)
    half = (len(frames) + 1) // 2
    first_half = _subsample_evenly(frames[:half])
    second_half = _subsample_evenly(frames[half:])
    if min(len(first_half), len(second_half)) < _MIN_FRAMES_PER_HALF:
        return float("nan")

    distances = np.sqrt(np.square(manner[first_half, None] - manner[second_half]).sum(axis=2))
    # The sort is stable, because the choice among equal distances must not depend on the machine.
    best_pairs = np.argsort(distances, axis=None, kind="stable")[:_MAX_PAIRS]
    best_pairs = best_pairs[distances.ravel()[best_pairs] <= _MAX_PAIR_DISTANCE_DEG]
    if len(best_pairs) < _MIN_PAIRS:
        return float("nan")

    i, j = np.unravel_index(best_pairs, distances.shape)
    difference = np.median(rigid[first_half[i]] - rigid[second_half[j]], axis=0)
    return float(np.linalg.norm(difference, axis=1).mean())


def usual_embedding(embeddings: Mapping[int, np.ndarray], shot: tuple[int, int]) -> np.ndarray | None:
    """Return the median ``[D]`` of the embeddings in the frames ``shot``, or None if there are none."""
    shot_embeddings = _list_embeddings_in(embeddings, shot)
    return np.median(shot_embeddings, axis=0) if shot_embeddings else None


def similarity_to(usual: np.ndarray | None, embeddings: Mapping[int, np.ndarray], window: tuple[int, int]) -> float:
    """Return the lowest cosine similarity between a face in the window and a reference embedding.

    The result is NaN if the reference is None or the window has no embedding.

    Args:
        usual: The reference, which is the result of :func:`usual_embedding` for the shot.
        embeddings: Face embeddings of length 1, by frame index.
    """
    if usual is None or not (window_embeddings := _list_embeddings_in(embeddings, window)):
        return float("nan")
    return float(min(np.stack(window_embeddings) @ usual) / max(float(np.linalg.norm(usual)), 1e-9))


def describe_head_appearance(record: LandmarkRecord) -> np.ndarray:
    """Describe how each frame shows the head, regardless of whose head it is.

    Returns:
        An array ``[T, 54]`` with the yaw, the pitch, the logarithm of the distance from the camera, and 51 blendshapes.
        All are scaled to be comparable with degrees.
    """
    pose = np.where(record.found[:, None, None], record.pose, np.nan)

    # The camera looks along the negative z axis, so the distance is the negated z translation. Blendshape 0, "neutral",
    # is left out below.
    log_distance = np.log(-pose[:, 2, 3])[:, None]
    return np.concatenate(
        [
            head_pose_deg(pose)[:, :2],
            _DEG_PER_LOG_DISTANCE * log_distance,
            _DEG_PER_BLENDSHAPE_UNIT * record.blendshapes[:, 1:],
        ],
        axis=1,
    )


def _list_embeddings_in(embeddings: Mapping[int, np.ndarray], span: tuple[int, int]) -> list[np.ndarray]:
    """Return the finite embeddings of the frames in the half-open range ``span``."""
    return [
        embedding
        for frame, embedding in embeddings.items()
        if span[0] <= frame < span[1] and np.isfinite(embedding).all()
    ]


def _subsample_evenly(frames: np.ndarray) -> np.ndarray:
    """Return at most :data:`_MAX_FRAMES_PER_HALF` evenly spaced elements of ``frames``."""
    if len(frames) <= _MAX_FRAMES_PER_HALF:
        return frames
    return np.asarray(frames[np.linspace(0, len(frames) - 1, _MAX_FRAMES_PER_HALF).round().astype(int)])
