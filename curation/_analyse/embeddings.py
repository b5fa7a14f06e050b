"""One embedding for each lane, from a few good census frames."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation._analyse.census import Census
from faceloom.curation.character._character import face_height_px
from faceloom.curation.character._recognition import Embedder
from faceloom.curation.crop._neighbours import boxes_to_array
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import Box, Face

FRAMES = 7
"""More frames, or choosing the sharpest, gain little."""
_FULL_PX = 100.0  # the network sees no more of a larger face


@dataclass(frozen=True, eq=False)
class FaceObservation:
    """A ``face`` in the census frame at ``time_s``, and how far it is turned from the camera."""

    time_s: float
    face: Face
    height_px: float
    turn_deg: float

    @property
    def worth(self) -> float:
        """1 for a large face that looks at the camera."""
        return min(self.height_px / _FULL_PX, 1.0) * (1 - self.turn_deg / 180) ** 2


@dataclass(frozen=True, eq=False)
class LaneObservations:
    """The lane that the ledger's stretches know by the first four fields, and the ``views`` to embed."""

    lane: int
    t0_s: float
    t1_s: float
    face: tuple[float, ...]
    views: Sequence[FaceObservation]


@dataclass(frozen=True, eq=False)
class LaneEmbedding:
    """A row of the table ``embeddings``; :data:`faceloom.shards._side_tables.people.EMBEDDING_COLUMNS` describes it."""

    lane: int
    t0_s: float
    t1_s: float
    face: np.ndarray
    network: str
    embedding: np.ndarray
    frames: int
    face_height_px: float
    turn_deg: float
    best_s: float
    best_box: np.ndarray
    stranger: np.ndarray | None


def select_best_observations(census: Census, canonical: CanonicalFace, most: int = FRAMES) -> list[FaceObservation]:
    """The best view of the main face in each of at ``most`` equal parts of the census frames that show it."""
    seen = [(float(time_s), face) for time_s, face in zip(census.cast.times_s, census.cast.main, strict=True) if face]
    points = np.array([face.points for _, face in seen])
    measured = (
        face_height_px(points, *census.size).tolist(),
        measure_head_turns_deg(points, census.size, canonical).tolist(),
    )
    views = [
        FaceObservation(time_s, face, height, turn)
        for (time_s, face), height, turn in zip(seen, *measured, strict=True)
    ]
    parts = np.array_split(np.arange(len(views)), min(most, len(views)))
    return [max((views[at] for at in part), key=lambda view: view.worth) for part in parts]


def measure_head_turns_deg(points: np.ndarray, size: tuple[int, int], canonical: CanonicalFace) -> np.ndarray:
    """How far the faces with ``points[N, 478, 3]`` in a picture of ``size`` are turned from the camera: ``[N]``."""
    pose = metric_landmarks(points, *size, canonical, only=[0]).pose.astype(np.float64)
    ahead = pose[:, :3, 2]
    place = pose[:, :3, 3]
    cosines = -(ahead * place).sum(axis=1) / np.linalg.norm(ahead, axis=1) / np.linalg.norm(place, axis=1)
    return np.asarray(np.degrees(np.arccos(cosines.clip(-1, 1))))


def embed_lanes(
    lanes: Sequence[LaneObservations], frames: Iterable[tuple[float, np.ndarray]], embedder: Embedder, zero_s: float
) -> list[LaneEmbedding]:
    """Those of ``lanes``, in one pass over ``frames``: the times of their views, each with its uint8 RGB ``[H, W, 3]``.

    ``zero_s`` is the time of the source's first frame.
    """
    views = [view for lane in lanes for view in lane.views]
    size = (0, 0)
    found: dict[FaceObservation, np.ndarray] = {}
    for time_s, frame in frames:
        found |= {view: embedder.embed(frame, view.face) for view in views if view.time_s == time_s}
        size = frame.shape[1], frame.shape[0]
    rows = []
    for lane in lanes:
        each = np.array([found[view] for view in lane.views])
        own, foreign = _sorted_out(each, embedder.stranger_distance)
        used = [view for view, taken in zip(lane.views, own, strict=True) if taken]
        best = max(used, key=lambda view: view.worth)
        rows.append(
            LaneEmbedding(
                lane.lane,
                lane.t0_s,
                lane.t1_s,
                np.array(lane.face),
                embedder.name,
                embedder.mean(each[own]),
                len(used),
                float(np.median([view.height_px for view in used])),
                float(np.median([view.turn_deg for view in used])),
                round(best.time_s - zero_s, 6),
                np.array(normalise_box(best.face.box, size)),
                embedder.mean(each[foreign]) if foreign.any() else None,
            )
        )
    return rows


def normalise_box(box: Box, size: tuple[int, int]) -> tuple[float, ...]:
    """x0, y0, x1 and y1 as shares of a frame of ``size``."""
    return tuple((boxes_to_array([box])[0] / np.tile(size, 2)).clip(0, 1).round(3).tolist())


def _sorted_out(embeddings: np.ndarray, limit: float) -> tuple[np.ndarray, np.ndarray]:
    """Which of ``embeddings[N, D]`` show the lane's usual face, and which another one; bool ``[N]`` each.

    If a cut was missed, the mean of two people would be neither's, and might be a third one's.
    """
    apart = np.linalg.norm(embeddings[:, None] - embeddings, axis=2)
    usual = int(np.nan_to_num(apart, nan=2 * limit).sum(axis=1).argmin())
    own = apart[usual] <= limit
    own[usual] = True
    far = apart[usual] > limit
    # One odd frame is more often a hand or a blur.
    return own, far & ((apart[:, far] <= limit).sum(axis=1) > 1)
