"""How a stream is to be shown. NUT has no place for that, so a joined playlist carries it in a tag."""

import re
from fractions import Fraction
from typing import Any

import av
import numpy as np
from av.sidedata.sidedata import Type

_TAG = "faceloom_display"
_COLOURS = ("color_primaries", "color_trc", "colorspace", "color_range")


def make_display_tag(stream: av.VideoStream, first: av.VideoFrame) -> dict[str, str]:
    """The tag for a copy of ``stream``, which begins with the frame ``first``."""
    aspect = read_pixel_aspect(stream) or Fraction(0)
    colours = (getattr(first, name) for name in _COLOURS)
    numbers = *read_orientation(stream, first), aspect.numerator, aspect.denominator, *colours
    return {_TAG: " ".join(str(int(each)) for each in numbers)}


def read_orientation(stream: av.VideoStream, first: av.VideoFrame) -> tuple[int, bool]:
    """The degrees to turn the pictures counter-clockwise, and whether they are mirrored."""
    carried = _read_tag(stream)
    return (carried[0] % 360, bool(carried[1])) if carried else (first.rotation % 360, _is_mirrored(first))


def read_pixel_aspect(stream: av.VideoStream) -> Fraction | None:
    """The width of a pixel over its height, if it is stated."""
    carried = _read_tag(stream)
    return (Fraction(carried[2], carried[3] or 1) if carried else stream.sample_aspect_ratio) or None


def restore_colours(stream: av.VideoStream) -> None:
    """Tell the decoder what the original's container said."""
    for name, code in zip(_COLOURS, _read_tag(stream)[4:], strict=False):
        setattr(stream.codec_context, name, code)


def _read_tag(stream: av.VideoStream) -> list[int]:
    text = stream.metadata.get(_TAG, "")
    return [*map(int, text.split())] if re.fullmatch(r"(\d{1,9} ){7}\d", text) else []


def _is_mirrored(frame: av.VideoFrame) -> bool:
    """Whether the display matrix reverses the picture, as those of selfies do: its determinant is negative."""
    try:
        data: Any = frame.side_data
        matrix = data.get(Type.DISPLAYMATRIX)
    except ValueError:  # PyAV does not know all types of side data
        return False
    if matrix is None:
        return False
    a, b, _, c, d = np.frombuffer(matrix, np.int32)[:5].astype(float)
    return bool(a * d < b * c)
