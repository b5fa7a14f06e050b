"""Recognise bystanders: faces that are not a second person, but a still image or the main person's mirror image.

A bystander does not count as a second character, so it does not count against the video. Crops are expected to leave it
out, however.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

import numpy as np

from faceloom.curation.character.config import BystanderConfig
from faceloom.curation.character.main_person import Cast
from faceloom.curation.frames.spans import find_enclosing_range
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.landmarks.landmarker import Box, Face

Kind = Literal["poster", "mirror"]


@dataclass(frozen=True)
class Bystander:
    """A face on a still image or in a mirror.

    Attributes:
        kind: ``"poster"`` for any still image, or ``"mirror"``.
        faces: The face in each census frame that shows it, by the index of that frame.
    """

    kind: Kind
    faces: Mapping[int, Face]

    def boxes(self, times_s: np.ndarray, start_s: float, stop_s: float) -> list[Box]:
        """Return the face's boxes in the census frames between two times, and in its nearest census frame on either side.

        Args:
            times_s: The times of all census frames, ``[N]``.
        """
        census_indices = np.array(sorted(self.faces))
        return [
            self.faces[int(index)].box
            for index in census_indices[find_enclosing_range(times_s[census_indices], start_s, stop_s)]
        ]


def find_bystanders(
    cast: Cast, size: tuple[int, int], canonical: CanonicalFace, config: BystanderConfig
) -> list[Bystander]:
    """Return the still images and mirror images among the other faces of ``cast``.

    Args:
        size: The width and height of the video in px.
        canonical: MediaPipe's canonical face mesh, which gives the pairs of left and right landmarks.
    """
    detected: list[Bystander] = []
    for track in cast.tracks:
        if len(track) < config.min_looks:
            continue
        if _is_still(list(track.values()), size, config):
            detected.append(Bystander("poster", track))
        elif _is_mirror(cast, track, size, canonical, config):
            detected.append(Bystander("mirror", track))
    return detected


def without(cast: Cast, aside: Sequence[Bystander]) -> Cast:
    """Return a copy of ``cast`` without the faces and tracks of some bystanders.

    Args:
        aside: The bystanders to remove.
    """
    excluded_ids = {id(face) for bystander in aside for face in bystander.faces.values()}
    others = [[face for face in frame_faces if id(face) not in excluded_ids] for frame_faces in cast.others]
    tracks = [track for track in cast.tracks if not any(id(face) in excluded_ids for face in track.values())]
    return Cast(cast.times_s, cast.main, others, tracks)


def flipped_residual(main: np.ndarray, other: np.ndarray, mirrored: np.ndarray) -> float:
    """Return how far one face mesh is from the mirror image of another, in widths of the main face.

    The result is the mean distance between the landmarks after the best similarity transform.

    Args:
        main: The landmarks of the main face in px, ``[468, 2]``.
        other: The landmarks of the possible mirror image in px, ``[468, 2]``.
        mirrored: The result of :func:`opposite_points`, ``[468]``.
    """
    main_centred = main - main.mean(axis=0)
    other_flipped = (other * [-1, 1])[mirrored]
    other_flipped = other_flipped - other_flipped.mean(axis=0)

    # Fit a rotation and a scale by Procrustes analysis. The sign rules out a second reflection.
    u, singular_values, vt = np.linalg.svd(other_flipped.T @ main_centred)
    sign = np.array([1.0, np.sign(np.linalg.det(u @ vt))])
    other_aligned = (singular_values * sign).sum() / (other_flipped**2).sum() * other_flipped @ (u * sign) @ vt
    return float(np.linalg.norm(main_centred - other_aligned, axis=1).mean() / np.ptp(main_centred[:, 0]))


def opposite_points(canonical: CanonicalFace) -> np.ndarray:
    """Return, for each of the mesh's 468 points, the index of its counterpart on the other side of the face."""
    flipped = canonical.vertices * [-1, 1, 1]
    return np.asarray(np.linalg.norm(flipped[:, None] - canonical.vertices[None], axis=2).argmin(axis=1))


_get_cached_opposite_points = lru_cache(maxsize=1)(opposite_points)


def _is_still(faces: list[Face], size: tuple[int, int], config: BystanderConfig) -> bool:
    """Return whether a face hardly changes its position and its expression, like a face on a poster.

    Both are measured as standard deviations over the frames: that of the box's centre as a fraction of the frame's
    width, and that of the blendshapes without the first, which is "neutral".
    """
    centres = np.array([face.box.centre for face in faces]) / size[0]
    expressions = np.stack([face.blendshapes[1:] for face in faces])
    is_stationary = centres.std(axis=0).max() < config.max_still_move
    return bool(is_stationary and expressions.std(axis=0).mean() < config.max_still_activity)


def _is_mirror(
    cast: Cast,
    track: Mapping[int, Face],
    size: tuple[int, int],
    canonical: CanonicalFace,
    config: BystanderConfig,
) -> bool:
    """Return whether the faces of ``track`` are the mirror image of the main face.

    They are if the flipped landmarks match closely. A looser match is enough if both faces also move like mirror
    images: together vertically, and in opposite directions horizontally.
    """
    pairs = [(main, face) for index, face in track.items() if (main := cast.main[index]) is not None]
    if len(pairs) < config.min_looks:
        return False

    opposite_indices = _get_cached_opposite_points(canonical)
    meshes = ([face.points[:MESH_POINTS, :2] * size for face in pair] for pair in pairs)
    residual = float(np.median([flipped_residual(main, other, opposite_indices) for main, other in meshes]))
    if residual < config.max_mirror_residual:
        return True

    # `x` and `y` are [2, K]: the centres of the main face and of the other face in the K frames that show both.
    x, y = np.array([[face.box.centre for face in pair] for pair in pairs]).transpose(2, 1, 0)
    # If either face hardly moves, the correlation would only measure noise.
    if residual >= config.max_moving_residual or x.std(axis=1).min() <= config.max_still_move * size[0]:
        return False
    correlation = min(-float(np.corrcoef(x)[0, 1]), float(np.corrcoef(y)[0, 1]) if y.std(axis=1).min() > 0 else 0.0)
    return correlation > config.min_mirror_correlation
