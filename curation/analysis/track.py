"""Track one face through the analysed frames, with 478 landmarks, 52 blendshapes and a head pose per frame.

Tracking has two stages. :func:`track_face_in_frames` reads the pixels and returns raw :class:`Sightings`, which can be
cached. :func:`make_track` then applies the configured thresholds to find where the track breaks, and returns a
:class:`Track`.

A *leap* is a change of pose, expression or head shape between two frames that is too large for one continuous face.
``a.continues(b)`` says that two boxes are so alike in place and size that they can show the same face.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

import cv2
import numpy as np

from faceloom.curation.analysis.pictures import FrameThumbnails
from faceloom.curation.character.continuity import VIEW_SHAPE, at_breaks, find_large_movements, movements
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.likeness import face_hash
from faceloom.curation.character.main_person import Cast
from faceloom.curation.character.recognition import Recogniser
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.occlusion import skin_colours, skin_points
from faceloom.curation.quality.quality import face_sharpness, measure_head_change, thumbnail
from faceloom.curation.shots.shots import CutFinder, DissolveFinder
from faceloom.landmarks.geometry import CanonicalFace, iter_frame_chunks
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.landmarker import Box, Face, Region
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.landmarks.runs import find_runs
from faceloom.shards.side_tables.signatures import LOOKS_PER_S

_EMBEDDINGS_PER_S = 2.0
"""How often the recognition model sees the face. This gives eight embeddings in a window of four seconds."""

TRACK_BYTES = 10_000
"""The approximate memory that a track takes per analysed frame."""


@dataclass(frozen=True)
class Track:
    """One face over T analysed frames, and the places where it does not continue.

    Attributes:
        record: The landmarks, blendshapes and poses. They are NaN where the face was not found.
        rigid: The points that no expression moves, in cm in the canonical face's space, ``[T, B, 3]``. The other points
            are not kept in this space, because an hour of them would take 250 MB; they can be computed again.
        starts: True where a frame does not continue the previous one, ``[T]``: at a cut, at a jump or leap of the face,
            in each frame of a dissolve, and in the frame after it.
        change: How much the image differs from the previous one, from 0 to 255, ``[T]``. It is infinite for the first
            frame.
        sharpness: The sharpness of the face, ``[T]``. NaN without a face.
        skin: The colours at points on the skin, ``[T, P, 3]``. NaN without a face.
        forehead: The colours at points on the forehead, ``[T, Q, 3]``. NaN without a face.
        embeddings: The identity embedding ``[D]`` of each frame that a recognition model has seen, by frame index.
        hashes: A perceptual hash of the face for each interval of ``1 / LOOKS_PER_S`` seconds that shows it, by interval.
        cuts: The number of cuts.
        dissolves: The number of dissolves.
        leaps: The number of leaps that break the track.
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
    face_change: np.ndarray | None = None
    """How much the area around the face differs from the previous frame, ``[T]``. Infinite if that frame has no face."""
    views: np.ndarray | None = None
    """A tiny grey image of each frame, ``[T, 18, 32]``."""


@dataclass(frozen=True)
class Sightings:
    """The raw results of tracking one face through T frames, before the continuity thresholds are applied.

    The fields that are not listed here are described in :class:`Track`.

    Attributes:
        times_s: The times of the frames, ``[T]``.
        jumped: True where the face was found in a place that does not continue its last position, ``[T]``.
        mixed: True in the frames of a dissolve, ``[T]``.
        cuts: The frames at which a new shot begins.
        face_change: How much the area around the face differs from the previous frame, ``[T]``.
        views: A tiny grey image of each frame, ``[T, 18, 32]``.
        colours: The colours of the skin points, followed by those of the forehead points, ``[T, P + Q, 3]``.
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


def track_face_in_frames(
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
    whole: FrameThumbnails | None = None,
    round_points: Callable[[np.ndarray], np.ndarray] | None = None,
) -> Sightings:
    """Find the main face of ``cast`` in every frame, and measure it and the image around it.

    In each frame, the search starts at the face's last position, or else where the census expects it. The results are
    not smoothed, because at 12 fps a blink is a single frame. Lips that the mesh has parted by mistake are corrected.

    Args:
        frames: The T frames, as uint8 RGB.
        times_s: Their times, ``[T]``.
        size: Their width and height.
        one_shot: The frames are known to be one shot, so do not search for cuts and dissolves.
        recogniser: Computes an identity embedding of the face twice a second.
        panel: The face's rectangle of a split screen. It has a camera of its own, so poses refer to it, and image
            changes are measured within it.
        whole: The thumbnails of the whole frames, if they are already known.
        round_points: Rounds the landmarks ``[T, 478, 3]``, before the poses are fitted to them.
    """
    width, height = size
    x, y, w, h = panel or (0, 0, *size)
    num_frames = len(times_s)
    points = np.full((num_frames, POINTS, 3), np.nan, np.float32)
    blendshapes = np.full((num_frames, BLENDSHAPES), np.nan, np.float32)
    jumped = np.zeros(num_frames, bool)
    face_change = np.full(num_frames, np.inf)

    # The known thumbnails cannot serve for a panel, or if the cut detectors must be fed.
    thumbnails = whole if whole and one_shot and (w, h) == size else FrameThumbnails()
    sharpness = np.full(num_frames, np.nan)
    skin_indices, forehead_indices = skin_points(canonical)
    # float16 holds pixel values exactly, and saves memory on a long video.
    colours = np.full((num_frames, len(skin_indices) + len(forehead_indices), 3), np.nan, np.float16)
    embeddings: dict[int, np.ndarray] = {}
    hashes: dict[int, int] = {}
    embedding_stride = max(1, round(fps / _EMBEDDINGS_PER_S))
    cut_finder = CutFinder(config.shots)
    dissolve_finder = DissolveFinder(config.shots)
    lip_corrector = finder.landmarker.create_lip_corrector(fps, config.weights)
    previous_box: Box | None = None
    face: Face | None = None
    previous_frame: np.ndarray | None = None
    for i, frame in enumerate(frames):
        if thumbnails is not whole:
            small_frame = thumbnail(np.ascontiguousarray(frame[y : y + h, x : x + w]))
            grey = cv2.cvtColor(small_frame, cv2.COLOR_RGB2GRAY).astype(np.float32)
            thumbnails.add(grey)
            if not one_shot:
                cut_finder.add(small_frame)
                dissolve_finder.add(grey)
        if previous_frame is not None and face is not None:
            face_change[i] = measure_head_change(face.box, previous_frame, frame)
        previous_frame = frame

        # With ``census.rest``, the detector is skipped while the face stays in place.
        face, continues = _search(
            frame, float(times_s[i]), previous_box, face if config.census.rest else None, cast, finder
        )
        jumped[i] = face is not None and previous_box is not None and not continues
        if face is not None:
            points[i] = face.points
            blendshapes[i] = face.blendshapes
            lip_corrector.add(i, frame, face.points)
            previous_box = face.box
            sharpness[i] = face_sharpness(frame, face.box)
            colours[i] = skin_colours(frame, face, np.concatenate([skin_indices, forehead_indices]))

            # Hash the first face of each interval. The hashes serve to find copies of this footage in other files.
            interval = int((times_s[i] - times_s[0]) * LOOKS_PER_S)
            if interval not in hashes:
                hashes[interval] = face_hash(frame, face)
            if recogniser is not None and i % embedding_stride == 0:
                embeddings[i] = recogniser.embed(frame, face)

    lip_corrector.correct(points, blendshapes)
    if round_points is not None:
        points = round_points(points)
    pose, rigid = _fit_heads(points, size, panel, canonical)
    face_found = np.asarray(np.isfinite(pose).all(axis=(1, 2)))
    record = LandmarkRecord(points, blendshapes, pose, face_found, width, height)
    is_dissolve = dissolve_finder.frames() if not one_shot else np.zeros(num_frames, bool)
    change = np.array(thumbnails.changes)
    views = np.array(thumbnails.views, np.uint8).reshape(-1, *VIEW_SHAPE)
    return Sightings(
        times_s,
        record,
        rigid,
        jumped,
        is_dissolve,
        cut_finder.cuts(),
        change,
        face_change,
        views,
        sharpness,
        colours,
        embeddings,
        hashes,
    )


def refit_sightings(sightings: Sightings, panel: Region | None, canonical: CanonicalFace) -> Sightings:
    """Return the sightings with their poses and rigid points fitted anew to their landmarks. This needs no pixels.

    Args:
        panel: The face's rectangle of a split screen, as in :func:`track_face_in_frames`.
    """
    record = sightings.record
    pose, rigid = _fit_heads(record.points, (record.width, record.height), panel, canonical)
    return replace(sightings, record=replace(record, pose=pose), rigid=rigid)


def make_track(seen: Sightings, canonical: CanonicalFace, config: CurationConfig) -> Track:
    """Turn raw sightings into a track, by marking each frame that does not continue the previous one."""
    jumped = seen.jumped.copy()
    # A face that was lost for long may reappear elsewhere without any cut, so that is not a jump.
    for start, stop in find_runs(~seen.record.found):
        jumped[stop : stop + 1] &= stop - start <= config.character.max_gap

    # Each frame of a dissolve begins a new span, and so does the frame after it.
    starts = jumped | seen.mixed | np.concatenate([[False], seen.mixed[:-1]])
    starts[seen.cuts] = True

    # A leap counts only where the image also changes more than usual, because blur makes lively faces leap too.
    face_movements = movements(seen.record, seen.rigid, np.arange(seen.rigid.shape[1]))
    is_leap = at_breaks(
        find_large_movements(face_movements, config.continuity), seen.change, seen.views, seen.cuts, config.continuity
    )
    skin, forehead = np.split(seen.colours, [len(skin_points(canonical)[0])], axis=1)
    return Track(
        seen.record,
        seen.rigid,
        starts | is_leap,
        seen.change,
        seen.sharpness,
        skin,
        forehead,
        seen.embeddings,
        seen.hashes,
        len(seen.cuts),
        len(find_runs(seen.mixed)),
        int(is_leap.sum()),
        seen.face_change,
        seen.views,
    )


def _fit_heads(
    points: np.ndarray, size: tuple[int, int], panel: Region | None, canonical: CanonicalFace
) -> tuple[np.ndarray, np.ndarray]:
    """Return the head poses ``[T, 4, 4]`` and the rigid points ``[T, B, 3]``, for the camera of the panel or the frame."""
    width, height = size
    x, y, w, h = panel or (0, 0, *size)
    pose = np.empty((len(points), 4, 4), np.float32)
    rigid = np.empty((len(points), len(canonical.basis), 3), np.float32)

    # Work in chunks, because the intermediate results are large.
    for chunk in iter_frame_chunks(len(points)):
        chunk_points = points[chunk]

        # Convert the landmarks from fractions of the frame to fractions of the panel.
        if panel is not None:
            chunk_points = ((chunk_points * [width, height, width] - [x, y, 0]) / [w, h, w]).astype(np.float32)
        pose[chunk], rigid[chunk] = fit_as_seen(chunk_points, w, h, canonical, only=canonical.basis)
    return pose, rigid


def _search(
    frame: np.ndarray,
    time_s: float,
    previous_box: Box | None,
    previous_face: Face | None,
    cast: Cast,
    finder: FaceFinder,
) -> tuple[Face | None, bool]:
    """Find the main face in one frame. Return it or None, and whether it continues the last position.

    Args:
        previous_box: Where the face was last found, if anywhere.
        previous_face: The face in the previous frame. If it is passed, tracking is first tried without the detector.
    """
    census_face = cast.at(time_s)  # A census frame need not be searched again.
    # But a face that was found in an enlarged image is not reused, because its landmarks come out slightly different.
    if (
        census_face is not None
        and not census_face.enlarged
        and (previous_box is None or census_face.box.continues(previous_box))
    ):
        return census_face, previous_box is not None

    # Search around the last position, and then around the box that is interpolated between the census frames.
    if previous_box is not None:
        face = (previous_face and finder.track_without_detector(frame, previous_face)) or finder.follow(
            frame, previous_box
        )
        if face is not None:
            return face, True
    expected_box = cast.expected(time_s)
    if expected_box is None:
        return None, False
    face = finder.follow(frame, expected_box)
    return face, face is not None and previous_box is not None and face.box.continues(previous_box)
