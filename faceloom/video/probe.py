"""Inspect video files, read the pixels of selected frames, and choose frames at a given rate.

:func:`probe` scans a file once and returns a :class:`Probe` with its properties and the time of every frame. A
:class:`FrameReader` then reads frames by their index in that list. Frames are decoded one after the other and handed on
at once, so memory does not grow with the length of a video.

Terms used here:

- To *salvage* a file is to read past its damaged parts instead of rejecting it.
- A *part* is a run of frames that have the same size.
- *Combing* means interlacing artefacts, and to *decomb* is to remove them.
- To *watch* frames is to inspect every frame of a span, and not only the sampled ones.
- The *manifest* is the list of clips to process, and a *piece* is a section of a long clip that is processed on its own.
- The *ledger* is the table of per-clip results.
- A *tick* is a timestamp in the stream's time base.
"""

import stat
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import av
import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.storage.file_kinds import (
    ANIMATED_IMAGE_MESSAGE,
    HEAD_BYTES,
    LFS_POINTER_MESSAGE,
    explain_placeholder_file,
    is_animated,
)
from faceloom.video.colours import HDR, RgbConverter
from faceloom.video.config import KEPT_MIB, VideoConfig
from faceloom.video.containers import (
    MAX_FRAMES,
    MAX_PIXELS,
    choose_decoder,
    demux_with_recordings,
    find_video_stream,
    frames_of,
    open_footage,
    packets_of,
)
from faceloom.video.damage.demuxing import PacketDamageScanner
from faceloom.video.damage.log import FfmpegLogLines, capture_log
from faceloom.video.damage.packets import VideoPacketIndex
from faceloom.video.display import read_orientation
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
from faceloom.video.fields import deinterlaced
from faceloom.video.files.sizes import FrameSizeSpan, SizeChangeFinder, StoredFrameSize, resize_and_letterbox
from faceloom.video.files.tags import read_tags
from faceloom.video.frame_skipping import SPARING_CODEC, decode_chosen
from faceloom.video.interlacing.repair import DecombPlan
from faceloom.video.seeking import SAME_INSTANT_S, SEEK_LEADS_S, frames_from
from faceloom.video.stored_crop import StoredCrop, StoredCropFilter, read_stored_crop

MAX_CLIP_HOURS = 12
"""The longest clip in hours, if clips are cut into pieces."""


@dataclass(frozen=True)
class AudioFile:
    """A separate local file that holds the audio of a video."""

    path: str
    ahead_s: float
    """The number of seconds to add to a time in the video to get the same moment in the audio file."""
    first: bool
    """Whether this file is preferred to the video's own audio tracks."""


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
    lookout: Callable[[int, av.VideoFrame], None] | None = None
    """A callback that receives the index and the decoded frame for each frame that a reader watches."""
    packets: VideoPacketIndex | None = None
    """The index of packets and their damage. It is set only if the file is being salvaged."""
    lend: Callable[[], Iterator[av.VideoFrame] | None] | None = None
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

    def was_read_uncropped(self, width: float, height: float) -> bool:
        """Return whether a displayed size that a dataset has stored shows that the container's crop was ignored then."""
        return self.crop is not None and (width, height) not in {(part.width, part.height) for part in self.parts}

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
        # If a file is cut off inside a packet, that packet is still returned, but flagged as corrupt. It only counts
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

    # Convert the size changes from packet indices to frame indices.
    sizes = {}
    for packet_index, size in size_finder.sizes(container):
        start = packet_index
        if timed and packet_index:
            start = int(np.searchsorted(pts_s, (packets[packet_index].pts or 0) * float(stream.time_base or 0)))
        if start < len(pts_s) or not packet_index:
            sizes[start] = crop.apply_to_size(*size) if crop else size
    parts = tuple(_make_size_span(path, start, sizes[start], rotation) for start in sorted(sizes))
    width, height = _find_most_common_size(parts, len(pts_s))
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
        joined=is_joined or (len(parts) > 1 and not size_finder.seekable),
        parts=parts,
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
    width, height = _compute_display_size(size[0], size[1], aspect, rotation_deg)
    _check_frame_size(path, width, height)
    return FrameSizeSpan(start, width, height, aspect)


def _compute_display_size(width: int, height: int, aspect: float, rotation_deg: int) -> tuple[int, int]:
    """Return the displayed width and height of a stored frame, after applying its pixel aspect ratio and rotation."""
    width = round(width * aspect)
    return (height, width) if rotation_deg in (90, 270) else (width, height)


def _find_most_common_size(parts: Sequence[FrameSizeSpan], num_frames: int) -> tuple[int, int]:
    """Return the displayed width and height that the largest number of frames have."""
    counts: Counter[tuple[int, int]] = Counter()
    for part, stop in zip(parts, [*(part.start for part in parts[1:]), num_frames], strict=True):
        counts[part.width, part.height] += stop - part.start
    return counts.most_common(1)[0][0]


def part_at(probed: Probe, index: int) -> FrameSizeSpan:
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


class FrameReader:
    """Reads selected frames of a video, cropped, upright and at the size of its probe, without distorting them.

    Frames are decoded one after the other. Apart from those that are cached on request, only a few are in memory,
    however long the video is.

    Args:
        probed: The properties and frame times of the video.
        taken_mib: The part of the memory budget that is already used for something else.
        kept_mib: The memory budget for cached frames. The default is :data:`KEPT_MIB`.
    """

    decoder = "pyav"
    """The name of the decoding library, which is recorded with each clip's results."""

    def __init__(self, probed: Probe, taken_mib: float = 0.0, kept_mib: float | None = None) -> None:
        self.probe = probed
        self._taken_mib = taken_mib
        self._kept_mib = kept_mib
        self._half_frame_s = 0.5 / probed.fps if probed.fps else 0.5
        self.kept: dict[int, av.VideoFrame] = {}
        self.watches_key = False
        """Whether the frame that is currently being watched is a key frame."""
        self.has_missed_seek = False
        """Whether a seek has found no key frame, as with intra refresh, so that decoding began at the file's start."""
        self._to_rgb = RgbConverter()
        self._crop = StoredCropFilter(probed.crop)
        # Frames are cached in their decoded pixel format: 1.5 bytes per pixel for 8-bit 4:2:0, and twice that for 10
        # bits.
        self.bytes_per_px = av.VideoFormat(probed.pixel_format).padded_bits_per_pixel / 8

    @property
    def transparent(self) -> bool:
        """Whether any frame read so far had transparent parts. Those are shown as white."""
        return self._to_rgb.transparent

    def frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[np.ndarray]:
        """Yield the frames at the given indices, as uint8 RGB ``[H, W, 3]``.

        Args:
            indices: Ascending indices into the probe's ``pts_s``. They may repeat.
            keep: Frames that will be requested later. If they fit into the memory budget together with the frames that
                are cached already, they are cached on the way, so that nothing is decoded twice.

        Raises:
            UnreadableVideoError: If a requested frame cannot be decoded.
        """
        wanted_indices = [int(i) for i in indices]
        if self.probe.photo is not None:
            yield from [self.probe.photo((self.probe.width, self.probe.height))] * len(wanted_indices)
            return
        previous_index = None
        for index, frame in self.iter_raw_frames(wanted_indices, keep):
            if index != previous_index:
                previous_index = index
                pixels = self.to_display_rgb(frame, index)
            yield pixels

    def iter_frame_runs(self, runs: Sequence[np.ndarray]) -> Iterator[np.ndarray]:
        """Yield the RGB frames of ascending runs of indices, seeking to each run for as long as seeks succeed."""
        for position, run in enumerate(runs):
            if self.has_missed_seek:
                yield from self.frames(np.concatenate(runs[position:]))
                return
            yield from self.frames(run)

    def iter_raw_frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the given indices, without converting, rotating or resizing the frames.

        Args:
            indices: Ascending frame indices, which may repeat.
            keep: Frames to cache on the way, if they fit into the memory budget.
        """
        wanted_indices = [int(i) for i in indices]
        if not self.has_cached(wanted_indices):
            keep_indices = {int(i) for i in keep}
            if not self._can_keep(len(keep_indices | self.kept.keys())):
                keep_indices = set()
            yield from self._decode_and_cache(wanted_indices, keep_indices)
            return
        for index in wanted_indices:
            yield index, self.kept[index]

    def iter_watched_frames(
        self, indices: np.ndarray, size: tuple[int, int], watch: Callable[[float, np.ndarray], None]
    ) -> Iterator[np.ndarray]:
        """Yield the RGB frames at ``indices``, and pass every frame from the first to the last of them to a callback.

        Args:
            indices: Ascending frame indices, which may repeat.
            size: The width and height of the images for the callback.
            watch: Receives each frame's time in seconds, and its upright luma as uint8 ``[h, w]``. Undecodable frames
                between the requested ones are left out.
        """
        repeats = Counter(indices.tolist())
        shrinker = VideoReformatter()
        all_indices = [*range(int(indices[0]), int(indices[-1]) + 1)]
        width, height = size[::-1] if self.probe.rotation_deg % 180 else size
        optional_indices = {*all_indices} - repeats.keys()

        for index, frame in self._borrow_frames(indices) or self.decode_frames(all_indices, optional_indices):
            if self.probe.lookout is not None:
                self.probe.lookout(index, frame)
            small_frame = shrinker.reformat(frame, width, height, "gray", interpolation="AREA", threads=1)
            self.watches_key = bool(frame.key_frame)
            watch(float(self.probe.pts_s[index]), self.orient_upright(small_frame.to_ndarray()))
            self.note_watched(index, frame)
            if index in repeats:
                yield from [self.to_display_rgb(frame, index)] * repeats[index]

    def iter_sampled_frames(self, indices: np.ndarray) -> Iterator[np.ndarray]:
        """Yield the RGB frames at ``indices`` like :meth:`frames`, but borrow them from the search for damage if possible.

        That search can lend its frames only once, so use this for the first pass over a whole segment.
        """
        if (borrowed_frames := self._borrow_frames(indices)) is None:
            yield from self.frames(indices)
            return
        repeats = Counter(indices.tolist())
        for index, frame in borrowed_frames:
            self.note_watched(index, frame)
            if index in repeats:
                yield from [self.to_display_rgb(frame, index)] * repeats[index]

    def _borrow_frames(self, indices: np.ndarray) -> Iterator[tuple[int, av.VideoFrame]] | None:
        """Return the frames from the first to the last of ``indices``, as the search for damage decodes them anyway.

        Returns None if the probe does not offer them, or if the video is known to be interlaced. Undecodable frames
        between the requested ones are left out.
        """
        lend = self.probe.lend
        if lend is None or self.probe.combing or self.probe.interlaced or (lent_frames := lend()) is None:
            return None
        all_indices = [*range(int(indices[0]), int(indices[-1]) + 1)]
        return self.select_wanted_frames(deinterlaced(lent_frames), all_indices, {*all_indices} - {*indices.tolist()})

    def has_cached(self, indices: Sequence[int] | np.ndarray) -> bool:
        """Return whether all of these frames are in the cache."""
        return all(index in self.kept for index in indices)

    def note_watched(self, index: int, frame: av.VideoFrame) -> None:
        """Do nothing. This is called for each watched frame, so that a subclass can cache it."""

    def _can_keep(self, num_frames: int) -> bool:
        """Return whether this many decoded frames fit into the memory budget."""
        budget_mib = (KEPT_MIB if self._kept_mib is None else self._kept_mib) - self._taken_mib
        return num_frames * self.probe.width * self.probe.height * self.bytes_per_px <= budget_mib * 2**20

    def _decode_and_cache(self, indices: list[int], keep_indices: set[int]) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode and yield ``(index, frame)`` for ascending ``indices``, which may repeat, and cache those at
        ``keep_indices``.
        """
        repeats = Counter(indices)
        for index, frame in self.decode_frames(sorted(repeats.keys() | keep_indices), keep_indices - repeats.keys()):
            if index in keep_indices:
                self.kept[index] = frame
            yield from [(index, frame)] * repeats[index]

    def to_display_rgb(self, frame: av.VideoFrame, index: int) -> np.ndarray:
        """Convert the decoded frame with this index to upright RGB at the probe's size, letterboxing it if necessary."""
        pixels = self.orient_upright(self._to_rgb(frame))
        display_size = size = self.probe.width, self.probe.height
        if self.probe.parts:
            display_size = _compute_display_size(
                frame.width, frame.height, part_at(self.probe, index).aspect, self.probe.rotation_deg
            )
        return resize_and_letterbox(pixels, display_size, size)

    def orient_upright(self, pixels: np.ndarray) -> np.ndarray:
        """Apply the video's mirroring and rotation to a stored image."""
        if self.probe.mirrored:
            pixels = pixels[::-1]
        if self.probe.mirrored or self.probe.rotation_deg:
            pixels = np.ascontiguousarray(np.rot90(pixels, self.probe.rotation_deg // 90))
        return pixels

    def decode_frames(
        self, wanted_indices: list[int], optional_indices: set[int], skippable_indices: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode and deinterlace frames, and yield them as ``(index, frame)``.

        Args:
            wanted_indices: The frames to decode, ascending and without repeats.
            optional_indices: The frames that are left out, instead of raising an error, if they cannot be decoded.
            skippable_indices: The frames that may be left out if that saves time. The caller may change them during
                iteration.
        """
        decomb_plan = self.probe.combing
        if decomb_plan is None:
            yield from self._decode_trusting_flags(wanted_indices, optional_indices, skippable_indices)
            return

        # A repaired frame is built from neighbouring frames as they are stored. Such an input may be missing only if
        # all frames that need it are optional. Outside the plan, the file's flags apply.
        for is_in_plan, group in groupby(wanted_indices, decomb_plan.span.__contains__):
            indices = [*group]
            if is_in_plan:
                input_indices = {
                    input_index for index in indices for input_index in decomb_plan.list_needed_frames(index)
                }
                required_inputs = {
                    input_index
                    for index in indices
                    if index not in optional_indices
                    for input_index in decomb_plan.list_needed_frames(index)
                }
                yield from decomb_plan.repair(
                    self.decode_sequentially(sorted(input_indices), input_indices - required_inputs, as_stored=True),
                    indices,
                )
            else:
                yield from self._decode_trusting_flags(indices, optional_indices)

    def _decode_trusting_flags(
        self, indices: list[int], optional_indices: set[int], skippable_indices: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for ascending, distinct ``indices``, deinterlacing the frames that the file flags as
        interlaced.

        The fast path that skips unneeded frames is tried first where possible, and sequential decoding takes over if it
        stops. Optional frames are left out if they cannot be decoded, and skippable ones if that saves time.
        """
        num_done = 0
        if self.probe.codec == SPARING_CODEC and self.probe.timed and not (self.probe.joined or self.probe.interlaced):
            for index, frame in self._decode_with_skipping(indices, skippable_indices):
                yield index, frame
                num_done = bisect_right(indices, index)
        if num_done < len(indices):
            yield from self.decode_sequentially(indices[num_done:], optional_indices)

    def _decode_with_skipping(
        self, indices: list[int], skippable_indices: Container[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for H.264 frames, skipping the non-reference frames that are not requested or are
        skippable.

        Iteration ends early at a frame that is missing, undecodable or interlaced, or if the seek fails.
        """
        with self.probe.open() as container:
            stream = find_video_stream(container)
            assert stream is not None
            assert stream.time_base
            ticks = np.rint(self.probe.pts_s[indices] / float(stream.time_base)).astype(int).tolist()
            for index, frame in decode_chosen(
                container, stream, dict(zip(indices, ticks, strict=True)), skippable_indices, seek=indices[0] > 0
            ):
                yield index, self._crop(frame)

    def decode_sequentially(
        self, indices: list[int], optional_indices: set[int], *, as_stored: bool = False
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Decode every frame from a key frame or from the file's start on, and yield ``(index, frame)`` for the
        requested ones.

        If a frame is missing, the next one may take its place.

        Args:
            indices: The frames to yield, ascending and without repeats.
            optional_indices: The frames that are left out, instead of raising an error, if they cannot be decoded.
            as_stored: Do not deinterlace the frames.
        """
        # Start one frame earlier in an interlaced video, because deinterlacing uses the neighbouring frames.
        start_index = indices[0] - self.probe.interlaced

        # Seek if the file allows it. Otherwise, or if no key frame is found, decode from the start.
        if self.probe.timed and start_index > 0 and not self.probe.joined:
            with self.probe.open() as container:
                stream = find_video_stream(container)
                assert stream is not None
                decoded_frames = frames_from(container, stream, self.probe.pts_s, start_index, as_stored=as_stored)
                if decoded_frames is not None:
                    yield from self.select_wanted_frames(decoded_frames, indices, optional_indices)
                    return

            # Near the start, the search gives up early in any file.
            self.has_missed_seek |= bool(self.probe.pts_s[start_index] - self.probe.pts_s[0] > SEEK_LEADS_S[-1])
        with self.probe.open() as container:
            stream = find_video_stream(container)
            assert stream is not None
            yield from self.select_wanted_frames(
                frames_of(container, stream, as_stored=as_stored), indices, optional_indices
            )

    def select_wanted_frames(
        self, decoded_frames: Iterator[av.VideoFrame], indices: list[int], optional_indices: set[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Match decoded frames to the requested indices by their times, crop them, and yield ``(index, frame)``.

        A missing frame is replaced by the next one if that is at most one frame interval late.

        Args:
            decoded_frames: The uncropped frames in presentation order.
            indices: The frames to yield, ascending and without repeats.
            optional_indices: The frames that are left out if they are missing.

        Raises:
            UnreadableVideoError: If any other requested frame is missing.
        """
        times_s = self.probe.pts_s[indices]
        next_position = 0
        reason = ""
        try:
            for ordinal, frame in enumerate(decoded_frames):
                # A frame without a timestamp is identified by counting, which assumes that decoding began at the file's
                # start.
                has_timestamp = self.probe.timed and frame.time is not None
                frame_time_s = (
                    frame.time if has_timestamp else float(self.probe.pts_s[min(ordinal, len(self.probe.pts_s) - 1)])
                )

                # Settle each requested frame whose time has been reached. A required one that was missed stays pending,
                # and raises the error below.
                while next_position < len(indices) and frame_time_s > times_s[next_position] - SAME_INSTANT_S:
                    if frame_time_s <= times_s[next_position] + 2 * self._half_frame_s:
                        yield indices[next_position], self._crop(frame)
                    elif indices[next_position] not in optional_indices:
                        break
                    next_position += 1
                if next_position == len(indices):
                    return
        except av.FFmpegError as error:
            reason = error.strerror or type(error).__name__

        # The frames have ended early. That is an error unless all remaining ones are optional.
        missing_position = next(
            (position for position in range(next_position, len(indices)) if indices[position] not in optional_indices),
            None,
        )
        if missing_position is None:
            return
        path = self.probe.path
        time_s = times_s[missing_position]
        if reason:
            raise UnreadableVideoError(f"{path}: decoding stops at {time_s:.2f} s ({reason}); re-encode or remove it")
        raise UnreadableVideoError(f"{path}: no frame at {time_s:.2f} s can be decoded; re-encode or remove it")


def in_span(pts_s: np.ndarray, t0_s: float, t1_s: float | None) -> np.ndarray:
    """Return the indices of the frames whose times, counted from the first frame, lie in ``[t0_s, t1_s)``.

    If ``t1_s`` is None, the span extends to the end of the video.
    """
    elapsed_s = pts_s - pts_s[0]
    is_inside = elapsed_s >= t0_s - 1e-6
    if t1_s is not None:
        is_inside &= elapsed_s < t1_s - 1e-6
    return np.flatnonzero(is_inside)


def analysis_fps(span_s: float, frames: int, config: VideoConfig, tolerance_s: float) -> float:
    """Return the rate at which to sample a clip: ``config.fps``, or a little more so that 3 to 4 s still fill a sample.

    A clip that would need more than ``config.max_fps`` is sampled at ``config.fps``, and gives too few frames.

    Args:
        span_s: The time from the clip's first frame to its last.
        frames: The number of frames in a sample.
        config: The sampling settings.
        tolerance_s: Half the duration of a source frame.
    """
    num_intervals = frames - 1
    if span_s + tolerance_s >= num_intervals / config.fps:
        return config.fps
    fitted_fps = num_intervals / span_s if span_s > 0 else float("inf")
    return fitted_fps if fitted_fps <= config.max_fps else config.fps


def sample_indices(pts_s: np.ndarray, fps: float) -> np.ndarray:
    """Resample a video to ``fps``: return the index of the nearest frame for each instant ``pts_s[0] + k / fps``.

    A tie goes to the earlier frame. The last instant is at most half a source frame after the last frame. If the source
    has a constant rate, every chosen frame is within half a source frame of its instant. If the source is slower than
    ``fps``, frames repeat.

    Args:
        pts_s: The ascending frame times in seconds, ``[N]``.
        fps: The target frame rate.
    """
    if len(pts_s) == 1:
        return np.zeros(1, np.int64)
    half_frame_s = 0.5 * float(np.median(np.diff(pts_s)))
    num_instants = int(np.floor((pts_s[-1] + half_frame_s - pts_s[0]) * fps + 1e-9)) + 1
    instants_s = pts_s[0] + np.arange(num_instants) / fps
    next_indices = np.clip(np.searchsorted(pts_s, instants_s), 1, len(pts_s) - 1)
    is_earlier_nearer = instants_s - pts_s[next_indices - 1] <= pts_s[next_indices] - instants_s + 1e-9
    return np.asarray(np.where(is_earlier_nearer, next_indices - 1, next_indices))
