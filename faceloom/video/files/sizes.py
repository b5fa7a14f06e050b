"""Find where the frame size or aspect ratio of a video changes, as in recorded calls, adaptive streams and broadcasts.

Containers state only the first size. Decoding every key frame would be slow, so a key frame is only decoded if its
codec header differs from the previous one.
"""

import re
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

import av
import cv2
import numpy as np

from faceloom.video.containers import is_broadcast_container, new_decoder
from faceloom.video.display import as_fraction, read_pixel_aspect

# For each codec, a pattern that captures the bytes of a key frame that hold its size. These bytes are compared, not
# parsed, so a false alarm costs one decoded frame.
_SIZE_HEADER_PATTERNS = {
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
_SEARCHED_BYTES = 4096
"""How many bytes at the start of a key frame are searched for its header."""
_ASPECT_TOLERANCE = 0.01
"""The relative difference up to which two aspect ratios count as equal. It allows for sizes that are rounded to even
numbers.
"""

StoredFrameSize = tuple[int, int, Fraction | None]
"""The stored width and height of a frame, and its pixel aspect ratio (width over height) if that is stated."""


@dataclass(frozen=True)
class FrameSizeSpan:
    """A run of consecutive frames that have the same size.

    Attributes:
        start: The index of the first frame.
        width: The displayed width in pixels.
        height: The displayed height in pixels.
        aspect: The width of a stored pixel divided by its height.
    """

    start: int
    width: int
    height: int
    aspect: float


class SizeChangeFinder:
    """Finds the size changes of a video stream from its key frames, which must be added in file order."""

    def __init__(self, stream: av.VideoStream) -> None:
        self.seekable = True
        """False if a key frame after a size change lacks its own header, and so depends on the header of an earlier one."""
        self._stream = stream
        pattern = _SIZE_HEADER_PATTERNS.get(stream.codec_context.codec.canonical_name)
        self._pattern = re.compile(pattern, re.DOTALL) if pattern else None
        self._extradata = stream.codec_context.extradata
        self._header: bytes | None = None
        self._first_key_frame: tuple[av.Packet[Any], bytes | None] | None = None
        """The packet of the first key frame, with the codec's extradata at that point."""
        self._changes: list[tuple[int, StoredFrameSize]] = []

    def add(self, packet_index: int, packet: "av.Packet[Any]") -> None:
        """Inspect the next key frame, and record its size if its header is new.

        Args:
            packet_index: The position of the packet among the packets of the stream.
            packet: The key frame.
        """
        match = self._pattern.search(memoryview(packet)[:_SEARCHED_BYTES]) if self._pattern else None
        header = bytes(match[1]) if match else None

        # A container may also announce a new header outside the packet's bytes, as the codec's *extradata*.
        has_new_extradata = packet.has_sidedata("new_extradata")
        if has_new_extradata:
            self._extradata = bytes(packet.get_sidedata("new_extradata"))
        if self._first_key_frame is None:
            self._first_key_frame = (packet, self._extradata)
            self._header = header
        elif has_new_extradata or header not in (None, self._header):
            self._header = header
            if size := self._decode_size(packet, self._extradata):
                self._changes.append((packet_index, size))
        elif self._changes and self._header and not header:
            self.seekable = False

    def sizes(self, container: av.container.InputContainer) -> list[tuple[int, StoredFrameSize]]:
        """Return the successive frame sizes of the stream, each preceded by the index of its first packet."""
        stated_aspect = read_pixel_aspect(self._stream)
        first_size = self._decode_size(*self._first_key_frame) if self._first_key_frame and self._changes else None
        first_size = first_size or (self._stream.codec_context.width, self._stream.codec_context.height, stated_aspect)
        sizes: list[tuple[int, StoredFrameSize]] = []
        for packet_index, (width, height, aspect) in [(0, first_size), *self._changes]:
            # The container's pixel aspect ratio overrides that of the first header. Broadcast containers state none of
            # their own.
            is_overruled = aspect == first_size[2] and not is_broadcast_container(container)
            size = width, height, (stated_aspect if is_overruled else aspect) or Fraction(1)
            if not sizes or size != sizes[-1][1]:
                sizes.append((packet_index, size))
        return sizes

    def _decode_size(self, packet: "av.Packet[Any]", extradata: bytes | None) -> StoredFrameSize | None:
        """Decode one key frame with a new decoder and return its size, or None if decoding fails."""
        decoder = new_decoder(self._stream.codec_context.name)
        decoder.extradata = extradata
        try:
            # A packet with a single field produces no frame, so the size is read from the decoder instead.
            decoder.decode(packet)
            decoder.decode(None)
        except av.FFmpegError:
            return None
        return (decoder.width, decoder.height, as_fraction(decoder.sample_aspect_ratio)) if decoder.format else None


def has_same_aspect(size: tuple[float, float], other: tuple[float, float]) -> bool:
    """Return whether two sizes (width, height) have the same aspect ratio, within :data:`_ASPECT_TOLERANCE`."""
    return abs(size[0] * other[1] - size[1] * other[0]) <= _ASPECT_TOLERANCE * size[1] * other[0]


def resize_and_letterbox(pixels: np.ndarray, display_size: tuple[int, int], size: tuple[int, int]) -> np.ndarray:
    """Resize an image without distorting it, adding black bars if the aspect ratios differ.

    Args:
        pixels: The image, ``[H, W, 3]``.
        display_size: The width and height at which the image is meant to be shown.
        size: The width and height of the result.
    """
    width, height = size
    scale = min(width / display_size[0], height / display_size[1])
    if not has_same_aspect(display_size, size):
        width, height = (max(1, round(side * scale)) for side in display_size)
    if pixels.shape[:2] != (height, width):
        pixels = cv2.resize(pixels, (width, height), interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_LINEAR)
    pad_x = size[0] - width
    pad_y = size[1] - height
    return (
        np.pad(pixels, ((pad_y // 2, pad_y - pad_y // 2), (pad_x // 2, pad_x - pad_x // 2), (0, 0)))
        if pad_x or pad_y
        else pixels
    )
