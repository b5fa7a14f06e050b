"""Whether footage shows one person throughout, by head shape and, if there is a recognition network, by the face."""

from collections.abc import Mapping
from typing import Literal

import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.landmarks._ranks import column_medians
from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.record import LandmarkRecord


class IdentityCheckConfig(Section):
    """When a face counts as that of another person."""

    max_shift_cm: float = 0.42
    """Largest difference in head shape between the two halves of a window or shot: mean distance of the rigid points, in cm,
    where both halves show the head alike. For one person it is up to 0.31 (nine people, halved in four ways), and between two
    people 0.28 or more. This catches what the checks for cuts, dissolves and leaps miss."""
    model: Literal["none", "sface", "arcface"] = "none"
    """A recognition network that also checks the face, twice a second. You must supply its file: see
    ``faceloom models list --json``."""
    min_similarity: float = Field(0.35, ge=-1, le=1)
    """Minimum similarity (cosine) of any face in a window to the median of its shot. SFace's authors accept two faces as one
    person's from 0.363. For ArcFace within one video, 0.5 is usual. Neither was measured here."""


_EXPRESSION_DEG = 5.0  # one unit of blendshapes counts like this many degrees when frames are matched
_DISTANCE_DEG = 50.0  # so does one unit of the logarithm of the distance to the camera: a tenth nearer is 5 degrees
_ALIKE_DEG = 5.0
_PAIRS = 60
_LEAST_PAIRS = 10
_MOST = 60  # most frames per half, evenly chosen from a long shot, because matching takes their product
_LEAST = 12  # fewest frames per half, 1 s: fewer show only one expression


def identity_shift_cm(metric: np.ndarray, record: LandmarkRecord, rigid: np.ndarray) -> float:
    """How much the shape of the head differs between the two halves of the frames, in cm; NaN if they do not show it alike.

    ``metric[T, 478, 3]`` are the points in canonical space (cm). ``rigid[B]`` are those that no expression moves, to which
    poses are fitted (:class:`faceloom.landmarks.geometry.CanonicalFace`). The shape that MediaPipe finds for one head changes
    with its pose, with its distance (by 1 cm when someone leans towards the camera) and a little with its expression. So the
    halves are compared through pairs of frames, one from each half, that are most alike in all three. The result is the
    median of the pairs' differences, with its length averaged over the points. It is NaN if there are fewer than ten such
    pairs.
    """
    return shift_between_halves_cm(metric[:, rigid], manners(record), record.found)


def shift_between_halves_cm(rigid: np.ndarray, manner: np.ndarray, found: np.ndarray) -> float:
    """As :func:`identity_shift_cm`, of the points ``rigid[T, B, 3]`` and ``manner[T, 54]`` from :func:`manners`."""
    frames = np.flatnonzero(found)
    half = (len(frames) + 1) // 2
    before = _spread(frames[:half])
    after = _spread(frames[half:])
    if min(len(before), len(after)) < _LEAST:
        return float("nan")
    apart = np.sqrt(np.square(manner[before, None] - manner[after]).sum(axis=2))
    # A stable sort, because the choice among equals must not depend on the machine.
    nearest = np.argsort(apart, axis=None, kind="stable")[:_PAIRS]
    nearest = nearest[apart.ravel()[nearest] <= _ALIKE_DEG]
    if len(nearest) < _LEAST_PAIRS:
        return float("nan")
    i, j = np.unravel_index(nearest, apart.shape)
    difference = column_medians(rigid[before[i]] - rigid[after[j]])
    return float(np.linalg.norm(difference, axis=1).mean())


def least_similarity(embeddings: Mapping[int, np.ndarray], window: tuple[int, int], shot: tuple[int, int]) -> float:
    """The lowest similarity between a face in the window and the median of its shot: cosine, -1 to 1.

    ``embeddings`` have length 1 and are given by frame. ``window`` and ``shot`` are spans ``(start, stop)``. NaN if the
    window has no embedding.
    """
    return similarity_to(usual_embedding(embeddings, shot), embeddings, window)


def usual_embedding(embeddings: Mapping[int, np.ndarray], shot: tuple[int, int]) -> np.ndarray | None:
    """The median ``[D]`` of the embeddings in ``shot``; None if it has none."""
    looks = _within(embeddings, shot)
    return np.median(looks, axis=0) if looks else None


def similarity_to(usual: np.ndarray | None, embeddings: Mapping[int, np.ndarray], window: tuple[int, int]) -> float:
    """As :func:`least_similarity`, with the ``usual`` embedding of the shot."""
    if usual is None or not (looks := _within(embeddings, window)):
        return float("nan")
    return float(min(np.stack(looks) @ usual) / max(float(np.linalg.norm(usual)), 1e-9))


def manners(record: LandmarkRecord) -> np.ndarray:
    """How each frame shows a head, whoever's it is: pose, distance and expression on one scale, ``[T, 54]`` degrees."""
    pose = np.where(record.found[:, None, None], record.pose, np.nan)
    distance = np.log(-pose[:, 2, 3])[:, None]
    return np.concatenate(
        [head_pose_deg(pose)[:, :2], _DISTANCE_DEG * distance, _EXPRESSION_DEG * record.blendshapes[:, 1:]], axis=1
    )


def _within(embeddings: Mapping[int, np.ndarray], span: tuple[int, int]) -> list[np.ndarray]:
    return [each for frame, each in embeddings.items() if span[0] <= frame < span[1] and np.isfinite(each).all()]


def _spread(frames: np.ndarray) -> np.ndarray:
    """At most ``_MOST`` of ``frames``, evenly chosen."""
    if len(frames) <= _MOST:
        return frames
    return np.asarray(frames[np.linspace(0, len(frames) - 1, _MOST).round().astype(int)])
