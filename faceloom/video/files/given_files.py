"""Read images that a user has named, check output paths, and word errors so that they name the file and the option."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
from PIL import Image

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.video.errors import VideoError
from faceloom.video.photo_file import MAX_PHOTO_PIXELS, decode_image, open_image

Picture = np.ndarray
"""An image as uint8 RGB ``[H, W, 3]``."""


def read_image(path: AnyPath, option: str = "portrait") -> Picture:
    """Read an image as it is meant to be seen, as uint8 RGB ``[H, W, 3]``.

    The image is rotated according to its Exif tag. Colours in another profile, or in CMYK, are converted to sRGB, and
    transparent parts become white. If the file holds several images, the first is returned.

    Args:
        path: The image file.
        option: The command-line option (without dashes) that named the file, for error messages.

    Raises:
        UserError: If the file cannot be read or has more than :data:`MAX_PHOTO_PIXELS`. The message names the file and
            the remedy.
    """
    path = location(path)
    with _open_user_image(path, option) as image:
        return decode_image(image)


def image_size(path: AnyPath) -> tuple[int, int]:
    """Return the width and height that an image's header states, without decoding its pixels.

    Raises:
        UserError: If the file cannot be opened as an image or has more than :data:`MAX_PHOTO_PIXELS`.
    """
    path = location(path)
    with _open_user_image(path) as image:
        return image.size


@contextmanager
def name_file_in_errors(path: AnyPath, option: str) -> Iterator[None]:
    """Re-raise a :class:`UserError` or :class:`VideoError` from the ``with`` block as a user error about an input file.

    Args:
        path: The user's file, which the message names.
        option: The command-line option (without dashes) with which the user can pass another file.
    """
    path = location(path)
    try:
        yield
    except UserError as error:
        raise UserError(f"{path}: {error}; pass another file with --{option}") from None
    except VideoError as error:
        # The text before the last semicolon says what is wrong. The remedy after it refers to manifests, so replace it.
        raise UserError(f"{str(error).rpartition(';')[0]}; pass another file with --{option}") from None


def check_writable(out: AnyPath, option: str = "out") -> None:
    """Raise :class:`UserError` if the output path ``out`` is a folder, or if its parent folder does not exist.

    The message advises passing another path with the command-line ``option``, which is written without dashes.
    """
    out = location(out)
    if out.is_dir():
        raise UserError(f"cannot write {out}: it is a folder; pass a file name with --{option}")
    if not out.absolute().parent.is_dir():
        raise UserError(
            f"cannot write {out}: there is no such folder; pass a file in an existing folder with --{option}"
        )


@contextmanager
def _open_user_image(path: Path, option: str = "portrait") -> Iterator[Image.Image]:
    """Open an image file for use in a ``with`` block, without decoding it yet.

    Errors from opening it, and from decoding it in the block, become a :class:`UserError`.
    """
    try:
        data = path.read_bytes()
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}; pass another image with --{option}") from None
    try:
        with open_image(data, str(path), MAX_PHOTO_PIXELS) as image:
            yield image
    except VideoError as error:
        raise UserError(str(error)) from None
