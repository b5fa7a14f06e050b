"""Decode a photo as it is meant to be seen: upright, in sRGB, and with transparent parts on white.

The format is detected from the content, not from the file name. Curation treats a photo as a video with one frame,
which a :class:`Probe` describes.
"""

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

from faceloom.video.colours import HDR, RgbConverter, from_adobe_rgb, is_hdr_or_wide_gamut
from faceloom.video.errors import OversizedPhotoError, UnreadablePhotoError
from faceloom.video.files.provenance import declares_generated
from faceloom.video.files.tags import GENERATED_STATISTIC
from faceloom.video.probe import Probe

MAX_PHOTO_PIXELS = 128_000_000
_MAX_FILE_MIB = 512
# Formats that need an external program (EPS) or that refer to other files are deliberately left out.
_FORMATS = ("JPEG", "HEIF", "PNG", "WEBP", "AVIF", "TIFF", "BMP", "GIF", "PPM")
pillow_heif.register_heif_opener(thumbnails=False, depth_images=False, aux_images=False)
# What Pillow raises for damaged files. Some formats raise Python's own exceptions.
_DAMAGED_FILE_ERRORS = (OSError, ValueError, SyntaxError, EOFError, IndexError, RuntimeError, struct.error)
_STRIP_PIXELS = 4_000_000
"""Colours are converted in horizontal strips of about this many pixels, to limit memory."""
_PREVIEW_SIDE_PX = 2048
"""The length of the longer side, in pixels, that is enough to detect and show the faces in a photo."""
_HEAD_BYTES = 1 << 20
"""How many bytes at the start of a PNG or AVIF file are searched for colour codes."""
_SRGB = 1
"""The value of the Exif tag ColorSpace for sRGB."""
_ADOBE_RGB = 2
"""The value of the Exif tag ColorSpace for Adobe RGB."""
# For each Exif orientation, how the upright image becomes the stored one: whether it is flipped horizontally, and by
# how many quarter turns it is then rotated counter-clockwise.
_EXIF_ORIENTATIONS = {
    2: (True, 0),
    3: (False, 2),
    4: (True, 2),
    5: (True, 1),
    6: (False, 1),
    7: (True, 3),
    8: (False, 3),
}


def probe_photo(path: str) -> Probe:
    """Describe a local photo as a source with a single frame.

    Raises:
        OversizedPhotoError: If the photo has too many pixels or bytes.
        UnreadablePhotoError: If it cannot be opened as an image.
    """
    with open_image(_read_file(path), path) as image:
        width, height = _get_upright_size(image)
        # JPEG spreads a C2PA manifest over segments, each with 16 bytes of headers.
        manifest = b"".join(data[16:] for name, data in getattr(image, "applist", ()) if name == "APP11")
        tags = {GENERATED_STATISTIC: float(declares_generated(path, [*image.info.items(), ("C2PA", manifest)]))}

    # The probe has no rotation, one frame at time 0, no codec and no audio. Readers get the pixels from ``photo``.
    return Probe(
        path, width, height, 0, np.zeros(1), "", "rgb24", False, True, photo=partial(read_photo, path), tags=tags
    )


def shrink_photo(probed: Probe) -> Probe:
    """Return a probe that reads a photo at a reduced size, which is faster and still enough to detect and show faces.

    The probe of a video or of a small photo is returned unchanged.
    """
    if probed.photo is None or (scale := _PREVIEW_SIDE_PX / max(probed.width, probed.height)) >= 1:
        return probed
    return replace(probed, width=max(1, round(probed.width * scale)), height=max(1, round(probed.height * scale)))


def read_photo(path: str, size: tuple[int, int]) -> np.ndarray:
    """Read a local photo, scaled to ``size`` (width, height), as uint8 RGB ``[H, W, 3]``.

    Raises:
        OversizedPhotoError: If the photo has too many pixels or bytes.
        UnreadablePhotoError: If it cannot be decoded.
    """
    with open_image(_read_file(path), path) as image:
        # Let a JPEG be decoded at a reduced scale. The size must be given as it is stored, before any rotation.
        image.draft(None, size if _get_upright_size(image) == image.size else (size[1], size[0]))
        pixels = decode_image(image)
    return pixels if pixels.shape[1::-1] == size else cv2.resize(pixels, size, interpolation=cv2.INTER_AREA)


def check_jpeg_damage(path: str) -> None:
    """Raise :class:`UnreadablePhotoError` if the file is a JPEG with damage that Pillow would silently conceal."""
    if not (data := _read_file(path)).startswith(b"\xff\xd8"):
        return
    decoder = av.CodecContext.create("mjpeg", "r")
    decoder.options = {"err_detect": "explode", "threads": "1"}
    try:
        decoder.decode(av.Packet(data))
    except av.InvalidDataError:
        raise UnreadablePhotoError(f"{path} is damaged or truncated; copy it again") from None
    except av.FFmpegError:  # a JPEG variant that Pillow supports, but FFmpeg does not
        pass


@contextmanager
def open_image(data: bytes, name: str, max_pixels: int = MAX_PHOTO_PIXELS) -> Iterator[Image.Image]:
    """Open the image in ``data`` for use in a ``with`` block, and check its size before it is decoded.

    Pillow's errors are converted, including those raised inside the block. The messages begin with ``name``.

    Raises:
        OversizedPhotoError: If the image has too many pixels.
        UnreadablePhotoError: If the data is damaged or not in a supported format.
    """
    limit_text = f"at most {max_pixels / 1e6:.0f} million"
    try:
        # Pillow warns about odd Exif data, and about its own size limit.
        with warnings.catch_warnings(action="ignore"):
            image = Image.open(BytesIO(data), formats=_FORMATS)
            width, height = image.size
            if width * height > max_pixels:
                raise OversizedPhotoError(
                    f"{name} is {width}x{height} px, but {limit_text} pixels are supported; downscale it first"
                )
            _record_colour_codes(image, data)
            yield image
    except Image.DecompressionBombError:
        raise OversizedPhotoError(
            f"{name} is too large: {limit_text} pixels are supported; downscale it first"
        ) from None
    except _DAMAGED_FILE_ERRORS:
        raise UnreadablePhotoError(
            f"{name} cannot be read as an image; convert it to PNG or JPEG, or copy it again if it is damaged"
        ) from None


def decode_image(image: Image.Image) -> np.ndarray:
    """Decode an open image to upright sRGB, as uint8 ``[H, W, 3]``.

    Colours are converted in strips, so that the image and the result are the only full-size copies in memory.

    Raises:
        ValueError: If the image has floating-point pixels.
    """
    if image.mode == "F":
        raise ValueError("floating-point images have no standard value range")
    image.load()
    pixels = np.empty((*_get_upright_size(image)[::-1], 3), np.uint8)
    is_flipped, num_turns = _read_orientation(image)

    # This view of the result has the orientation of the file, so writing strips into it turns them upright.
    stored_view = np.rot90(pixels[:, ::-1] if is_flipped else pixels, num_turns)
    rows_per_strip = max(1, _STRIP_PIXELS // image.width)
    is_adobe = _is_adobe_rgb(image)
    for top in range(0, image.height, rows_per_strip):
        strip = _convert_to_srgb(image.crop((0, top, image.width, min(top + rows_per_strip, image.height))))
        stored_view[top : top + rows_per_strip] = from_adobe_rgb(strip) if is_adobe else strip
    return pixels


def _read_file(path: str) -> bytes:
    """Return the bytes of a local file, or raise :class:`OversizedPhotoError` if it exceeds :data:`_MAX_FILE_MIB`."""
    if (file := Path(path)).stat().st_size > _MAX_FILE_MIB << 20:
        raise OversizedPhotoError(f"{path} is too large: at most {_MAX_FILE_MIB} MiB are supported; downscale it first")
    return file.read_bytes()


def _read_orientation(image: Image.Image) -> tuple[bool, int]:
    """Return how an image is stored, according to its Exif data.

    Returns:
        Whether the upright image was flipped horizontally, and by how many quarter turns it was then rotated
        counter-clockwise.
    """
    if image.format == "PNG":
        # A PNG's Exif data may follow its pixels. Load them outside the block below, so that damage to them is not
        # suppressed.
        image.load()
    with suppress(*_DAMAGED_FILE_ERRORS):
        if image.format != "TIFF":  # Pillow rotates TIFF images itself
            return _EXIF_ORIENTATIONS.get(image.getexif().get(ExifTags.Base.Orientation, 1), (False, 0))
    return False, 0


def _get_upright_size(image: Image.Image) -> tuple[int, int]:
    """Return the width and height of an image after its Exif rotation."""
    return (image.height, image.width) if _read_orientation(image)[1] % 2 else image.size


def _record_colour_codes(image: Image.Image, data: bytes) -> None:
    """Store the file's H.273 colour primaries and transfer curve, if it states them, in ``image.info["nclx_profile"]``.

    The HEIF reader does this itself, but Pillow ignores these codes.
    """
    profile = image.info.get("icc_profile")
    head = data[:_HEAD_BYTES]
    match = re.search(rb"(?s)\0\0\0\x04cICP(.)(.)", head) if image.format == "PNG" else None
    if isinstance(profile, bytes):
        match = match or re.search(rb"(?s)cicp\0{4}(.)(.)", profile)
    elif image.format == "AVIF":  # take the first match, because later ones belong to a gain map
        match = re.search(rb"(?s)colrnclx\0(.)\0(.)", head)
    if match:
        image.info["nclx_profile"] = {"color_primaries": ord(match[1]), "transfer_characteristics": ord(match[2])}


def _is_adobe_rgb(image: Image.Image) -> bool:
    """Return whether a JPEG without an ICC profile is in Adobe RGB. Cameras state this only in the Exif data."""
    if image.format in ("JPEG", "MPO") and image.mode == "RGB" and not image.info.get("icc_profile"):
        with suppress(KeyError, TypeError, *_DAMAGED_FILE_ERRORS):
            exif = image.getexif()
            colour_space = exif.get_ifd(ExifTags.IFD.Exif).get(ExifTags.Base.ColorSpace)

            # The standard way is to leave the colour space uncalibrated, and to set the interoperability index (tag 1)
            # to "R03".
            return colour_space == _ADOBE_RGB or (
                colour_space != _SRGB and exif.get_ifd(ExifTags.IFD.Interop).get(1) == "R03"
            )
    return False


def _convert_to_srgb(image: Image.Image) -> np.ndarray:
    """Convert an image to sRGB, as uint8 ``[H, W, 3]``, using its ICC profile or H.273 colour codes.

    Transparent parts become white.
    """
    profile = image.info.get("icc_profile")
    colour_codes = image.info.get("nclx_profile")

    # Reduce 16-bit grey values to 8 bits.
    if image.mode.startswith("I"):
        image = Image.fromarray((np.asarray(image).clip(0, 0xFFFF) >> 8).astype(np.uint8))
    mode = image.mode if image.mode in ("L", "CMYK") else "L" if image.mode == "LA" else "RGB"
    if image.has_transparency_data:
        image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image.convert("RGBA"))
    image = image.convert(mode)

    # An ICC profile takes precedence, except for HDR, which is tone-mapped below.
    if profile and not (colour_codes and colour_codes["transfer_characteristics"] in HDR):
        # The profile may be for other channels than the image has. It is then ignored, as most programs do.
        with suppress(ImageCms.PyCMSError, OSError, ValueError, TypeError):
            source_profile = ImageCms.ImageCmsProfile(BytesIO(profile))
            return np.asarray(
                ImageCms.profileToProfile(image, source_profile, ImageCms.createProfile("sRGB"), outputMode="RGB")
            )
    pixels = np.asarray(image.convert("RGB"))
    if not colour_codes:
        return pixels
    # A photo may state its colours as a video does, HDR included.
    frame = av.VideoFrame.from_ndarray(pixels, "rgb24")
    frame.color_primaries = colour_codes["color_primaries"]
    frame.color_trc = colour_codes["transfer_characteristics"]
    return RgbConverter()(frame) if is_hdr_or_wide_gamut(frame) else pixels
