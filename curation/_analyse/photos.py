"""Analyses a photo: a census of one frame, and a lane with an embedding for each face."""

from dataclasses import astuple, replace
from functools import cache, partial

import numpy as np

from faceloom.curation._analyse.driving import open_face_finder
from faceloom.curation._analyse.embeddings import (
    FaceObservation,
    LaneEmbedding,
    LaneObservations,
    embed_lanes,
    measure_head_turns_deg,
    normalise_box,
)
from faceloom.curation._analyse.looks import CensusFrames
from faceloom.curation._analyse.parts import SourceSegment
from faceloom.curation._analyse.people import _select_track_in_box
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._analyse.store import AnalysisStore
from faceloom.curation._analyse.tables import CENSUS_TABLE, LANE_EMBEDDINGS_TABLE, PARTS
from faceloom.curation._analyse.tools import FaceTools
from faceloom.curation._overlays.bars import content_of
from faceloom.curation.character._character import face_height_px
from faceloom.curation.character._faces import FaceFinder
from faceloom.curation.character._recognition import Embedder
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage._photo_file import check_jpeg_damage, read_photo, shrink_photo
from faceloom.curation.footage.video import Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.model_files import _silhouette_weights, census_weights
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, Face
from faceloom.landmarks.record import LandmarkRecord
from faceloom.shards._format.photos import PHOTO_DURATION_S, PHOTO_RULE
from faceloom.weights.models import sha256_of

_LEAST_PX = 40


def analyse_photo(
    clip: Clip, probed: Probe, store: AnalysisStore, tools: FaceTools, config: CurationConfig
) -> list[tuple[float, ...]]:
    """The face of each lane, as shares of the photo. The ``store`` gets its analysis, in px of the whole photo.

    A copy of another file is not looked at. Raises :class:`VideoError` for a damaged file.
    """
    if clip.duplicate_of:
        return []
    size = probed.width, probed.height
    small = shrink_photo(probed)
    scale = small.width / probed.width
    read = cache(partial(read_photo, probed.path, (small.width, small.height)))

    def look() -> CensusFrames:
        check_jpeg_damage(probed.path)
        return _look_at(read(), size, tools)

    def embed(number: int, face: Face, embedder: Embedder) -> LaneEmbedding:
        seen_px = scale * float(face_height_px(face.points, *size))
        turn_deg = float(measure_head_turns_deg(face.points[None], size, tools.canonical)[0])
        view = FaceObservation(0.0, replace(face, box=_scale(face.box, scale)), seen_px, turn_deg)
        lane = LaneObservations(number, 0.0, PHOTO_DURATION_S, normalise_box(face.box, size), [view])
        return embed_lanes([lane], [(0.0, read())], embedder, 0.0)[0]

    networks = [config.landmarks.runtime, *map(sha256_of, [*census_weights(config), *_silhouette_weights(config)])]
    settings = (
        config.census.model_dump(mode="json", exclude={"fps", "rest", "skim"}),
        config.character.min_face_window_share,
    )
    (faces,) = store.get(CENSUS_TABLE, [PHOTO_RULE, networks, settings], look).faces
    part = SourceSegment(
        probed,
        Sampling(np.zeros(1, np.int64), probed.pts_s, 1 / PHOTO_DURATION_S, 0.0),
        {"source_fps": 1 / PHOTO_DURATION_S},
    )
    store.record_result(PARTS, PHOTO_RULE, (store.source or "", part))
    if clip.box and faces:
        faces = [track[0] for track in _select_track_in_box([{0: face} for face in faces], clip.box, size)]
    faces = sorted(faces, key=lambda face: face.box.centre)
    if (embedder := tools._embedder) is not None:
        for number, face in enumerate(faces):
            inputs = [number, face.points, embedder.name, Embedder.sha256_of(embedder.name)]
            store.get(LANE_EMBEDDINGS_TABLE, inputs, partial(embed, number, face, embedder))
    return [normalise_box(face.box, size) for face in faces]


def _look_at(copy: np.ndarray, size: tuple[int, int], tools: FaceTools) -> CensusFrames:
    """What the smaller ``copy`` shows, in px of a photo of ``size``."""
    scale = max(size) / max(copy.shape[:2])
    found = _find_faces(copy, tools.finder) if min(copy.shape[:2]) >= _LEAST_PX else []
    faces = [replace(face, box=_scale(face.box, scale), _sighting=None) for face in found]
    beside = None
    if tools._silhouettes is not None:
        boxes = tools._silhouettes.find_other_people(copy, found).values()
        beside = {id(face): [_scale(box, scale) for box in own] for face, own in zip(faces, boxes, strict=True)}
    content = np.multiply(content_of([copy]), size * 2) // (copy.shape[1::-1] * 2) if faces else np.array([0, 0, *size])
    return CensusFrames(np.zeros(1), [faces], size, tuple(content.tolist()), beside)


def find_portrait(picture: np.ndarray, reader: FaceReader) -> tuple[LandmarkRecord, list[Face]]:
    """Search ``picture`` (uint8 RGB) as a build searches photos. Returns the largest face's record, and all faces.

    Raises :class:`UserError`, without a file name, if there is none.
    """
    with open_face_finder() as finder:
        faces = _find_faces(picture, finder) if min(picture.shape[:2]) >= _LEAST_PX else []
    try:
        return reader.still(picture), faces  # first, so that a portrait keeps the landmarks that the releases gave it
    except UserError:
        if not faces:
            raise UserError(
                "no face found; the person must look towards the camera; if the face is far away, crop the picture"
            ) from None
    return reader._record_face(picture, faces[0]), faces


def _find_faces(picture: np.ndarray, finder: FaceFinder) -> list[Face]:
    """Largest first."""
    faces = finder.census(picture)
    if not faces:  # the detector misses a face that fills the picture
        height, width = picture.shape[:2]
        margin = min(width, height) // 2
        sides = np.array([width, height, width])
        for face in finder.census(np.pad(picture, ((margin, margin), (margin, margin), (0, 0)))):
            points = (face.points * (sides + 2 * margin) - (margin, margin, 0)) / sides
            box = Box(*(side - margin for side in astuple(face.box)))
            faces.append(replace(face, points=points.astype(np.float32), box=box))
    return finder._add_small_faces(picture, faces)


def _scale(box: Box, factor: float) -> Box:
    return Box(*(side * factor for side in astuple(box)))
