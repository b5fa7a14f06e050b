"""Open untrusted footage safely, and read its packets and frames.

FFmpeg guesses the format from a file's bytes, whatever the file is called. Some formats are lists of other files or
addresses: an HLS or DASH playlist, a concat script, a session description, or a pattern of image names. Reading one of
these could copy files of this machine into the dataset, or contact other hosts. So only containers that hold their own
media are read, the only protocol is ``file``, and the frame size is limited. QuickTime's references to other files are
not followed, which is FFmpeg's default.
"""

import errno
import os
from bisect import bisect_right
from collections.abc import Iterator
from fractions import Fraction
from functools import lru_cache
from pathlib import Path
from typing import Any, BinaryIO

import av

from faceloom.host.pyav import open_input
from faceloom.video.damage.strays import drop_stray_packets
from faceloom.video.display import restore_colours
from faceloom.video.fields import deinterlaced
from faceloom.video.files.old_x264 import read_x264_options
from faceloom.video.timeline import ClockJumpDetector, RecordingSpan, find_recordings

MAX_PIXELS = 8192 * 4352
"""The maximum number of pixels in one frame: 8K, with some margin. Without a limit, a header of a few bytes could
request a thousand times as much memory.
"""
MAX_FRAMES = 5_000_000
"""The maximum number of frames in one file: 23 hours at 60 fps. Without a limit, a table of a few bytes could claim
more frames than a machine has memory for.
"""

# Of FFmpeg's three hundred demuxers, only those for files from cameras, phones, studios and download tools are allowed.
# Audio formats are included, because an audio file is recognised by opening it and finding no video stream.
_FORMATS = (
    *("mov", "matroska", "avi", "mpegts", "mpeg", "flv", "asf", "ogg", "mxf", "mxf_opatom", "gxf", "nut", "wtv", "rm", "dv"),
    *("h264", "hevc", "av1", "obu", "ivf", "m4v", "mpegvideo", "mjpeg", "dirac", "vvc", "yuv4mpegpipe", "swf", "gif"),
    *("mp3", "aac", "ac3", "eac3", "flac", "wav", "w64", "aiff", "amr", "caf", "au"),
)  # fmt: skip
_OPTIONS = {"format_whitelist": ",".join(_FORMATS), "protocol_whitelist": "file"}
DECODER_OPTIONS = {"max_pixels": str(MAX_PIXELS)}
"""Options for the codec context of a video stream."""
_SALVAGE_OPTIONS = {"resync_size": str(1 << 30)}
"""The options for salvaging. Without them, a transport stream ends at 64 KiB of zeros."""
_SEQUENCE_HEADER = b"\0\0\x01\xb3"
"""The start code of an MPEG-1 or MPEG-2 sequence header. The next three bytes hold the frame size."""
_NO_DECODING_OPTIONS = {"threads": "1", "skip_frame": "all"}
_HEADERLESS_FORMATS = ("mpeg", "flv", "swf")
"""The formats whose streams only appear while packets are read. The decoder options that open the file, such as the
limit on the frame size, do not reach such streams.
"""


def open_footage(path: str, *, decode: bool = True, salvage: bool = False) -> av.container.InputContainer:
    """Open a local media file, allowing only self-contained formats.

    Set :data:`DECODER_OPTIONS` on the codec context of a video stream before decoding its first frame. The frames that
    are decoded to open the file already have the same size limit.

    Args:
        path: The local file.
        decode: Let FFmpeg decode a few frames to learn about the streams. Opening is faster without that, but nothing
            can be decoded afterwards, and whatever the header does not state is unknown.
        salvage: Make the readers of this package skip packets that cannot be decoded, and stop without an error where
            no more can be read.

    Raises:
        av.FFmpegError: If the file cannot be opened. The subclass ``av.ArgumentError`` means that the format is not
            allowed.
        ValueError: If ``decode`` is False and the format has no header that lists its streams.
    """
    # An absolute path cannot begin with the name of a protocol, so a file called "concat:a|b" is read as one file.
    absolute_path = os.path.abspath(path)  # noqa: PTH100 - links are not resolved
    options = (
        _OPTIONS | DECODER_OPTIONS | (_SALVAGE_OPTIONS if salvage else {}) | ({} if decode else _NO_DECODING_OPTIONS)
    )
    container = open_input(absolute_path, options)
    if not decode and container.format.name in _HEADERLESS_FORMATS:
        container.close()
        raise ValueError(f"{path} has no header that lists its streams")
    return container


def open_stream(stream: BinaryIO) -> av.container.InputContainer:
    """Open a binary file object, such as a remote file that is read by ranges, with the same limits as a local file."""
    return open_input(stream, _OPTIONS | DECODER_OPTIONS)


def find_video_stream(container: av.container.InputContainer) -> av.VideoStream | None:
    """Return the container's main video stream, or None if it has none apart from cover art.

    The stream's decoder is set to one thread and a limited frame size.
    """
    video_streams = [
        stream for stream in container.streams.video if not stream.disposition & av.stream.Disposition.attached_pic
    ]
    if not video_streams:
        return None
    best_stream = container.streams.best("video")
    stream = (
        best_stream if isinstance(best_stream, av.VideoStream) and best_stream in video_streams else video_streams[0]
    )
    if stream.codec_context is not None:
        stream.codec_context.thread_count = 1
        stream.codec_context.options = {**DECODER_OPTIONS, **read_x264_options(stream, open_footage)}
        restore_colours(stream)
    return stream


def packets_of(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream
) -> Iterator["av.Packet[Any]"]:
    """Yield the packets of a stream, followed by the empty packet that flushes its decoder.

    An MPEG transport or program stream may hold several recordings. If it is read from the start, the timestamps of all
    its streams are shifted onto one common timeline.
    """
    yield from (packet for _, packet in demux_with_recordings(container, stream))


def frames_of(
    container: av.container.InputContainer, stream: av.VideoStream, *, as_stored: bool = False
) -> Iterator[av.VideoFrame]:
    """Return an iterator over the decoded frames of a stream, from the container's current position on.

    Frames that are flagged as interlaced are deinterlaced, unless ``as_stored`` is True.
    """
    frames = _decode_stream(container, stream)
    return frames if as_stored else deinterlaced(frames)


def _decode_stream(container: av.container.InputContainer, stream: av.VideoStream) -> Iterator[av.VideoFrame]:
    """Yield the frames of a stream as they are stored. If the file is being salvaged, undecodable packets are skipped."""
    decode = ResizeSafeDecoder(choose_decoder(stream))
    for packet in packets_of(container, stream):
        try:
            yield from decode(packet)
        except av.FFmpegError as error:
            if not can_ignore_error(container, error):
                raise


class ResizeSafeDecoder:
    """A wrapper of a video decoder that loses no frame when the frame size changes.

    The MPEG-1 and MPEG-2 decoders discard the frame that they are holding back when the size changes, so they are
    flushed first.
    """

    def __init__(self, decoder: av.VideoCodecContext) -> None:
        self._decoder = decoder
        self._needs_flush_on_resize = decoder.name in ("mpeg1video", "mpeg2video")
        self._size_header: bytes | None = None
        """The start of the latest sequence header, which includes the frame size."""

    def __call__(self, packet: "av.Packet[Any]") -> Iterator[av.VideoFrame]:
        """Decode one packet, and yield the frames that become available."""
        head = bytes(memoryview(packet)[:7]) if self._needs_flush_on_resize and packet.is_keyframe else b""
        if head.startswith(_SEQUENCE_HEADER):
            if self._size_header not in (None, head):
                for frame in self._decoder.decode(None):
                    frame.time_base = packet.time_base
                    yield frame
                self._decoder.flush_buffers()
            self._size_header = head
        yield from self._decoder.decode(packet)


def is_salvaged(container: av.container.InputContainer) -> bool:
    """Return whether the container was opened with ``salvage=True``."""
    return _SALVAGE_OPTIONS.keys() <= container.options.keys()


def can_ignore_error(container: av.container.InputContainer, error: av.FFmpegError) -> bool:
    """Return whether reading can continue after an error: the file is being salvaged, and neither memory nor disk has
    failed.
    """
    return is_salvaged(container) and error.errno not in (errno.ENOMEM, errno.EIO, errno.ESTALE)


def choose_decoder(stream: av.VideoStream) -> av.VideoCodecContext:
    """Return the decoder for a video stream.

    This is the stream's own decoder, except for VP8 and VP9 with transparency. WebM stores the alpha channel beside the
    frames, where only libvpx reads it.
    """
    name = {"vp8": "libvpx", "vp9": "libvpx-vp9"}.get(stream.codec_context.name)
    if name and any(key.lower() == "alpha_mode" and value == "1" for key, value in stream.metadata.items()):
        return new_decoder(name, template=stream.codec_context)
    return stream.codec_context


def new_decoder(name: str, template: av.VideoCodecContext | None = None) -> av.VideoCodecContext:
    """Create a video decoder with one thread and a limited frame size.

    Args:
        name: FFmpeg's name of the decoder.
        template: A codec context whose colour primaries and transfer curve, as set by the container, are copied.
    """
    decoder = av.CodecContext.create(name, "r")
    assert isinstance(decoder, av.VideoCodecContext)
    decoder.thread_count = 1
    decoder.options = dict(DECODER_OPTIONS)
    if template is not None:
        decoder.color_primaries = template.color_primaries
        decoder.color_trc = template.color_trc
    return decoder


def is_broadcast_container(container: av.container.InputContainer) -> bool:
    """Return whether the container is an MPEG transport or program stream, whose files can be concatenated byte by byte."""
    return container.format.name in ("mpegts", "mpeg")


def demux_with_recordings(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream, joined: bool = False
) -> Iterator[tuple[RecordingSpan, "av.Packet[Any]"]]:
    """Yield ``(recording, packet)`` for the packets of a stream, with their timestamps on the file's common timeline.

    Finding the recordings of an MPEG transport or program stream takes a pass over the whole file, so it is postponed
    until the clock first jumps.

    Args:
        container: The open file.
        stream: The video or audio stream to read.
        joined: The file is known to hold several recordings, so find them at once.
    """
    recording = RecordingSpan()
    detect_jump = ClockJumpDetector()
    is_broadcast = is_broadcast_container(container)
    recordings: list[RecordingSpan] = []
    for packet in demux_packets(container, stream):
        if is_broadcast and not recordings and (joined or detect_jump(packet)):
            status = Path(container.name).stat()
            recordings_by_stream = _find_recordings_cached(
                container.name, is_salvaged(container), status.st_size, status.st_mtime_ns
            )
            recordings = recordings_by_stream.get(stream.index, [recording])
        if recordings and packet.pos is not None:
            recording = recordings[bisect_right(recordings, packet.pos, key=lambda span: span.position) - 1]
        if recording.shift:
            packet.dts = None if packet.dts is None else packet.dts + recording.shift
            packet.pts = None if packet.pts is None else packet.pts + recording.shift
        yield recording, packet


@lru_cache(maxsize=4)
def _find_recordings_cached(path: str, salvage: bool, *_version: int) -> dict[int, list[RecordingSpan]]:
    """Return the recordings of each stream of a file, keyed by stream index.

    Args:
        path: The local file.
        salvage: Whether to read past damage.
        *_version: The file's size and modification time, which only serve as part of the cache key.
    """
    with open_footage(path, salvage=salvage) as container:
        leading_stream = find_video_stream(container) or container.streams.audio[0]
        return find_recordings(demux_packets(container, leading_stream, *container.streams.audio), leading_stream.index)


def demux_packets(container: av.container.InputContainer, *streams: Any) -> Iterator["av.Packet[Any]"]:
    """Return an iterator over the packets of some streams, without shifting their timestamps.

    If a transport stream is being salvaged, video packets with corrupted timestamps are dropped.
    """
    packets = _read_packets(container, *streams)
    return drop_stray_packets(packets) if container.format.name == "mpegts" and is_salvaged(container) else packets


def _read_packets(container: av.container.InputContainer, *streams: Any) -> Iterator["av.Packet[Any]"]:
    """Yield the packets of some streams. If the file is being salvaged, a demuxing error ends them with flush packets.

    If a broadcast adds another stream midway, PyAV raises an ``IndexError`` after the last packet (seen with 18.1).
    That error is ignored.
    """
    try:
        yield from container.demux(*streams)
    except IndexError:
        return
    except av.FFmpegError as error:
        if not can_ignore_error(container, error):
            raise
        yield from map(make_flush_packet, streams)


def make_flush_packet(stream: av.VideoStream | av.AudioStream) -> "av.Packet[Any]":
    """Create the empty packet that flushes the decoder of a stream."""
    packet: av.Packet[Any] = av.Packet()
    packet.stream = stream
    packet.time_base = stream.time_base or Fraction(1)
    return packet
