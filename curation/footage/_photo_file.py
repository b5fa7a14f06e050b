"""Decodes a photo as it is meant to be seen: upright, in sRGB, and on white. The content tells the format, not the name."""

import re
import struct
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from io import BytesIO
from pathlib import Path

import av
import cv2
import numpy as np
import pillow_heif
from PIL import ExifTags, Image, ImageCms

from faceloom.curation.footage._provenance import declares_generated
from faceloom.curation.footage._tags import GENERATED_STATISTIC
from faceloom.curation.footage.colours import HDR, RgbConverter, _from_adobe_rgb, _is_hdr_or_wide_gamut
from faceloom.curation.footage.video import Probe, VideoError

MAX_PHOTO_PIXELS = 128_000_000
_MOST_MIB = 512
# No format that needs another program (EPS), and none that is a list of other files.
_FORMATS = ("JPEG", "HEIF", "PNG", "WEBP", "AVIF", "TIFF", "BMP", "GIF", "PPM")
pillow_heif.register_heif_opener(thumbnails=False, depth_images=False, aux_images=False)
# What Pillow raises for damaged files. Some formats raise Python's own exceptions.
_DAMAGED = (OSError, ValueError, SyntaxError, EOFError, IndexError, RuntimeError, struct.error)
_STRIP_PIXELS = 4_000_000
_ENOUGH_PX = 2048
_HEAD_BYTES = 1 << 20
_SRGB, _ADOBE_RGB = 1, 2  # Exif's ColorSpace
# By Exif orientation: whether the upright picture was reversed, and then its quarter turns counter-clockwise.
_STORED = {2: (True, 0), 3: (False, 2), 4: (True, 2), 5: (True, 1), 6: (False, 1), 7: (True, 3), 8: (False, 3)}


class OversizedPhotoError(VideoError):
    """The photo has too many pixels or bytes."""


class UnreadablePhotoError(VideoError):
    """The file is damaged, cut short, or no picture."""


def probe_photo(path: str) -> Probe:
    """The local file ``path`` as a source of one frame. Raises the two errors above."""
    with open_image(_read_file(path), path) as image:
        width, height = _upright_size(image)
        # JPEG spreads a C2PA manifest over segments, each with 16 bytes of headers.
        manifest = b"".join(data[16:] for name, data in getattr(image, "applist", ()) if name == "APP11")
        tags = {GENERATED_STATISTIC: float(declares_generated(path, [*image.info.items(), ("C2PA", manifest)]))}
    return Probe(
        path, width, height, 0, np.zeros(1), "", "rgb24", False, True, _photo=partial(read_photo, path), _tags=tags
    )


def shrink_photo(probed: Probe) -> Probe:
    """A photo at a size that is enough to find and show its faces, and quick to read. A video stays as it is."""
    if probed._photo is None or (scale := _ENOUGH_PX / max(probed.width, probed.height)) >= 1:
        return probed
    return replace(probed, width=max(1, round(probed.width * scale)), height=max(1, round(probed.height * scale)))


def read_photo(path: str, size: tuple[int, int]) -> np.ndarray:
    """The local file ``path``, scaled to ``size`` (width, height): uint8 RGB ``[H, W, 3]``. Raises the two errors above."""
    with open_image(_read_file(path), path) as image:
        image.draft(None, size if _upright_size(image) == image.size else (size[1], size[0]))
        picture = decode_image(image)
    return picture if picture.shape[1::-1] == size else cv2.resize(picture, size, interpolation=cv2.INTER_AREA)


def check_jpeg_damage(path: str) -> None:
    """Raise :class:`UnreadablePhotoError` for a JPEG file with damage that Pillow would silently paint over."""
    if not (data := _read_file(path)).startswith(b"\xff\xd8"):
        return
    decoder = av.CodecContext.create("mjpeg", "r")
    decoder.options = {"err_detect": "explode", "threads": "1"}
    try:
        decoder.decode(av.Packet(data))
    except av.InvalidDataError:
        raise UnreadablePhotoError(f"{path} is damaged or cut short; copy it again") from None
    except av.FFmpegError:  # a kind of JPEG that only Pillow knows
        pass


@contextmanager
def open_image(data: bytes, name: str, most_pixels: int = MAX_PHOTO_PIXELS) -> Iterator[Image.Image]:
    """The picture in ``data``, not decoded yet. Errors, also in the block, become the two above and begin with ``name``."""
    most = f"at most {most_pixels / 1e6:.0f} million"
    try:
        with warnings.catch_warnings(action="ignore"):  # of odd Exif data, and of Pillow's own limit
            image = Image.open(BytesIO(data), formats=_FORMATS)
            width, height = image.size
            if width * height > most_pixels:
                raise OversizedPhotoError(f"{name} has {width}x{height} px, but {most} are read; shrink it first")
            _note_codes(image, data)
            yield image
    except Image.DecompressionBombError:
        raise OversizedPhotoError(f"{name} is too large: {most} pixels are read; shrink it first") from None
    except _DAMAGED:
        raise UnreadablePhotoError(
            f"{name} cannot be read as an image; convert it to PNG or JPEG, or copy it again if it is damaged"
        ) from None


def decode_image(image: Image.Image) -> np.ndarray:
    """uint8 RGB ``[H, W, 3]``. Colours are converted in strips, so that memory holds only ``image`` and the result."""
    if image.mode == "F":
        raise ValueError("floating-point values have no agreed range")
    image.load()
    picture = np.empty((*_upright_size(image)[::-1], 3), np.uint8)
    is_reversed, turns = _read_orientation(image)
    stored = np.rot90(picture[:, ::-1] if is_reversed else picture, turns)
    rows = max(1, _STRIP_PIXELS // image.width)
    is_adobe = _is_adobe_rgb(image)
    for top in range(0, image.height, rows):
        strip = _in_srgb(image.crop((0, top, image.width, min(top + rows, image.height))))
        stored[top : top + rows] = _from_adobe_rgb(strip) if is_adobe else strip
    return picture


def _read_file(path: str) -> bytes:
    if (file := Path(path)).stat().st_size > _MOST_MIB << 20:
        raise OversizedPhotoError(f"{path} is too large: at most {_MOST_MIB} MiB are read; shrink it first")
    return file.read_bytes()


def _read_orientation(image: Image.Image) -> tuple[bool, int]:
    if image.format == "PNG":
        image.load()  # its Exif data may follow the pixels, whose damage must not be suppressed
    with suppress(*_DAMAGED):
        if image.format != "TIFF":  # Pillow turns that itself
            return _STORED.get(image.getexif().get(ExifTags.Base.Orientation, 1), (False, 0))
    return False, 0


def _upright_size(image: Image.Image) -> tuple[int, int]:
    return (image.height, image.width) if _read_orientation(image)[1] % 2 else image.size


def _note_codes(image: Image.Image, data: bytes) -> None:
    """Add the primaries and the curve of H.273 to ``image.info``, as the reader of HEIF does. Pillow ignores them."""
    profile = image.info.get("icc_profile")
    head = data[:_HEAD_BYTES]
    found = re.search(rb"(?s)\0\0\0\x04cICP(.)(.)", head) if image.format == "PNG" else None
    if isinstance(profile, bytes):
        found = found or re.search(rb"(?s)cicp\0{4}(.)(.)", profile)
    elif image.format == "AVIF":  # later ones are of a gain map
        found = re.search(rb"(?s)colrnclx\0(.)\0(.)", head)
    if found:
        image.info["nclx_profile"] = {"color_primaries": ord(found[1]), "transfer_characteristics": ord(found[2])}


def _is_adobe_rgb(image: Image.Image) -> bool:
    """Cameras embed no profile, and say so only in Exif."""
    if image.format in ("JPEG", "MPO") and image.mode == "RGB" and not image.info.get("icc_profile"):
        with suppress(KeyError, TypeError, *_DAMAGED):
            exif = image.getexif()
            space = exif.get_ifd(ExifTags.IFD.Exif).get(ExifTags.Base.ColorSpace)
            return space == _ADOBE_RGB or (space != _SRGB and exif.get_ifd(ExifTags.IFD.Interop).get(1) == "R03")
    return False


def _in_srgb(image: Image.Image) -> np.ndarray:
    profile = image.info.get("icc_profile")
    codes = image.info.get("nclx_profile")
    if image.mode.startswith("I"):
        image = Image.fromarray((np.asarray(image).clip(0, 0xFFFF) >> 8).astype(np.uint8))
    mode = image.mode if image.mode in ("L", "CMYK") else "L" if image.mode == "LA" else "RGB"
    if image.has_transparency_data:
        image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image.convert("RGBA"))
    image = image.convert(mode)
    if profile and not (codes and codes["transfer_characteristics"] in HDR):
        # It may be for other channels than the picture's. Most programs ignore it then, too.
        with suppress(ImageCms.PyCMSError, OSError, ValueError, TypeError):
            source = ImageCms.ImageCmsProfile(BytesIO(profile))
            return np.asarray(
                ImageCms.profileToProfile(image, source, ImageCms.createProfile("sRGB"), outputMode="RGB")
            )
    pixels = np.asarray(image.convert("RGB"))
    if not codes:
        return pixels
    # A photo may state its colours as a video does, HDR included.
    frame = av.VideoFrame.from_ndarray(pixels, "rgb24")
    frame.color_primaries, frame.color_trc = codes["color_primaries"], codes["transfer_characteristics"]
    return RgbConverter()(frame) if _is_hdr_or_wide_gamut(frame) else pixels
