"""Second faces that do not count as second characters: pictures on a wall or screen, and the main character's mirror image.

They do not count against the clip, but no crop may show them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._frames.spans import _find_enclosing_range
from faceloom.curation.character._character import Cast
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.landmarks.landmarker import Box, Face

Kind = Literal["poster", "mirror"]


class BystanderConfig(Section):
    """When a second face counts as a picture or a mirror image. Both are judged over all census frames that show it."""

    min_looks: int = Field(6, ge=2)
    """Minimum number of census frames that must show a still image or reflection; 6 are 3 s. A face that appears for less
    time counts as a person."""
    max_still_move: float = 0.003
    """Largest movement of a still image's centre, as a share of the frame's width. A face that moves more is a person."""
    max_still_activity: float = 0.03
    """Largest deviation of a still image's expression, as the mean over the blendshapes. Noise and compression give a
    still face up to 0.021. The calmest 3 s of eight talking heads that also keep that still have 0.041."""
    allow_small: bool = Field(False, exclude_if=lambda allowed: not allowed)
    """With ``character.each`` or ``window.tile``: whether a still image that is too small for a second character only moves
    the crop, as a living face of that size does, and rejects nothing."""
    allow_large: bool = Field(False, exclude_if=lambda allowed: not allowed)
    """The same for a still image of any size. It still gives no samples itself."""
    max_mirror_residual: float = Field(0.015, gt=0)
    """Largest difference between the main face, flipped, and its mirror image: mean distance of the landmarks after the best
    similarity transform, in face widths. A mirror image 56 px high has 0.006. One person at two times has 0.02 or more; two
    people have 0.026 or more, with a median of 0.04."""
    max_moving_residual: float = Field(0.05, gt=0)
    """Like ``max_mirror_residual``, for a face that also moves like a mirror image of the main one."""
    min_mirror_correlation: float = Field(0.9, ge=0, le=1)
    """A second face moves like a mirror image if its movement has at least this correlation with that of the main face: in y,
    and in x with one of them reversed."""


@dataclass(frozen=True)
class Bystander:
    """A picture or mirror image, with its face in each census frame that shows it (by position in the census)."""

    kind: Kind
    faces: Mapping[int, Face]

    def boxes(self, times_s: np.ndarray, start_s: float, stop_s: float) -> list[Box]:
        """Boxes of its face in the census frames between two times, and in the nearest one on either side.

        ``times_s[N]`` are the times of the census frames.
        """
        looks = np.array(sorted(self.faces))
        return [self.faces[int(look)].box for look in looks[_find_enclosing_range(times_s[looks], start_s, stop_s)]]


def bystanders(cast: Cast, size: tuple[int, int], canonical: CanonicalFace, config: BystanderConfig) -> list[Bystander]:
    """The pictures and mirror images among the ``cast`` of a video of ``size`` (width, height) px."""
    found: list[Bystander] = []
    for track in cast.tracks:
        if len(track) < config.min_looks:
            continue
        if _is_still(list(track.values()), size, config):
            found.append(Bystander("poster", track))
        elif _is_mirror(cast, track, size, canonical, config):
            found.append(Bystander("mirror", track))
    return found


def without(cast: Cast, aside: Sequence[Bystander]) -> Cast:
    """The cast without the faces in ``aside``."""
    ignored = {id(face) for bystander in aside for face in bystander.faces.values()}
    others = [[face for face in present if id(face) not in ignored] for present in cast.others]
    tracks = [track for track in cast.tracks if not any(id(face) in ignored for face in track.values())]
    return Cast(cast.times_s, cast.main, others, tracks)


def flipped_residual(main: np.ndarray, other: np.ndarray, mirrored: np.ndarray) -> float:
    """How far ``other`` is from the mirror image of ``main``: both ``[468, 2]`` px, in widths of the main face.

    ``mirrored[468]`` gives for each point the one on the other side of the face, see :func:`opposite_points`.
    """
    a = main - main.mean(axis=0)
    b = (other * [-1, 1])[mirrored]
    b = b - b.mean(axis=0)
    u, scales, vt = np.linalg.svd(b.T @ a)
    sign = np.array([1.0, np.sign(np.linalg.det(u @ vt))])
    fitted = (scales * sign).sum() / (b**2).sum() * b @ (u * sign) @ vt
    return float(np.linalg.norm(a - fitted, axis=1).mean() / np.ptp(a[:, 0]))


def opposite_points(canonical: CanonicalFace) -> np.ndarray:
    """For each of the 468 points of the mesh, the one on the other side of the face."""
    flipped = canonical.vertices * [-1, 1, 1]
    return np.asarray(np.linalg.norm(flipped[:, None] - canonical.vertices[None], axis=2).argmin(axis=1))


_opposite_points_once = lru_cache(maxsize=1)(opposite_points)


def _is_still(faces: list[Face], size: tuple[int, int], config: BystanderConfig) -> bool:
    centres = np.array([face.box.centre for face in faces]) / size[0]
    expressions = np.stack([face.blendshapes[1:] for face in faces])
    still = centres.std(axis=0).max() < config.max_still_move
    return bool(still and expressions.std(axis=0).mean() < config.max_still_activity)


def _is_mirror(
    cast: Cast,
    track: Mapping[int, Face],
    size: tuple[int, int],
    canonical: CanonicalFace,
    config: BystanderConfig,
) -> bool:
    pairs = [(main, face) for look, face in track.items() if (main := cast.main[look]) is not None]
    if len(pairs) < config.min_looks:
        return False
    mirrored = _opposite_points_once(canonical)
    meshes = ([face.points[:MESH_POINTS, :2] * size for face in pair] for pair in pairs)
    residual = float(np.median([flipped_residual(main, other, mirrored) for main, other in meshes]))
    if residual < config.max_mirror_residual:
        return True
    x, y = np.array([[face.box.centre for face in pair] for pair in pairs]).transpose(2, 1, 0)
    # If either face hardly moves, the correlation is only one of noise.
    if residual >= config.max_moving_residual or x.std(axis=1).min() <= config.max_still_move * size[0]:
        return False
    alike = min(-float(np.corrcoef(x)[0, 1]), float(np.corrcoef(y)[0, 1]) if y.std(axis=1).min() > 0 else 0.0)
    return alike > config.min_mirror_correlation
