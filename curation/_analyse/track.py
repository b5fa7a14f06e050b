"""Follows the main character's face at the analysis rate: 478 landmarks, 52 blendshapes and a pose per frame."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import cv2
import numpy as np

from faceloom.curation._analyse.pictures import FrameThumbnails
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._quality.quality import _measure_head_change, face_sharpness, thumbnail
from faceloom.curation._shots.shots import CutFinder, DissolveFinder
from faceloom.curation.character._character import Cast
from faceloom.curation.character._continuity import VIEW_SHAPE, at_breaks, leaping, movements
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.character._leap_marks import leap_marks
from faceloom.curation.character._likeness import face_hash
from faceloom.curation.character._recognition import Recogniser
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.occlusion import skin_colours, skin_points
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks, pieces
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.shards._side_tables.signatures import LOOKS_PER_S

_RECOGNITIONS_S = 2.0  # eight per window

TRACK_BYTES = 10_000
"""About what a track takes per analysed frame."""


@dataclass(frozen=True)
class Track:
    """One face over the T analysed frames of a clip.

    ``record`` holds NaN where the face was not found. ``rigid[T, B, 3]`` are the points that no expression moves, in cm in
    canonical space. The others can be computed again, because an hour of them would take 250 MB.
    ``starts[T]`` is True where a frame does not continue the previous one: at a cut, at a leap of the face, in each frame of
    a dissolve and in the frame after it. ``change[T]`` is how much the picture differs from the previous one (0 to 255,
    infinite for the first). ``sharpness[T]`` is that of the face, and ``skin[T, P, 3]`` and ``forehead[T, Q, 3]`` are its
    colours; all three are NaN without a face. ``embeddings`` say whose face it is: ``[D]`` for each frame that a recognition
    network has seen. ``hashes`` are those of the face in each half second that shows it. ``leap_marks`` say under which other
    limits shots would end elsewhere.
    """

    record: LandmarkRecord
    rigid: np.ndarray
    starts: np.ndarray
    change: np.ndarray
    sharpness: np.ndarray
    skin: np.ndarray
    forehead: np.ndarray
    embeddings: Mapping[int, np.ndarray]
    hashes: Mapping[int, int]
    cuts: int
    dissolves: int
    leaps: int
    leap_marks: list[float]
    _face_change: np.ndarray | None = None
    """Like ``change``, around the face alone; infinite without one."""
    _views: np.ndarray | None = None
    """Those of the :class:`Sightings`."""


@dataclass(frozen=True)
class Sightings:
    """What the T frames at ``times_s`` show of one face, before any limit is applied. Most fields are those of a track.

    ``jumped[T]`` marks frames where the face was found somewhere else, and ``mixed[T]`` those of a dissolve. ``cuts`` begin
    a shot. ``views[T, 18, 32]`` are tiny grey pictures. ``colours[T, P + Q, 3]`` are those of skin and forehead.
    """

    times_s: np.ndarray
    record: LandmarkRecord
    rigid: np.ndarray
    jumped: np.ndarray
    mixed: np.ndarray
    cuts: list[int]
    change: np.ndarray
    face_change: np.ndarray
    views: np.ndarray
    sharpness: np.ndarray
    colours: np.ndarray
    embeddings: Mapping[int, np.ndarray]
    hashes: Mapping[int, int]


def follow(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    fps: float,
    cast: Cast,
    finder: FaceFinder,
    canonical: CanonicalFace,
    size: tuple[int, int],
    config: CurationConfig,
    one_shot: bool = False,
    recogniser: Recogniser | None = None,
    panel: Region | None = None,
) -> Track:
    """The track of what :func:`sight` finds."""
    seen = sight(frames, times_s, fps, cast, finder, canonical, size, config, one_shot, recogniser, panel)
    return track_of(seen, canonical, config)


def sight(
    frames: Iterable[np.ndarray],
    times_s: np.ndarray,
    fps: float,
    cast: Cast,
    finder: FaceFinder,
    canonical: CanonicalFace,
    size: tuple[int, int],
    config: CurationConfig,
    one_shot: bool = False,
    recogniser: Recogniser | None = None,
    panel: Region | None = None,
    _whole: FrameThumbnails | None = None,
) -> Sightings:
    """Find the main face of the ``cast`` in every frame (uint8 RGB, shown at ``times_s[T]``, ``size`` = width, height).

    In each frame, the search starts at the face's last position, or else where the census expects it. Results are not
    smoothed, because at 12 fps a blink is one frame. ``one_shot`` says that the frames are known to be one shot, so there is
    no search for cuts and dissolves. The ``recogniser`` sees the face twice a second. A ``panel`` of a split screen
    has a camera of its own: poses refer to that, and changes of the picture are measured there.
    ``_whole`` has those of the whole frames, if they are known.
    """
    width, height = size
    x, y, w, h = panel or (0, 0, *size)
    count = len(times_s)
    points = np.full((count, POINTS, 3), np.nan, np.float32)
    blendshapes = np.full((count, BLENDSHAPES), np.nan, np.float32)
    jumped = np.zeros(count, bool)
    face_change = np.full(count, np.inf)
    pictures = _whole if _whole and one_shot and (w, h) == size else FrameThumbnails()
    sharpness = np.full(count, np.nan)
    skin, forehead = skin_points(canonical)
    colours = np.full(
        (count, len(skin) + len(forehead), 3), np.nan, np.float16
    )  # exact for pixels, and an hour is long
    embeddings: dict[int, np.ndarray] = {}
    hashes: dict[int, int] = {}
    every = max(1, round(fps / _RECOGNITIONS_S))
    cuts = CutFinder(fps, config.shots)
    dissolves = DissolveFinder(config.shots)
    previous: Box | None = None
    face: Face | None = None
    last: np.ndarray | None = None
    for i, frame in enumerate(frames):
        if pictures is not _whole:
            small = thumbnail(np.ascontiguousarray(frame[y : y + h, x : x + w]))
            grey = cv2.cvtColor(small, cv2.COLOR_RGB2GRAY).astype(np.float32)
            pictures.add(grey)
            if not one_shot:
                cuts.add(small)
                dissolves.add(grey)
        if last is not None and face is not None:
            face_change[i] = _measure_head_change(face.box, last, frame)
        last = frame
        face, kept = _search(frame, float(times_s[i]), previous, face if config.census.rest else None, cast, finder)
        jumped[i] = face is not None and previous is not None and not kept
        if face is not None:
            points[i], blendshapes[i] = face.points, face.blendshapes
            previous = face.box
            sharpness[i] = face_sharpness(frame, face.box)
            colours[i] = skin_colours(frame, face, np.concatenate([skin, forehead]))
            look = int((times_s[i] - times_s[0]) * LOOKS_PER_S)
            if look not in hashes:
                hashes[look] = face_hash(frame, face)
            if recogniser is not None and i % every == 0:
                embeddings[i] = recogniser.embed(frame, face)
    pose = np.empty((count, 4, 4), np.float32)
    rigid = np.empty((count, len(canonical.basis), 3), np.float32)
    for piece in pieces(count):
        seen = points[piece]
        if panel is not None:
            seen = ((seen * [width, height, width] - [x, y, 0]) / [w, h, w]).astype(np.float32)
        fitted = metric_landmarks(seen, w, h, canonical, only=canonical.basis)
        pose[piece], rigid[piece] = fitted
    found = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    record = LandmarkRecord(points, blendshapes, pose, found, width, height)
    mixed = dissolves.frames() if not one_shot else np.zeros(count, bool)
    changes = np.array(pictures.changes), face_change, np.array(pictures.views, np.uint8).reshape(-1, *VIEW_SHAPE)
    return Sightings(
        times_s, record, rigid, jumped, mixed, cuts.cuts(), *changes, sharpness, colours, embeddings, hashes
    )


def track_of(seen: Sightings, canonical: CanonicalFace, config: CurationConfig) -> Track:
    """``seen``, divided wherever a frame does not continue the one before."""
    jumped = seen.jumped.copy()
    if config.character.rejoin:  # a face that was lost for long is found elsewhere without any cut
        for start, stop in runs_of(~seen.record.found):
            jumped[stop : stop + 1] &= stop - start <= config.character.max_gap
    starts = jumped | seen.mixed | np.concatenate([[False], seen.mixed[:-1]])
    starts[seen.cuts] = True
    moved = movements(seen.record, seen.rigid, np.arange(seen.rigid.shape[1]))
    pictures = seen.change, seen.views, seen.cuts
    leapt = at_breaks(leaping(moved, config.continuity), *pictures, config.continuity)
    skin, forehead = np.split(seen.colours, [len(skin_points(canonical)[0])], axis=1)
    return Track(
        seen.record,
        seen.rigid,
        starts | leapt,
        seen.change,
        seen.sharpness,
        skin,
        forehead,
        seen.embeddings,
        seen.hashes,
        len(seen.cuts),
        len(runs_of(seen.mixed)),
        int(leapt.sum()),
        leap_marks(moved, *pictures, starts, config.continuity),
        seen.face_change,
        seen.views,
    )


def _search(
    frame: np.ndarray, time_s: float, previous: Box | None, before: Face | None, cast: Cast, finder: FaceFinder
) -> tuple[Face | None, bool]:
    """The face, and whether it continues the ``previous`` one. With the face ``before``, the detector may rest."""
    known = cast.at(time_s)  # a census frame need not be searched again
    if known is not None and not known.enlarged and (previous is None or known.box.continues(previous)):
        return known, previous is not None
    if previous is not None:
        face = (before and finder._track_without_detector(frame, before)) or finder.follow(frame, previous)
        if face is not None:
            return face, True
    expected = cast.expected(time_s)
    if expected is None:
        return None, False
    face = finder.follow(frame, expected)
    return face, face is not None and previous is not None and face.box.continues(previous)
