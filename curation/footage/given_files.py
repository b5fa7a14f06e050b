"""Reads pictures and videos that a user has named, and names them in errors."""

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path

import numpy as np
import pi_heif
from PIL import Image, ImageCms, ImageOps

from faceloom.curation.footage.video import VideoError
from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location

Picture = np.ndarray  # uint8 RGB [H, W, 3]

MAX_IMAGE_PIXELS = 128_000_000
"""Maximum number of pixels in a picture: more than phones take, unless asked to. A header of a few bytes can ask for
a thousand times as much memory."""

# No format that needs another program (EPS), and none that is a list of other files.
_FORMATS = ("JPEG", "HEIF", "PNG", "WEBP", "AVIF", "TIFF", "BMP", "GIF", "PPM")
pi_heif.register_heif_opener(thumbnails=False, depth_images=False, aux_images=False)
# What Pillow raises for damaged files. Some formats raise Python's own exceptions.
_DAMAGED = (OSError, ValueError, SyntaxError, EOFError, IndexError, RuntimeError)


def read_image(path: AnyPath, option: str = "portrait") -> Picture:
    """The picture in ``path`` as it is meant to be seen: uint8 RGB ``[H, W, 3]``.

    It is rotated as its Exif tag says. Colours in another profile, or in CMYK, are converted to sRGB. Transparent parts show
    white. If the file has several pictures, this is the first. Raises :class:`UserError`, naming the file and the remedy, for
    a file that cannot be read or that has more than :data:`MAX_IMAGE_PIXELS`. ``option`` is the one that gave the file.
    """
    path = location(path)
    with _opened(path, option) as image:
        return np.asarray(_in_srgb(ImageOps.exif_transpose(image)), np.uint8)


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
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", Image.DecompressionBombWarning)  # the limit below replaces Pillow's
            image = Image.open(BytesIO(data), formats=_FORMATS)
        width, height = image.size
        if width * height > MAX_IMAGE_PIXELS:
            raise UserError(
                f"{path} has {width}x{height} px, but at most {MAX_IMAGE_PIXELS / 1e6:.0f} million are read; shrink it first"
            )
        yield image
    except Image.DecompressionBombError:
        raise UserError(
            f"{path} is too large: at most {MAX_IMAGE_PIXELS / 1e6:.0f} million pixels are read; shrink it first"
        ) from None
    except _DAMAGED:
        raise UserError(f"{path} cannot be read as an image; convert it to PNG or JPEG") from None


def _in_srgb(image: Image.Image) -> Image.Image:
    if image.mode.startswith("I;16"):
        image = Image.fromarray((np.asarray(image, np.uint16) >> 8).astype(np.uint8))
    if image.has_transparency_data:
        over = image.convert("RGBA")
        white = Image.new("RGBA", over.size, "white")
        flat = Image.alpha_composite(white, over).convert("RGB")
    else:
        flat = image if image.mode in ("RGB", "CMYK") else image.convert("RGB")
    profile = image.info.get("icc_profile")
    if profile:
        try:
            source = ImageCms.ImageCmsProfile(BytesIO(profile))
            converted = ImageCms.profileToProfile(flat, source, ImageCms.createProfile("sRGB"), outputMode="RGB")
        except (ImageCms.PyCMSError, OSError, ValueError, TypeError):
            converted = None  # the profile is for other channels than the picture's; most programs ignore it, too
        if converted is not None:
            return converted
    return flat.convert("RGB")
