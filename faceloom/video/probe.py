"""Inspect video files.

:func:`probe` scans a file once and returns a :class:`Probe` with its properties and the time of every frame. A
:class:`faceloom.video.frame_reader.FrameReader` then reads frames by their index in that list.
"""

import stat
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import av
import numpy as np

from faceloom.storage.file_kinds import (
    ANIMATED_IMAGE_MESSAGE,
    HEAD_BYTES,
    LFS_POINTER_MESSAGE,
    explain_placeholder_file,
    is_animated,
)
from faceloom.video.colours import HDR
from faceloom.video.containers import (
    MAX_FRAMES,
    MAX_PIXELS,
    choose_decoder,
    demux_with_recordings,
    find_video_stream,
    open_footage,
    packets_of,
)
from faceloom.video.damage.demuxing import PacketDamageScanner
from faceloom.video.damage.log import FfmpegLogLines, capture_log
from faceloom.video.damage.packets import VideoPacketIndex
from faceloom.video.display import as_fraction, read_orientation
from faceloom.video.errors import (
    EmptyFileError,
    LfsPointerError,
    NotAFileError,
    NotFootageError,
    NoVideoStreamError,
    OversizedVideoError,
    TruncatedVideoError,
    UnreadableVideoError,
)
from faceloom.video.files.sizes import FrameSizeSpan, SizeChangeFinder, StoredFrameSize
from faceloom.video.files.tags import read_tags
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.stored_crop import StoredCrop, read_stored_crop

MAX_VIDEO_HOURS = 12
"""The longest video or manifest entry in hours, if long videos are split into segments."""


@dataclass(frozen=True)
class AudioFile:
    """A separate local file that holds the audio of a video."""

    path: str
    ahead_s: float
    """The number of seconds to add to a time in the video to get the same moment in the audio file."""
    is_preferred: bool
    """Whether this file is read even if the video's own audio is as clean."""
    video_has_audio: bool
    """Whether the video has an audio track of its own."""


@dataclass(frozen=True)
class Probe:
    """The properties and frame times of a video file.

    Attributes:
        width: The displayed width in pixels: after cropping and rotation, and with square pixels. If the size changes
            midway, this and the height are those of the most frames.
        height: The displayed height in pixels.
        rotation_deg: The counter-clockwise rotation that turns a stored frame upright.
        pts_s: The presentation time of every frame in seconds, ``[N]``. The times are ascending, and need not start at 0.
        timed: False if the format has no presentation times (AVI, raw streams). ``pts_s`` is then an estimate, and
            frame k is the k-th frame that is decoded.
        mirrored: Whether stored frames must be flipped vertically before they are rotated.
        interlaced: Whether the first frame is flagged as interlaced.
        hdr: The name of the transfer curve if the video is HDR, and otherwise None.
        joined: Whether the file holds several recordings with their own clocks or headers. ``pts_s`` continues across
            them, and such a file can only be read from its start.
        parts: The runs of frames that have the same size. There are several if the size changes midway, and none for
            a photo.
    """

    path: str
    width: int
    height: int
    rotation_deg: int
    pts_s: np.ndarray
    codec: str
    pixel_format: str
    has_audio: bool
    timed: bool
    mirrored: bool = False
    interlaced: bool = False
    hdr: str | None = None
    joined: bool = False
    parts: tuple[FrameSizeSpan, ...] = ()
    audio_file: AudioFile | None = None
    """A separate file with the video's audio, if there is one."""
    combing: DecombPlan | None = None
    """How to repair the interlacing that was detected in the pixels. For the frames that it covers, it overrides the
    file's flags.
    """
    on_watched_frame: Callable[[int, av.VideoFrame], None] | None = None
    """A callback that receives the index and the decoded frame for each frame that a reader watches."""
    packets: VideoPacketIndex | None = None
    """The index of packets and their damage. It is set only if the file is being salvaged."""
    supply_frames: Callable[[], Iterator[av.VideoFrame] | None] | None = None
    """A function that may supply the frames to watch, because they are being decoded anyway. It returns None if it
    cannot.
    """
    photo: Callable[[tuple[int, int]], np.ndarray] | None = None
    """For a photo, a function that reads its only frame at a given ``(width, height)``."""
    tags: dict[str, float] | None = None
    """The statistics that were derived from the file's metadata tags."""
    crop: StoredCrop | None = None
    """The margins that the container hides. A :class:`FrameReader` removes them from every frame."""

    def open(self) -> av.container.InputContainer:
        """Open the file, in salvage mode if it was probed that way."""
        return open_footage(self.path, salvage=self.packets is not None)

    @property
    def fps(self) -> float:
        """The median frame rate, or 0 for a single frame."""
        interval_s = float(np.median(np.diff(self.pts_s))) if len(self.pts_s) > 1 else 0.0
        return 1.0 / interval_s if interval_s > 0 else 0.0

    @property
    def duration_s(self) -> float:
        """The time in seconds from the start of the first frame to the start of the last."""
        return float(self.pts_s[-1] - self.pts_s[0])


def probe(path: str, *, salvage: bool = False) -> Probe:
    """Scan the packets of a local video file, decode its first frame, and return its properties.

    Args:
        path: The local file.
        salvage: Accept a truncated file, and make the readers of the result continue past damage.

    Raises:
        VideoError: The subclass says whether the file is missing, empty, without a video stream, truncated, oversized
            or unreadable.
    """
    if salvage:
        with capture_log(av.logging.ERROR) as log, _open_checked(path, salvage=True) as container:
            return _probe_container(container, path, log)
    with _open_checked(path) as container:
        return _probe_container(container, path)


def skim(path: str) -> tuple[int, int, np.ndarray]:
    """Return the stored width and height of a video and its frame times in seconds, much faster than :func:`probe`.

    No frame is decoded, so damaged frames go unnoticed. If the header is not enough, the file is probed after all, and
    the displayed size is returned.

    Raises:
        VideoError: If the file is unusable, with the same subclasses as :func:`probe`.
    """
    try:
        with _open_checked(path, decode=False) as container:
            stream, num_declared_frames = _require_video_stream(container, path)
            packets = [
                _PacketTimes(packet.pts, packet.dts, packet.is_discard)
                for packet in packets_of(container, stream)
                if packet.size and not (num_declared_frames and packet.is_corrupt)
            ]
            _check_complete(container, path, packets, num_declared_frames)
            shown_packets = [packet for packet in packets if not packet.is_discard]
            if shown_packets and (codec := stream.codec_context).width:
                return codec.width, codec.height, _compute_frame_times(shown_packets, stream, container.format.name)[0]
    except ValueError:  # the format has no header
        pass
    probed = probe(path)
    return probed.width, probed.height, probed.pts_s


@contextmanager
def _open_checked(path: str, *, decode: bool = True, salvage: bool = False) -> Iterator[av.container.InputContainer]:
    """Check that a path holds footage, and open it for use in a ``with`` block.

    Problems are raised as a :class:`VideoError`, including FFmpeg's errors inside the block. The flags are passed to
    :func:`open_footage`.
    """
    file = Path(path)
    try:
        status = file.stat()
        if not stat.S_ISREG(status.st_mode):
            raise NotAFileError(f"{path} is not a regular file; remove it from the manifest")
        with file.open("rb") as binary_file:
            head = binary_file.read(HEAD_BYTES)
    except FileNotFoundError:
        raise NotAFileError(f"{path} does not exist; restore the file or remove it from the manifest") from None
    except PermissionError:
        raise NotAFileError(f"{path} is not readable by this user; fix its permissions") from None
    except OSError as error:
        raise NotAFileError(
            f"{path} cannot be read ({error.strerror}); restore it or remove it from the manifest"
        ) from None
    if status.st_size == 0:
        raise EmptyFileError(f"{path} is empty (zero bytes); download it again or remove it from the manifest")

    # Recognise files that are no footage by their first bytes: an animated WebP or PNG, or a placeholder such as a Git
    # LFS pointer or an error page.
    if (
        problem := ANIMATED_IMAGE_MESSAGE
        if is_animated(head) and head.startswith((b"RIFF", b"\x89PNG"))
        else explain_placeholder_file(head)
    ):
        raise (LfsPointerError if problem == LFS_POINTER_MESSAGE else NotFootageError)(f"{path} {problem}")
    try:
        container = open_footage(path, decode=decode, salvage=salvage)
    except av.ArgumentError:
        raise UnreadableVideoError(
            f"{path} is not a video file but a playlist, an image or raw data; re-encode or remove it"
        ) from None
    except av.FFmpegError as error:
        reason = error.strerror or type(error).__name__
        if file.suffix.lower() in {".mp4", ".mov", ".m4v"} and isinstance(error, av.InvalidDataError | av.EOFError):
            raise TruncatedVideoError(
                f"{path} is truncated or is not a video: it has no readable MP4 index ({reason}); download it again"
            ) from None
        raise UnreadableVideoError(f"{path} cannot be opened: {reason}; re-encode or remove it") from None
    with container:
        try:
            yield container
        except av.FFmpegError as error:
            reason = error.strerror or type(error).__name__
            raise UnreadableVideoError(f"{path} cannot be decoded: {reason}; re-encode or remove it") from None


@dataclass(frozen=True)
class _PacketTimes:
    """The timestamps of a packet, and whether its frame is discarded instead of being shown."""

    pts: int | None
    dts: int | None
    is_discard: bool


def _probe_container(container: av.container.InputContainer, path: str, log: FfmpegLogLines | None = None) -> Probe:
    """Scan an open container and build its :class:`Probe`.

    Args:
        container: The open file.
        path: Its path.
        log: FFmpeg's captured log. If it is passed, damage is recorded in the result instead of raising an error.
    """
    stream, num_declared_frames = _require_video_stream(container, path)
    damage_scanner = None if log is None else PacketDamageScanner(container, stream, log)
    packets: list[_PacketTimes] = []
    first_frame: av.VideoFrame | None = None
    reason = "there is none"
    size_finder = SizeChangeFinder(stream)
    decoder = choose_decoder(stream)
    is_joined = False

    # Read all packets, but decode only until the first frame appears.
    for recording, packet in demux_with_recordings(container, stream):
        # In recordings that were concatenated byte by byte, the timestamps of the later ones are shifted.
        is_joined = is_joined or recording.shift != 0
        # If a file is truncated inside a packet, that packet is still returned, but flagged as corrupt. It only counts
        # when salvaging, or if the container declares no frame count.
        if packet.size and (damage_scanner or not (num_declared_frames and packet.is_corrupt)):
            if damage_scanner:
                damage_scanner.add(packet)
            if packet.is_keyframe:
                size_finder.add(len(packets), packet)
                if packets and "matroska" in container.format.name:
                    _check_no_clock_restart(path, packets[-1], packet)
            packets.append(_PacketTimes(packet.pts, packet.dts, packet.is_discard))
            _check_frame_count(path, len(packets))
        if first_frame is None:
            try:
                first_frame = next(iter(decoder.decode(packet)), None)
            except av.FFmpegError as error:
                reason = error.strerror or type(error).__name__

    # Salvaging accepts a truncated file, unless not even one frame can be decoded.
    if not damage_scanner or first_frame is None:
        _check_complete(container, path, packets, num_declared_frames)
    if first_frame is None:
        raise UnreadableVideoError(
            f"{path}: no frame of its video stream can be decoded ({reason}); re-encode or remove it"
        )
    # Find the packets whose frames are shown. Frames before the start of an edit list are only in the file because
    # others refer to them. A broadcast that was not recorded from its start also has packets before the first decodable
    # frame.
    first_tick = None if container.format.name == "avi" else first_frame.pts
    if damage_scanner and first_tick is not None:
        first_tick = damage_scanner.find_first_tick(first_tick)
    shown_packets = [
        packet
        for packet in packets
        if not packet.is_discard and (first_tick is None or packet.pts is None or packet.pts >= first_tick)
    ]
    if damage_scanner and damage_scanner.has_lost_times:
        shown_packets = [packet for packet in shown_packets if packet.pts is not None]
    if first_frame.interlaced_frame and stream.codec_context.name == "h264":
        shown_packets = _drop_second_fields(shown_packets, stream)
    pts_s, timed = _compute_frame_times(shown_packets, stream, container.format.name)
    rotation, mirrored = read_orientation(stream, first_frame)
    crop = read_stored_crop(container, stream)
    encoded_aspect = as_fraction(stream.codec_context.sample_aspect_ratio)

    # Convert the size changes from packet indices to frame indices.
    sizes = {}
    for packet_index, size in size_finder.sizes(container):
        start = packet_index
        if timed and packet_index:
            start = int(np.searchsorted(pts_s, (packets[packet_index].pts or 0) * float(stream.time_base or 0)))
        if start < len(pts_s) or not packet_index:
            sizes[start] = crop.apply_to_size(*size, encoded_aspect) if crop else size
    size_spans = tuple(_make_size_span(path, start, sizes[start], rotation) for start in sorted(sizes))
    width, height = _find_most_common_size(size_spans, len(pts_s))
    is_incomplete = _count_stored_frames(container, packets) < num_declared_frames
    return Probe(
        path=path,
        width=width,
        height=height,
        rotation_deg=rotation,
        pts_s=pts_s,
        codec=stream.codec_context.name,
        pixel_format=first_frame.format.name,
        has_audio=bool(container.streams.audio),
        timed=timed,
        mirrored=mirrored,
        interlaced=first_frame.interlaced_frame,
        hdr=HDR.get(first_frame.color_trc),
        joined=is_joined or (len(size_spans) > 1 and not size_finder.seekable),
        parts=size_spans,
        tags=read_tags(stream, first_frame, pts_s),
        crop=crop,
        packets=damage_scanner.finish(
            pts_s, timed=timed, interlaced=first_frame.interlaced_frame, incomplete=is_incomplete
        )
        if damage_scanner
        else None,
    )


def _check_no_clock_restart(path: str, previous: _PacketTimes, key_frame: "av.Packet[av.VideoStream]") -> None:
    """Raise :class:`UnreadableVideoError` if a key frame is over half a second earlier than the packet before it.

    This happens if one Matroska file was appended to another. FFmpeg reads on into the second file, repeating
    timestamps and using the first file's headers.
    """
    if previous.pts is None or key_frame.pts is None or not key_frame.time_base:
        return
    if (previous.pts - key_frame.pts) * key_frame.time_base > 0.5:
        raise UnreadableVideoError(
            f"{path}: its timestamps restart after {float(previous.pts * key_frame.time_base):.1f} s, as in files "
            "that were concatenated byte by byte; use the original files, or join them with mkvmerge"
        )


def _make_size_span(path: str, start: int, size: StoredFrameSize, rotation_deg: int) -> FrameSizeSpan:
    """Create the span of frames from index ``start`` on that have a given stored size, and check that it is not too
    large.
    """
    aspect = float(size[2] or 1)
    width, height = compute_display_size(size[0], size[1], aspect, rotation_deg)
    _check_frame_size(path, width, height)
    return FrameSizeSpan(start, width, height, aspect)


def compute_display_size(width: int, height: int, aspect: float, rotation_deg: int) -> tuple[int, int]:
    """Return the displayed width and height of a stored frame, after applying its pixel aspect ratio and rotation."""
    width = round(width * aspect)
    return (height, width) if rotation_deg in (90, 270) else (width, height)


def _find_most_common_size(size_spans: Sequence[FrameSizeSpan], num_frames: int) -> tuple[int, int]:
    """Return the displayed width and height that the largest number of frames have."""
    counts: Counter[tuple[int, int]] = Counter()
    for span, stop in zip(size_spans, [*(span.start for span in size_spans[1:]), num_frames], strict=True):
        counts[span.width, span.height] += stop - span.start
    return counts.most_common(1)[0][0]


def find_size_span(probed: Probe, index: int) -> FrameSizeSpan:
    """Return the run of equally sized frames that contains frame ``index``."""
    return probed.parts[bisect_right(probed.parts, index, key=lambda part: part.start) - 1]


def _require_video_stream(container: av.container.InputContainer, path: str) -> tuple[av.VideoStream, int]:
    """Return the container's video stream, and the number of frames that it declares (0 if unknown).

    Raises:
        VideoError: If there is no video stream or no decoder for it, or if it declares too many frames.
    """
    stream = find_video_stream(container)
    if stream is None:
        raise NoVideoStreamError(f"{path} has no video stream; remove it from the manifest")
    if stream.codec_context is None:
        raise UnreadableVideoError(f"{path}: FFmpeg has no decoder for its video stream; re-encode or remove it")
    num_declared_frames = _count_declared_frames(container, stream)
    _check_frame_count(path, num_declared_frames)
    return stream, num_declared_frames


def _count_stored_frames(container: av.container.InputContainer, packets: list[_PacketTimes]) -> int:
    """Return the number of frames that the file holds, for comparison with the number that it declares."""
    if container.format.name == "avi" and packets:
        # AVI also counts the frames that the recorder dropped, although they have no packet.
        return (packets[-1].dts or 0) + 1
    return len(packets)


def _check_complete(
    container: av.container.InputContainer, path: str, packets: list[_PacketTimes], num_declared: int
) -> None:
    """Raise :class:`TruncatedVideoError` if the file holds fewer frames than it declares."""
    if (num_stored := _count_stored_frames(container, packets)) < num_declared:
        raise TruncatedVideoError(
            f"{path} is truncated: it has {num_stored} of the {num_declared} frames in its index; download it again"
        )


def _drop_second_fields(packets: list[_PacketTimes], stream: av.VideoStream) -> list[_PacketTimes]:
    """Return the packets that begin a frame.

    Camcorders may write the two fields of a frame as two packets. The second one is shown half a frame later, or has no
    timestamp.
    """
    rate = stream.codec_context.framerate
    timed_packets = sorted(
        (packet.pts, packet_index) for packet_index, packet in enumerate(packets) if packet.pts is not None
    )
    if not timed_packets or not rate or not stream.time_base:
        return packets

    # Three quarters of a frame lies midway between the second field and the next frame.
    min_interval_ticks = 0.75 / float(rate * stream.time_base)
    frame_starts = [timed_packets[0]]
    for pts, packet_index in timed_packets:
        if pts - frame_starts[-1][0] > min_interval_ticks:
            frame_starts.append((pts, packet_index))
    return [packets[packet_index] for _, packet_index in frame_starts]


def _count_declared_frames(container: av.container.InputContainer, stream: av.VideoStream) -> int:
    """Return the number of frames that the container declares, or 0 if it declares none."""
    if stream.frames and "mp4" in container.format.name:
        # An edit list can leave out whole groups of pictures. FFmpeg removes them from the index, but not from the
        # frame count.
        return len(stream.index_entries)
    return stream.frames


def _check_frame_size(path: str, width: int, height: int) -> None:
    """Raise :class:`OversizedVideoError` if a frame has no pixels, or more than :data:`MAX_PIXELS`."""
    if not 0 < width * height <= MAX_PIXELS:
        raise OversizedVideoError(
            f"{path} has frames of {width}x{height} px, but at most {MAX_PIXELS / 1e6:.0f} million pixels are "
            "supported; re-encode or remove it"
        )


def _check_frame_count(path: str, num_frames: int) -> None:
    """Raise :class:`OversizedVideoError` if the number of frames exceeds :data:`MAX_FRAMES`."""
    if num_frames > MAX_FRAMES:
        raise OversizedVideoError(f"{path} declares more than {MAX_FRAMES} frames; split, re-encode or remove it")


def _compute_frame_times(
    packets: list[_PacketTimes], stream: av.VideoStream, format_name: str
) -> tuple[np.ndarray, bool]:
    """Return the ascending presentation times of all frames in seconds, and whether the file itself states them.

    If it does not, they are estimated from the decoding timestamps or from the frame rate.
    """
    # FFmpeg gives AVI packets presentation times, but for reordered frames they are guesses.
    is_timed = format_name != "avi" and all(packet.pts is not None for packet in packets)
    ticks = [packet.pts if is_timed else packet.dts for packet in packets]
    if stream.time_base and all(tick is not None for tick in ticks):
        return np.sort(np.array(ticks, np.float64)) * float(stream.time_base), is_timed
    rate = float(stream.average_rate or stream.guessed_rate or 25)
    return np.arange(len(packets)) / rate, is_timed
