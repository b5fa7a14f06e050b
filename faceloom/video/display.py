"""Read how a video stream should be displayed: its rotation, mirroring, pixel aspect ratio and colour properties.

The segments of an HLS playlist may be joined into one NUT file before they are read. NUT has no fields for these
properties, so a file that was made from MP4 segments carries them in a metadata tag, which takes precedence here.
"""

import re
from fractions import Fraction

import av
import numpy as np
from av.sidedata.sidedata import Type

from faceloom.video.files.side_data import read_side_data

_DISPLAY_TAG = "faceloom_display"
"""The name of the metadata tag. Its value is eight integers: the rotation, the mirroring flag, the numerator and
denominator of the pixel aspect ratio, and the four colour codes.
"""
_COLOUR_ATTRIBUTES = ("color_primaries", "color_trc", "colorspace", "color_range")


def make_display_tag(stream: av.VideoStream, first_frame: av.VideoFrame) -> dict[str, str]:
    """Return the metadata tag that preserves the display properties of ``stream`` in a copy of it."""
    aspect = read_pixel_aspect(stream) or Fraction(0)
    colours = (getattr(first_frame, name) for name in _COLOUR_ATTRIBUTES)
    numbers = *read_orientation(stream, first_frame), aspect.numerator, aspect.denominator, *colours
    return {_DISPLAY_TAG: " ".join(str(int(number)) for number in numbers)}


def read_orientation(stream: av.VideoStream, first_frame: av.VideoFrame) -> tuple[int, bool]:
    """Return the counter-clockwise rotation in degrees that displays the frames upright, and whether they are mirrored."""
    tag_values = _read_display_tag(stream)
    return (
        (tag_values[0] % 360, bool(tag_values[1]))
        if tag_values
        else (first_frame.rotation % 360, _is_mirrored(stream, first_frame))
    )


def read_pixel_aspect(stream: av.VideoStream) -> Fraction | None:
    """Return the width of a pixel divided by its height, or None if the stream does not state it."""
    tag_values = _read_display_tag(stream)
    return as_fraction(Fraction(tag_values[2], tag_values[3] or 1) if tag_values else stream.sample_aspect_ratio)


def as_fraction(ratio: "Fraction | av.rational.AVRational | None") -> Fraction | None:
    """Return a ratio that PyAV has read as a ``Fraction``, or None if it is missing or 0."""
    return Fraction(ratio.numerator, ratio.denominator) if ratio else None


def restore_colours(stream: av.VideoStream) -> None:
    """Pass the colour properties from the stream's display tag to its decoder. Do nothing if there is no such tag."""
    for name, code in zip(_COLOUR_ATTRIBUTES, _read_display_tag(stream)[4:], strict=False):
        setattr(stream.codec_context, name, code)


def _read_display_tag(stream: av.VideoStream) -> list[int]:
    """Return the eight integers of the stream's display tag, or an empty list if the tag is missing or malformed."""
    text = stream.metadata.get(_DISPLAY_TAG, "")
    return [*map(int, text.split())] if re.fullmatch(r"(\d{1,9} ){7}\d", text) else []


def _is_mirrored(stream: av.VideoStream, frame: av.VideoFrame) -> bool:
    """Return whether the frame's display matrix mirrors the image, as in selfies. Its determinant is then negative."""
    matrix = read_side_data(stream, frame, Type.DISPLAYMATRIX)
    if matrix is None:
        return False
    a, b, _, c, d = np.frombuffer(matrix, np.int32)[:5].astype(float)
    return bool(a * d < b * c)
