"""Analyse a photo as if it were a video with one frame, and find the face in a portrait.

A photo's census has a single frame. Each face becomes a face track, and may get a recognition embedding.
"""

from dataclasses import astuple, replace
from functools import cache, partial

import numpy as np

from faceloom.curation.analysis.census_scan import CensusFrames
from faceloom.curation.analysis.driving_face import open_face_finder
from faceloom.curation.analysis.embeddings import (
    FaceObservation,
    FaceTrackEmbedding,
    FaceTrackObservations,
    embed_face_tracks,
    normalise_box,
)
from faceloom.curation.analysis.people import select_track_in_box
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.segments import SourceSegment
from faceloom.curation.analysis.store.cache import AnalysisStore
from faceloom.curation.analysis.store.tables import CENSUS_TABLE, FACE_TRACK_EMBEDDINGS_TABLE, SEGMENTS
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.character.recognition import Embedder
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.motion.geometry import POSE_TAGS, measure_turns_deg
from faceloom.curation.overlays.bars import find_content_region
from faceloom.curation.planning.model_files import census_weights, silhouette_weights
from faceloom.errors import UserError
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.landmarker import Box, Face
from faceloom.landmarks.record import LandmarkRecord
from faceloom.shards.format.photos import PHOTO_DURATION_S, PHOTO_RULE
from faceloom.video.photo_file import check_jpeg_damage, read_photo, shrink_photo
from faceloom.video.probe import Probe
from faceloom.weights.models import sha256_of

_MIN_SIDE_PX = 40
"""An image with a shorter side than this is not searched for faces."""


def analyse_photo(
    clip: Clip, probed: Probe, store: AnalysisStore, tools: FaceTools, config: CurationConfig
) -> list[tuple[float, ...]]:
    """Detect and embed the faces of a photo, and save the results in ``store``, in pixels of the full-size photo.

    The models run on a smaller copy. A duplicate of another file is not analysed.

    Returns:
        Each face track's face box ``(x0, y0, x1, y1)`` as fractions of the photo, from left to right. If the manifest
        entry has a box, only the face in it is returned.

    Raises:
        VideoError: If the file is damaged.
    """
    if clip.duplicate_of:
        return []
    size = probed.width, probed.height
    small_probe = shrink_photo(probed)
    scale = small_probe.width / probed.width
    read_small_image = cache(partial(read_photo, probed.path, (small_probe.width, small_probe.height)))

    def scan() -> CensusFrames:
        check_jpeg_damage(probed.path)
        return _scan_photo(read_small_image(), size, tools)

    def embed(face_track_number: int, face: Face, embedder: Embedder) -> FaceTrackEmbedding:
        height_px = scale * float(face_height_px(face.points, *size))
        turn_deg = float(measure_turns_deg(face.points[None], size, tools.canonical)[0])
        observation = FaceObservation(0.0, replace(face, box=_scale_box(face.box, scale)), height_px, turn_deg)
        face_track = FaceTrackObservations(
            face_track_number, 0.0, PHOTO_DURATION_S, normalise_box(face.box, size), [observation]
        )
        return embed_face_tracks([face_track], [(0.0, read_small_image())], embedder, 0.0)[0]

    model_keys = [config.landmarks.runtime, *map(sha256_of, [*census_weights(config), *silhouette_weights(config)])]

    # The census settings that are left out of the key apply only to a sequence of frames.
    settings = (
        config.census.model_dump(mode="json", exclude={"fps", "rest"}),
        config.character.min_face_window_share,
    )
    (faces,) = store.get(CENSUS_TABLE, [PHOTO_RULE, model_keys, settings], scan).faces

    # Store the photo as a segment with one frame, as for a video. The frame rate makes that frame last
    # ``PHOTO_DURATION_S``, which is not 0, because an empty time span would match nothing. ``PHOTO_RULE``, the word
    # "photo", takes the place of the frame times in both keys.
    segment = SourceSegment(
        probed,
        Sampling(np.zeros(1, np.int64), probed.pts_s, 1 / PHOTO_DURATION_S, 0.0),
        {"source_fps": 1 / PHOTO_DURATION_S},
    )
    store.record_result(SEGMENTS, PHOTO_RULE, (store.source or "", segment))

    # Treat each face as a track of one frame, to choose among them as in a video.
    if clip.box and faces:
        faces = [track[0] for track in select_track_in_box([{0: face} for face in faces], clip.box, size)]
    faces = sorted(faces, key=lambda face: face.box.centre)

    # The embeddings are computed only to be saved in the store.
    if (embedder := tools.embedder) is not None:
        for face_track_number, face in enumerate(faces):
            inputs = [
                face_track_number,
                face.points,
                embedder.name,
                Embedder.sha256_of(embedder.name),
                *POSE_TAGS.values(),
            ]
            store.get(FACE_TRACK_EMBEDDINGS_TABLE, inputs, partial(embed, face_track_number, face, embedder))
    return [normalise_box(face.box, size) for face in faces]


def _scan_photo(small_image: np.ndarray, size: tuple[int, int], tools: FaceTools) -> CensusFrames:
    """Detect faces, bodies and black bars in a shrunken photo, and scale the results to the photo's full ``size``."""
    scale = max(size) / max(small_image.shape[:2])
    small_faces = _find_faces(small_image, tools.finder) if min(small_image.shape[:2]) >= _MIN_SIDE_PX else []

    # Landmarks are fractions of the image, and need no scaling. ``sighting``, the raw detection that a next frame
    # could reuse, is in pixels of the small image, and is dropped.
    faces = [replace(face, box=_scale_box(face.box, scale), sighting=None) for face in small_faces]
    silhouettes_by_face = None
    if tools.silhouettes is not None:
        bodies = tools.silhouettes.find_other_people(small_image, small_faces).values()
        silhouettes_by_face = {
            id(face): [_scale_box(box, scale) for box in face_bodies]
            for face, face_bodies in zip(faces, bodies, strict=True)
        }

    # Scale ``(x, y, width, height)`` of the area inside the bars. Multiplying a size by 2 repeats the tuple.
    content = (
        np.multiply(find_content_region([small_image]), size * 2) // (small_image.shape[1::-1] * 2)
        if faces
        else np.array([0, 0, *size])
    )
    return CensusFrames(np.zeros(1), [faces], size, tuple(content.tolist()), silhouettes_by_face)


def find_portrait(image: np.ndarray, reader: FaceReader) -> tuple[LandmarkRecord, list[Face]]:
    """Find the faces in a portrait (uint8 RGB), with the search that a build uses for photos.

    Returns:
        The landmarks of the largest face, and all faces that the search found.

    Raises:
        UserError: If there is no face. The message has no file name.
    """
    with open_face_finder() as finder:
        faces = _find_faces(image, finder) if min(image.shape[:2]) >= _MIN_SIDE_PX else []
    try:
        # Try the reader's own detection first. The finder's largest face serves only if that fails.
        return reader.still(image), faces
    except UserError:
        if not faces:
            raise UserError(
                "no face found; the person must face the camera; if the face is small, crop the image"
            ) from None
    return reader.record_face(image, faces[0]), faces


def _find_faces(image: np.ndarray, finder: FaceFinder) -> list[Face]:
    """Return the faces in an image, including very small ones, largest first."""
    faces = finder.census(image)
    if not faces:  # The detector misses a face that fills the image, so try again with a black margin.
        height, width = image.shape[:2]
        margin = min(width, height) // 2
        image_scale = np.array([width, height, width])
        for face in finder.census(np.pad(image, ((margin, margin), (margin, margin), (0, 0)))):
            # Convert from the padded image back to the original. Landmarks are fractions of width, height and width.
            points = (face.points * (image_scale + 2 * margin) - (margin, margin, 0)) / image_scale
            box = Box(*(side - margin for side in astuple(face.box)))
            faces.append(replace(face, points=points.astype(np.float32), box=box))
    return finder.add_small_faces(image, faces)


def _scale_box(box: Box, factor: float) -> Box:
    """Multiply the coordinates of a box by ``factor``."""
    return Box(*(side * factor for side in astuple(box)))
