"""Read the photos that the user passes to ``--person``, and compute the embedding of the face in each. The embeddings
are not stored.
"""

import hashlib
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.dlib_resnet import DLIB_FILE
from faceloom.curation.character.faces import FULL_RANGE_FILE, FaceFinder
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.character.recognition import Embedder
from faceloom.curation.motion.geometry import measure_turns_deg
from faceloom.errors import UserError
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Face
from faceloom.shards.format.photos import PHOTO_SUFFIXES as OF_PHOTOS
from faceloom.video.files.given_files import Picture, read_image
from faceloom.weights.models import model_path, to_fetch
from faceloom.weights.node_models import bring_to_node

SUFFIXES = (*OF_PHOTOS, ".gif")
"""The extensions of the files that count as photos in a folder: those that a build takes as photos, and ``.gif``."""
_OPTION = "--person"
"""The command-line option that messages name."""
_MAX_SIDE_PX = 2048
"""A photo is scaled down if its longer side exceeds this."""
_MIN_FACE_HEIGHT_PX = 40
_SMALL_FACE_TILES = 8
"""The number of tiles per side in the search for small faces. It finds the face of somebody who is seen from head to
foot.
"""
_MAX_REPORTED_PHOTOS = 10
"""The maximum number of unusable photos that an error message lists."""


@dataclass(frozen=True, eq=False)
class EmbeddedPhoto:
    """A photo's file and its digest, with the ``embedding`` of its face as float32 ``[D]``."""

    path: Path
    sha256: str
    embedding: np.ndarray
    turn_deg: float = 0.0
    """The angle by which the face is turned away from the camera."""


def list_photo_files(given: Path) -> list[Path]:
    """Return the sorted photos directly in a folder, or just the path itself if it is not a folder.

    Args:
        given: The path that the user has passed.

    Raises:
        UserError: If the folder cannot be read or has no photos.
    """
    if not given.is_dir():
        return [given]
    try:
        photo_paths = [
            entry for entry in given.iterdir() if entry.suffix.lower() in SUFFIXES and not entry.name.startswith(".")
        ]
    except OSError as error:
        raise UserError(f"{_OPTION} {given}: {error.strerror}; fix its permissions, or pass a photo") from None
    if not photo_paths:
        raise UserError(
            f"{_OPTION} {given}: this folder has no photos (subfolders are not searched); pass a folder with JPEG, "
            "PNG, WebP or HEIC files"
        )
    return sorted(photo_paths)


def needs_download(model: str) -> bool:
    """Return whether :func:`read_photos` would have to download weights for the recognition ``model`` or for face
    detection.
    """
    return bool(to_fetch(_list_needed_weights(model)))


def read_photos(paths: Sequence[Path], model: str) -> tuple[list[EmbeddedPhoto], float]:
    """Embed the face in each photo with the recognition ``model``, and measure how far it is turned.

    Returns:
        The photos, and the distance beyond which two photos show different people.

    Raises:
        UserError: If a photo cannot be read, or does not show exactly one usable face. The message names these photos.
    """
    # Download the weights that this machine lacks.
    bring_to_node(_list_needed_weights(model))
    embedder = Embedder(model)
    task_file = model_path("face_landmarker", _OPTION)

    # The landmark model's file also holds a neutral 3D face, against which the turn of the head is measured.
    canonical_face = read_geometry(task_file)
    photos = []
    problems = []
    with ExitStack() as stack:
        # With 0 tiles, the detector makes its default search. A finder's `census` returns all faces that it finds in an
        # image.
        finders = [
            stack.enter_context(closing(FaceFinder(task_file, CensusConfig(tiles=num_tiles))))
            for num_tiles in (0, _SMALL_FACE_TILES)
        ]
        for path in paths:
            try:
                image, face = _find_single_face(path, *finders)
                embedding = embedder.embed(image, face)
                if not np.isfinite(embedding).all():
                    raise UserError(f"{path}: too little of the face is inside the image; use another photo")
                (turn_deg,) = measure_turns_deg(
                    face.points[None], (image.shape[1], image.shape[0]), canonical_face
                ).tolist()
                photos.append(EmbeddedPhoto(path, hashlib.sha256(path.read_bytes()).hexdigest(), embedding, turn_deg))
            except UserError as error:
                problems.append(f"{_OPTION}: {error}")
    if problems:
        overflow_lines = [f"and {len(problems) - _MAX_REPORTED_PHOTOS} more"] * (len(problems) > _MAX_REPORTED_PHOTOS)
        raise UserError("\n".join([*problems[:_MAX_REPORTED_PHOTOS], *overflow_lines]))
    return photos, embedder.stranger_distance


def _list_needed_weights(model: str) -> dict[str, str]:
    """Map the name of each downloadable model file that is needed with ``model`` to the option that needs it."""
    return dict.fromkeys(["face_landmarker", FULL_RANGE_FILE, *[DLIB_FILE] * (model == "dlib")], _OPTION)


def _find_single_face(path: Path, finder: FaceFinder, small_face_finder: FaceFinder) -> tuple[Picture, Face]:
    """Return a photo's image, which may be scaled or padded, and the face in it.

    Raises:
        UserError: If the photo cannot be read, has no face or several, or its face is too small.
    """
    image = read_image(path, _OPTION.removeprefix("--"))
    if (scale := _MAX_SIDE_PX / max(image.shape[:2])) < 1:
        size = [max(1, round(side * scale)) for side in image.shape[1::-1]]
        image = cv2.resize(image, size, interpolation=cv2.INTER_AREA)
    faces: list[Face] = []
    if min(image.shape[:2]) >= _MIN_FACE_HEIGHT_PX and not (
        faces := finder.census(image) or small_face_finder.census(image)
    ):
        # The detector misses a face that fills the image, so try again with a border.
        margin = min(image.shape[:2]) // 2
        image = np.pad(image, ((margin, margin), (margin, margin), (0, 0)))
        faces = finder.census(image)
    if not faces:
        raise UserError(
            f"{path} shows no face; use an upright photo in which the face is large and seen from the front"
        )
    if len(faces) > 1:
        raise UserError(f"{path} shows {len(faces)} faces; crop it so that it shows only the person you want")
    if (height := float(face_height_px(faces[0].points, *image.shape[1::-1]))) < _MIN_FACE_HEIGHT_PX:
        raise UserError(
            f"{path}: the face is {height:.0f} px high, but the minimum is {_MIN_FACE_HEIGHT_PX} px; use a closer photo"
        )
    return image, faces[0]
