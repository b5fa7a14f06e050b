"""Reads pictures and videos that a user has named, and names them in errors."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
from PIL import Image

from faceloom.curation.footage._photo_file import MAX_PHOTO_PIXELS, decode_image, open_image
from faceloom.curation.footage.video import VideoError
from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location

Picture = np.ndarray  # uint8 RGB [H, W, 3]

MAX_IMAGE_PIXELS = MAX_PHOTO_PIXELS
"""Maximum number of pixels in a picture: more than phones take, unless asked to. A header of a few bytes can ask for
a thousand times as much memory."""


def read_image(path: AnyPath, option: str = "portrait") -> Picture:
    """The picture in ``path`` as it is meant to be seen: uint8 RGB ``[H, W, 3]``.

    It is rotated as its Exif tag says. Colours in another profile, or in CMYK, are converted to sRGB. Transparent parts show
    white. If the file has several pictures, this is the first. Raises :class:`UserError`, naming the file and the remedy, for
    a file that cannot be read or that has more than :data:`MAX_IMAGE_PIXELS`. ``option`` is the one that gave the file.
    """
    path = location(path)
    with _opened(path, option) as image:
        return decode_image(image)


def image_size(path: AnyPath) -> tuple[int, int]:
    """Width and height of the picture in ``path``, read from its header alone. Raises the errors of :func:`read_image`."""
    path = location(path)
    with _opened(path) as image:
        return image.size


@contextmanager
def naming(path: AnyPath, option: str) -> Iterator[None]:
    """Make errors name the user's file ``path``, and the ``option`` (without dashes) with which to give another one."""
    path = location(path)
    try:
        yield
    except UserError as error:
        raise UserError(f"{path}: {error}; give another file with --{option}") from None
    except VideoError as error:
        # The text before the last semicolon says what is wrong. The remedy after it is about manifests.
        raise UserError(f"{str(error).rpartition(';')[0]}; give another file with --{option}") from None


def check_writable(out: AnyPath, option: str = "out") -> None:
    """Raise :class:`UserError` unless a file ``out`` can be written: its folder must exist, and ``out`` must not be one."""
    out = location(out)
    if out.is_dir():
        raise UserError(f"cannot write {out}: it is a folder; name a file in it with --{option}")
    if not out.absolute().parent.is_dir():
        raise UserError(
            f"cannot write {out}: there is no such folder; name a file in an existing folder with --{option}"
        )


@contextmanager
def _opened(path: Path, option: str = "portrait") -> Iterator[Image.Image]:
    """The picture in ``path``, not decoded yet. Errors in the block are reported like those of opening it."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}; give another image with --{option}") from None
    try:
        with open_image(data, str(path), MAX_IMAGE_PIXELS) as image:
            yield image
    except VideoError as error:
        raise UserError(str(error)) from None
