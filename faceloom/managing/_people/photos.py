"""Reads photos of people, and embeds the face in each. The embeddings stay in memory."""

import hashlib
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation._analyse.embeddings import measure_head_turns_deg
from faceloom.curation.character._character import face_height_px
from faceloom.curation.character._dlib_resnet import DLIB_FILE
from faceloom.curation.character._faces import FULL_RANGE_FILE, CensusConfig, FaceFinder
from faceloom.curation.character._recognition import Embedder
from faceloom.curation.footage.given_files import Picture, read_image
from faceloom.errors import UserError
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Face
from faceloom.shards._format.photos import PHOTO_SUFFIXES as OF_PHOTOS
from faceloom.weights.models import model_path, to_fetch
from faceloom.weights.node_models import bring_to_node

SUFFIXES = (*OF_PHOTOS, ".gif")
_OPTION = "--person"
_LONGEST_PX = 2048
_LEAST_FACE_PX = 40
_TILES = 8  # finds the face of somebody who is seen from head to foot
_NAMED = 10


@dataclass(frozen=True, eq=False)
class EmbeddedPhoto:
    """The file ``path``, and the ``embedding`` of its face: float32 ``[D]``."""

    path: Path
    sha256: str
    embedding: np.ndarray
    turn_deg: float = 0.0
    """How far the face is turned from the camera."""


def list_photo_files(given: Path) -> list[Path]:
    """The file ``given``, or the pictures in that folder. Raises :class:`UserError` if it has none."""
    if not given.is_dir():
        return [given]
    try:
        found = [each for each in given.iterdir() if each.suffix.lower() in SUFFIXES and not each.name.startswith(".")]
    except OSError as error:
        raise UserError(f"{_OPTION} {given}: {error.strerror}; fix its permissions, or give a photo") from None
    if not found:
        raise UserError(
            f"{_OPTION} {given}: this folder itself has no photos; give one with JPEG, PNG, WebP or HEIC files"
        )
    return sorted(found)


def needs_download(model: str) -> bool:
    """Whether :func:`read_photos` would have to fetch a network."""
    return bool(to_fetch(_weights(model)))


def read_photos(paths: Sequence[Path], model: str) -> tuple[list[EmbeddedPhoto], float]:
    """The photos at ``paths`` by the network ``model``, and the distance beyond which two photos show two people.

    Raises :class:`UserError` that names the photos that cannot be read, or that do not show exactly one face.
    """
    bring_to_node(_weights(model))
    embedder = Embedder(model)
    task_file = model_path("face_landmarker", _OPTION)
    canonical = read_geometry(task_file)
    photos = []
    faults = []
    with ExitStack() as stack:
        finders = [
            stack.enter_context(closing(FaceFinder(task_file, CensusConfig(tiles=each)))) for each in (0, _TILES)
        ]
        for path in paths:
            try:
                picture, face = _only_face(path, *finders)
                embedding = embedder.embed(picture, face)
                if not np.isfinite(embedding).all():
                    raise UserError(f"{path}: too little of the face is in the picture; give another photo")
                (turn_deg,) = measure_head_turns_deg(
                    face.points[None], (picture.shape[1], picture.shape[0]), canonical
                ).tolist()
                photos.append(EmbeddedPhoto(path, hashlib.sha256(path.read_bytes()).hexdigest(), embedding, turn_deg))
            except UserError as error:
                faults.append(f"{_OPTION}: {error}")
    if faults:
        more = [f"and {len(faults) - _NAMED} more"] * (len(faults) > _NAMED)
        raise UserError("\n".join([*faults[:_NAMED], *more]))
    return photos, embedder.stranger_distance


def _weights(model: str) -> dict[str, str]:
    return dict.fromkeys(["face_landmarker", FULL_RANGE_FILE, *[DLIB_FILE] * (model == "dlib")], _OPTION)


def _only_face(path: Path, finder: FaceFinder, of_small: FaceFinder) -> tuple[Picture, Face]:
    """The face, and the picture in which it was found."""
    picture = read_image(path, _OPTION.removeprefix("--"))
    if (scale := _LONGEST_PX / max(picture.shape[:2])) < 1:
        size = [max(1, round(side * scale)) for side in picture.shape[1::-1]]
        picture = cv2.resize(picture, size, interpolation=cv2.INTER_AREA)
    faces: list[Face] = []
    if min(picture.shape[:2]) >= _LEAST_FACE_PX and not (faces := finder.census(picture) or of_small.census(picture)):
        # The detector misses a face that fills the picture.
        margin = min(picture.shape[:2]) // 2
        picture = np.pad(picture, ((margin, margin), (margin, margin), (0, 0)))
        faces = finder.census(picture)
    if not faces:
        raise UserError(
            f"{path} shows no face; give an upright photo in which the face is large and seen from the front"
        )
    if len(faces) > 1:
        raise UserError(f"{path} shows {len(faces)} faces; crop it to the person whom you mean")
    if (height := float(face_height_px(faces[0].points, *picture.shape[1::-1]))) < _LEAST_FACE_PX:
        raise UserError(
            f"{path}: the face is {height:.0f} px high, but {_LEAST_FACE_PX} are needed; give a closer photo"
        )
    return picture, faces[0]
