"""Finds where the size or shape of a video changes, as in recorded calls, adaptive streams and broadcasts.

Containers state only the first size. Decoding every key frame would take long, so only those with a new header are decoded.
"""

import re
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import av
import cv2
import numpy as np

from faceloom.curation.footage._display import read_pixel_aspect
from faceloom.curation.footage.containers import _is_broadcast, _new_decoder

# The bytes of a key frame that hold its size. They are only compared; a false alarm costs one decoded frame.
_HEADERS = {
    "h264": rb"\0\0[\0\x01].?[\x27\x47\x67](.+?)\0\0[\0\x01]",  # the sequence parameter set, behind a start code or a length
    "hevc": rb"\0\0[\0\x01].?\x42\x01(.+?)\0\0[\0\x01]",
    "vp8": rb"^...\x9d\x01\x2a(.{4})",
    "vp9": rb"^.\x49\x83\x42(.{5})",
    "av1": rb"^(?:\x12\0)?\x0a.(.{10})",
    "mpeg1video": rb"\0\0\x01\xb3(.{4})",
    "mpeg2video": rb"\0\0\x01\xb3(.{4})",
    "mpeg4": rb"\0\0\x01[\x20-\x2f](.+?)\0\0\x01",
    "mjpeg": rb"\xff[\xc0-\xc2]\0.\x08(.{4})",
    "prores": rb"^.{4}icpf.{8}(.{4})",
}
_HEAD = 4096  # bytes that are searched
_SAME_SHAPE = 0.01  # sizes are rounded to even numbers

StoredFrameSize = tuple[int, int, Fraction | None]
"""Stored width and height, and the width of a pixel divided by its height, if it is stated."""


@dataclass(frozen=True)
class FrameSizeSpan:
    """The frames from number ``start`` on have this displayed size. A stored pixel is ``aspect`` times as wide as high."""

    start: int
    width: int
    height: int
    aspect: float


class SizeChangeFinder:
    """Looks at the key frames of ``stream``, in the order of the file."""

    def __init__(self, stream: av.VideoStream) -> None:
        self.seekable = True
        """False if a key frame needs a header that only an earlier one has."""
        self._stream = stream
        pattern = _HEADERS.get(stream.codec_context.codec.canonical_name)
        self._pattern = re.compile(pattern, re.DOTALL) if pattern else None
        self._extradata = stream.codec_context.extradata
        self._header: bytes | None = None
        self._first: tuple[av.Packet[Any], bytes | None] | None = None
        self._changes: list[tuple[int, StoredFrameSize]] = []

    def add(self, number: int, packet: "av.Packet[Any]") -> None:
        """Look at a key frame, which is the stream's packet ``number``."""
        found = self._pattern.search(memoryview(packet)[:_HEAD]) if self._pattern else None
        header = bytes(found[1]) if found else None
        renewed = packet.has_sidedata("new_extradata")
        if renewed:
            self._extradata = bytes(packet.get_sidedata("new_extradata"))
        if self._first is None:
            self._first = (packet, self._extradata)
            self._header = header
        elif renewed or header not in (None, self._header):
            self._header = header
            if size := self._decode_size(packet, self._extradata):
                self._changes.append((number, size))
        elif self._changes and self._header and not header:
            self.seekable = False

    def sizes(self, container: av.container.InputContainer) -> list[tuple[int, StoredFrameSize]]:
        """Each size with the number of its first packet."""
        stated = read_pixel_aspect(self._stream)
        first = self._decode_size(*self._first) if self._first and self._changes else None
        first = first or (self._stream.codec_context.width, self._stream.codec_context.height, stated)
        sizes: list[tuple[int, StoredFrameSize]] = []
        for number, (width, height, aspect) in [(0, first), *self._changes]:
            # What a container states overrules the first header. Broadcasts state nothing themselves.
            overruled = aspect == first[2] and not _is_broadcast(container)
            size = width, height, (stated if overruled else aspect) or Fraction(1)
            if not sizes or size != sizes[-1][1]:
                sizes.append((number, size))
        return sizes

    def _decode_size(self, packet: "av.Packet[Any]", extradata: bytes | None) -> StoredFrameSize | None:
        decoder = _new_decoder(self._stream.codec_context.name)
        decoder.extradata = extradata
        try:
            # Of a single field there is no frame, but the decoder knows its size.
            decoder.decode(packet)
            decoder.decode(None)
        except av.FFmpegError:
            return None
        return (decoder.width, decoder.height, decoder.sample_aspect_ratio or None) if decoder.format else None


def has_same_aspect(size: tuple[float, float], other: tuple[float, float]) -> bool:
    """Whether a picture of one size can be resized to the other without distortion."""
    return abs(size[0] * other[1] - size[1] * other[0]) <= _SAME_SHAPE * size[1] * other[0]


def resize_and_letterbox(pixels: np.ndarray, shown: tuple[int, int], size: tuple[int, int]) -> np.ndarray:
    """``pixels[H, W, 3]`` at ``size`` (width, height), between black bars if they are ``shown`` in another shape."""
    width, height = size
    scale = min(width / shown[0], height / shown[1])
    if not has_same_aspect(shown, size):
        width, height = (max(1, round(side * scale)) for side in shown)
    if pixels.shape[:2] != (height, width):
        pixels = cv2.resize(pixels, (width, height), interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_LINEAR)
    x = size[0] - width
    y = size[1] - height
    return np.pad(pixels, ((y // 2, y - y // 2), (x // 2, x - x // 2), (0, 0))) if x or y else pixels
