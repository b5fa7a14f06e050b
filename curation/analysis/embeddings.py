"""Compute one face recognition embedding per face track, by averaging over a few good census frames.

The embeddings serve to recognise the same person in other shots and videos.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np

from faceloom.curation.analysis.census import Census
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.character.recognition import Embedder, measure_similarity
from faceloom.curation.crop.neighbours import boxes_to_array
from faceloom.curation.motion.geometry import measure_turns_deg
from faceloom.landmarks.geometry import CanonicalFace
from faceloom.landmarks.landmarker import Box, Face

FRAMES = 7
"""The maximum number of frames that are embedded per face track. Using more, or the sharpest ones, gains little."""
_FULL_DETAIL_HEIGHT_PX = 100.0
"""The face height above which the recognition model sees no further detail."""


@dataclass(frozen=True, eq=False)
class FaceObservation:
    """One face in one census frame.

    Attributes:
        time_s: The time of the frame, on the file's clock.
        height_px: The height of the face from forehead to chin.
        turn_deg: How far the face is turned away from the camera.
    """

    time_s: float
    face: Face
    height_px: float
    turn_deg: float

    @property
    def recognition_quality(self) -> float:
        """How well the face suits recognition, from 0 to 1. A large face that looks at the camera scores 1."""
        return min(self.height_px / _FULL_DETAIL_HEIGHT_PX, 1.0) * (1 - self.turn_deg / 180) ** 2


@dataclass(frozen=True, eq=False)
class FaceTrackObservations:
    """The observations from which a face track's embedding is computed.

    The first four fields identify the face track in the ``stretches`` column of the ledger.

    Attributes:
        face_track: The face track's number within its shot.
        t0_s: The start of the face track, counted from the source's first frame.
        t1_s: The end of the face track, counted in the same way.
        face: The face's median box ``(x0, y0, x1, y1)``, as fractions of the frame.
        views: The observations to embed.
    """

    face_track: int
    t0_s: float
    t1_s: float
    face: tuple[float, ...]
    views: Sequence[FaceObservation]


@dataclass(frozen=True, eq=False)
class FaceTrackEmbedding:
    """The embedding of one face track, which is a row of the stored table ``embeddings``.

    The first four fields are those of :class:`FaceTrackObservations`. The columns are declared in
    :data:`faceloom.shards.side_tables.people.EMBEDDING_COLUMNS`.

    Attributes:
        network: The name of the recognition model.
        embedding: The mean embedding of the frames that show the face track's usual face, ``[D]``.
        frames: The number of these frames.
        face_height_px: The median height of the face in them.
        turn_deg: The median angle between the face and the camera in them.
        best_s: The time of the best of them, counted from the source's first frame.
        best_box: The face's box ``(x0, y0, x1, y1)`` at that time, as fractions of the frame.
        stranger: The mean embedding of the frames that seem to show somebody else. None unless there are at least two.
    """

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

    def measure_stranger_similarity(self, face_track_fraction: float) -> float | None:
        """Return the similarity of the track's two faces if both must appear in a span of it, and None otherwise.

        Args:
            face_track_fraction: The fraction of the face track's frames that the span covers.
        """
        # One frame was embedded from each of up to ``FRAMES`` equal parts of the face track. It is not recorded which
        # of these frames show the second face, but at least two do. They cannot both lie outside a span that lacks at
        # most one part. A shorter span may show only one face, because the person has probably changed at the cut where
        # the span ends.
        if self.stranger is None or face_track_fraction < 1 - 1 / FRAMES:
            return None
        return measure_similarity(self.embedding, self.stranger, self.network)


def select_best_observations(census: Census, canonical: CanonicalFace) -> list[FaceObservation]:
    """Split the census frames that show the main face into consecutive groups, and return the best observation of each.

    There are at most :data:`FRAMES` groups, of nearly equal size.
    """
    timed_faces = [
        (float(time_s), face) for time_s, face in zip(census.cast.times_s, census.cast.main, strict=True) if face
    ]
    return select_among_faces(timed_faces, census.size, canonical, FRAMES)


def select_among_faces(
    timed_faces: Sequence[tuple[float, Face]],
    size: tuple[int, int],
    canonical: CanonicalFace,
    max_observations: int,
) -> list[FaceObservation]:
    """Split one person's detections into consecutive groups, and return the best observation of each.

    Args:
        timed_faces: The time and the face of each detection, in chronological order.
        size: The width and height of the frames.
    """
    points = np.array([face.points for _, face in timed_faces])
    heights_px = face_height_px(points, *size).tolist()
    turns_deg = measure_turns_deg(points, size, canonical).tolist()
    observations = [
        FaceObservation(time_s, face, height, turn)
        for (time_s, face), height, turn in zip(timed_faces, heights_px, turns_deg, strict=True)
    ]
    groups = np.array_split(np.arange(len(observations)), min(max_observations, len(observations)))
    return [
        max((observations[index] for index in group), key=lambda observation: observation.recognition_quality)
        for group in groups
    ]


def embed_face_tracks(
    face_tracks: Sequence[FaceTrackObservations],
    frames: Iterable[tuple[float, np.ndarray]],
    embedder: Embedder,
    zero_s: float,
) -> list[FaceTrackEmbedding]:
    """Return the embedding of each face track, in one pass over the frames.

    Args:
        frames: For each time at which a face track has an observation, that time and the frame as uint8 RGB
            ``[H, W, 3]``.
        zero_s: The time of the source's first frame, on the file's clock.
    """
    observations = [observation for face_track in face_tracks for observation in face_track.views]
    size = (0, 0)
    embedding_by_observation: dict[FaceObservation, np.ndarray] = {}
    for time_s, frame in frames:
        embedding_by_observation |= {
            observation: embedder.embed(frame, observation.face)
            for observation in observations
            if observation.time_s == time_s
        }
        size = frame.shape[1], frame.shape[0]

    rows = []
    for face_track in face_tracks:
        embeddings = np.array([embedding_by_observation[observation] for observation in face_track.views])
        is_usual, is_stranger = _separate_strangers(embeddings, embedder.stranger_distance)
        usual_observations = [
            observation for observation, is_used in zip(face_track.views, is_usual, strict=True) if is_used
        ]
        best = max(usual_observations, key=lambda observation: observation.recognition_quality)
        rows.append(
            FaceTrackEmbedding(
                face_track.face_track,
                face_track.t0_s,
                face_track.t1_s,
                np.array(face_track.face),
                embedder.name,
                embedder.mean(embeddings[is_usual]),
                len(usual_observations),
                float(np.median([observation.height_px for observation in usual_observations])),
                float(np.median([observation.turn_deg for observation in usual_observations])),
                round(best.time_s - zero_s, 6),
                np.array(normalise_box(best.face.box, size)),
                embedder.mean(embeddings[is_stranger]) if is_stranger.any() else None,
            )
        )
    return rows


def normalise_box(box: Box, size: tuple[int, int]) -> tuple[float, ...]:
    """Return ``(x0, y0, x1, y1)`` as fractions of the frame's ``size``, clipped to the frame and rounded to three places."""
    return tuple((boxes_to_array([box])[0] / np.tile(size, 2)).clip(0, 1).round(3).tolist())


def _separate_strangers(embeddings: np.ndarray, max_distance: float) -> tuple[np.ndarray, np.ndarray]:
    """Return two bool ``[N]`` masks for ``embeddings[N, D]``: the track's usual face, and another face.

    If a cut was missed, the mean of two people would match neither of them, and might match a third person. The usual
    face is whatever lies within ``max_distance`` of the most central embedding.
    """
    distances = np.linalg.norm(embeddings[:, None] - embeddings, axis=2)

    # A distance is NaN if an embedding is. It counts as far for the choice of the centre, and such an embedding is in
    # neither mask, unless it is the centre itself.
    medoid = int(np.nan_to_num(distances, nan=2 * max_distance).sum(axis=1).argmin())
    is_usual = distances[medoid] <= max_distance
    is_usual[medoid] = True
    is_far = distances[medoid] > max_distance
    # A single outlier is more often a hand or a blur, so a stranger needs a second, similar outlier.
    return is_usual, is_far & ((distances[:, is_far] <= max_distance).sum(axis=1) > 1)
