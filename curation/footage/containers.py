"""Opens untrusted footage: one local file, read as a container of footage, with pictures of bounded size.

FFmpeg guesses the format from the bytes, whatever the file is called. Some formats are lists of other files or addresses: an
HLS or DASH playlist, a concat script, a session description, a pattern of picture names. A run that read one of these would
copy files of this machine into the dataset, or contact other hosts. So only containers that hold their own pictures are read,
and the only protocol is ``file``. QuickTime's references to other files are not followed, which is FFmpeg's default.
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

from faceloom.curation.footage._damage.strays import drop_stray_packets
from faceloom.curation.footage._display import restore_colours
from faceloom.curation.footage._timeline import ClockJumpDetector, RecordingSpan, find_recordings
from faceloom.curation.footage.fields import deinterlaced
from faceloom.host._pyav import open_input

MAX_PIXELS = 8192 * 4352
"""Maximum number of pixels in one picture: 8K, with some room. A header of a few bytes can ask for a thousand times as much
memory."""
MAX_FRAMES = 5_000_000
"""Maximum number of frames in one file: 23 hours at 60 fps. A table of a few bytes can claim more frames than a machine has
memory for."""

# Of FFmpeg's three hundred demuxers, those for files from cameras, phones, studios and download tools. Sound is included,
# because a sound file is recognised by its lack of pictures.
_FORMATS = (
    *("mov", "matroska", "avi", "mpegts", "mpeg", "flv", "asf", "ogg", "mxf", "mxf_opatom", "gxf", "nut", "wtv", "rm", "dv"),
    *("h264", "hevc", "av1", "obu", "ivf", "m4v", "mpegvideo", "mjpeg", "dirac", "vvc", "yuv4mpegpipe", "swf", "gif"),
    *("mp3", "aac", "ac3", "eac3", "flac", "wav", "w64", "aiff", "amr", "caf", "au"),
)  # fmt: skip
_OPTIONS = {"format_whitelist": ",".join(_FORMATS), "protocol_whitelist": "file"}
DECODER_OPTIONS = {"max_pixels": str(MAX_PIXELS)}
"""Options for the codec context of a video stream."""
_SALVAGING = {"resync_size": str(1 << 30)}  # else a transport stream ends at 64 KiB of zeros
_SEQUENCE_HEADER = b"\0\0\x01\xb3"  # of MPEG-1 and MPEG-2; the next three bytes are the size
_UNDECODED = {"threads": "1", "skip_frame": "all"}
_HEADERLESS = ("mpeg", "flv", "swf")  # their streams appear only with the packets, and get no options


def open_footage(path: str, *, decode: bool = True, salvage: bool = False) -> av.container.InputContainer:
    """The container in the local file ``path``.

    FFmpeg decodes a few pictures to open it. Without ``decode`` it does not, which is quicker. Nothing can be decoded then,
    what the header does not say is unknown, and formats without a header raise ``ValueError``. With ``salvage``, the readers
    of this package skip packets that cannot be decoded, and end where no more can be read.

    Raises ``av.FFmpegError``; its subclass ``av.ArgumentError`` means that the format is not read here.

    Set :data:`DECODER_OPTIONS` on the codec context of a video stream before decoding its first picture. Pictures that are
    decoded to open the file already have the same limit.
    """
    # An absolute path cannot begin with the name of a protocol: a file called "concat:a|b" is one file.
    absolute = os.path.abspath(path)  # noqa: PTH100 - links are not resolved
    options = _OPTIONS | DECODER_OPTIONS | (_SALVAGING if salvage else {}) | ({} if decode else _UNDECODED)
    container = open_input(absolute, options)
    if not decode and container.format.name in _HEADERLESS:
        container.close()
        raise ValueError(f"{path} has no header that lists its streams")
    return container


def _open_stream(stream: BinaryIO) -> av.container.InputContainer:
    """Like :func:`open_footage`, for a file that is read by ranges."""
    return open_input(stream, _OPTIONS | DECODER_OPTIONS)


def _find_video_stream(container: av.container.InputContainer) -> av.VideoStream | None:
    """The stream of moving pictures, set to one thread; None if there is at most cover art."""
    moving = [s for s in container.streams.video if not s.disposition & av.stream.Disposition.attached_pic]
    if not moving:
        return None
    best = container.streams.best("video")
    stream = best if isinstance(best, av.VideoStream) and best in moving else moving[0]
    if stream.codec_context is not None:
        stream.codec_context.thread_count = 1
        stream.codec_context.options = DECODER_OPTIONS
        restore_colours(stream)
    return stream


class Clock:
    """Times of packets that go on where those in the file start again, as in recordings that were joined byte by byte.

    It moves one stream by itself. Samples of such files have these times if their ``meta.json`` lacks ``source_joined``.
    """

    def __init__(self) -> None:
        self.joined = False
        """Whether times have started again."""
        self._shift = 0
        self._next: int | None = None

    def correct(self, packet: "av.Packet[Any]") -> None:
        """Change the times of the next ``packet`` of a stream."""
        if packet.dts is None or not packet.time_base:
            return
        jump = 0 if self._next is None else packet.dts + self._shift - self._next
        limit = _RESTART_S / packet.time_base
        if jump < -limit or (self.joined and jump > limit):
            self._shift -= jump
            self.joined = True
        if self._shift:
            packet.dts += self._shift
            packet.pts = None if packet.pts is None else packet.pts + self._shift
        self._next = packet.dts + (packet.duration or 0)


_RESTART_S = Fraction(1, 2)


def packets_of(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream, clock: Clock | None = None
) -> Iterator["av.Packet[Any]"]:
    """The packets of ``stream``, then the empty packet that flushes its decoder.

    Broadcasts and DVDs may hold several recordings. If they are read from the start, all streams get one timeline, or else
    that of ``clock``.
    """
    if clock is None or not _is_broadcast(container):
        yield from (packet for _, packet in _demux_with_recordings(container, stream))
        return
    for packet in _demux_packets(container, stream):
        clock.correct(packet)
        yield packet


def frames_of(
    container: av.container.InputContainer, stream: av.VideoStream, *, as_stored: bool = False
) -> Iterator[av.VideoFrame]:
    """The pictures of ``stream``, from the container's current position on, deinterlaced unless ``as_stored``."""
    frames = _decoded(container, stream)
    return frames if as_stored else deinterlaced(frames)


def _decoded(container: av.container.InputContainer, stream: av.VideoStream) -> Iterator[av.VideoFrame]:
    decode = _ResizeSafeDecoder(_choose_decoder(stream))
    for packet in packets_of(container, stream):
        try:
            yield from decode(packet)
        except av.FFmpegError as error:
            if not _can_ignore_error(container, error):
                raise


class _ResizeSafeDecoder:
    """MPEG-2's decoder forgets the frame that it holds back when the size changes, so it is emptied first."""

    def __init__(self, decoder: av.VideoCodecContext) -> None:
        self._decoder = decoder
        self._forgets = decoder.name in ("mpeg1video", "mpeg2video")
        self._size: bytes | None = None

    def __call__(self, packet: "av.Packet[Any]") -> Iterator[av.VideoFrame]:
        head = bytes(memoryview(packet)[:7]) if self._forgets and packet.is_keyframe else b""
        if head.startswith(_SEQUENCE_HEADER):
            if self._size not in (None, head):
                for frame in self._decoder.decode(None):
                    frame.time_base = packet.time_base
                    yield frame
                self._decoder.flush_buffers()
            self._size = head
        yield from self._decoder.decode(packet)


def _is_salvaged(container: av.container.InputContainer) -> bool:
    return _SALVAGING.keys() <= container.options.keys()


def _can_ignore_error(container: av.container.InputContainer, error: av.FFmpegError) -> bool:
    """Whether reading goes on: the file was opened to be salvaged, and neither memory nor the disk has failed."""
    return _is_salvaged(container) and error.errno not in (errno.ENOMEM, errno.EIO, errno.ESTALE)


def _choose_decoder(stream: av.VideoStream) -> av.VideoCodecContext:
    """The decoder for ``stream``. WebM stores transparency beside the pictures, where only libvpx reads it."""
    name = {"vp8": "libvpx", "vp9": "libvpx-vp9"}.get(stream.codec_context.name)
    if name and any(key.lower() == "alpha_mode" and value == "1" for key, value in stream.metadata.items()):
        return _new_decoder(name, like=stream.codec_context)
    return stream.codec_context


def _new_decoder(name: str, like: av.VideoCodecContext | None = None) -> av.VideoCodecContext:
    """A decoder with one thread and bounded pictures, which knows what the container told ``like`` about colours."""
    decoder = av.CodecContext.create(name, "r")
    assert isinstance(decoder, av.VideoCodecContext)
    decoder.thread_count, decoder.options = 1, dict(DECODER_OPTIONS)
    if like is not None:
        decoder.color_primaries, decoder.color_trc = like.color_primaries, like.color_trc
    return decoder


def _is_broadcast(container: av.container.InputContainer) -> bool:
    """Whether it has a format of broadcasts and DVDs, whose files can be joined byte by byte."""
    return container.format.name in ("mpegts", "mpeg")


def _demux_with_recordings(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream, joined: bool = False
) -> Iterator[tuple[RecordingSpan, "av.Packet[Any]"]]:
    """As :func:`packets_of`, each with its recording.

    Finding the recordings takes a pass over the file. That waits for a jump, unless the file is known to be ``joined``.
    """
    recording = RecordingSpan()
    jumps = ClockJumpDetector()
    broadcast = _is_broadcast(container)
    recordings: list[RecordingSpan] = []
    for packet in _demux_packets(container, stream):
        if broadcast and not recordings and (joined or jumps(packet)):
            status = Path(container.name).stat()
            found = _recordings(container.name, _is_salvaged(container), status.st_size, status.st_mtime_ns)
            recordings = found.get(stream.index, [recording])
        if recordings and packet.pos is not None:
            recording = recordings[bisect_right(recordings, packet.pos, key=lambda each: each.position) - 1]
        if recording.shift:
            packet.dts = None if packet.dts is None else packet.dts + recording.shift
            packet.pts = None if packet.pts is None else packet.pts + recording.shift
        yield recording, packet


@lru_cache(maxsize=4)
def _recordings(path: str, salvage: bool, *_version: int) -> dict[int, list[RecordingSpan]]:
    with open_footage(path, salvage=salvage) as container:
        leading = _find_video_stream(container) or container.streams.audio[0]
        return find_recordings(_demux_packets(container, leading, *container.streams.audio), leading.index)


def _demux_packets(container: av.container.InputContainer, *streams: Any) -> Iterator["av.Packet[Any]"]:
    packets = _read_packets(container, *streams)
    return drop_stray_packets(packets) if container.format.name == "mpegts" and _is_salvaged(container) else packets


def _read_packets(container: av.container.InputContainer, *streams: Any) -> Iterator["av.Packet[Any]"]:
    """If a broadcast adds another stream midway, PyAV raises an IndexError after the last packet (seen with 18.1)."""
    try:
        yield from container.demux(*streams)
    except IndexError:
        return
    except av.FFmpegError as error:
        if not _can_ignore_error(container, error):
            raise
        yield from map(_make_flush_packet, streams)


def _make_flush_packet(stream: av.VideoStream | av.AudioStream) -> "av.Packet[Any]":
    """The empty packet that flushes the decoder."""
    packet: av.Packet[Any] = av.Packet()
    packet.stream, packet.time_base = stream, stream.time_base or Fraction(1)
    return packet
