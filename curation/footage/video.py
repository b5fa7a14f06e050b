"""Video files: what is in them, when each frame is shown, and the pixels of chosen frames.

Frames are decoded one after the other and given away at once, so that memory does not grow with the length of a video.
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
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.footage._combing.repair import DecombPlan
from faceloom.curation.footage._damage.demuxing import PacketDamageScanner
from faceloom.curation.footage._damage.log import FfmpegLogLines, capture_log
from faceloom.curation.footage._damage.packets import VideoPacketIndex
from faceloom.curation.footage._display import read_orientation
from faceloom.curation.footage._sizes import FrameSizeSpan, SizeChangeFinder, StoredFrameSize, resize_and_letterbox
from faceloom.curation.footage._tags import read_tags
from faceloom.curation.footage.colours import HDR, RgbConverter
from faceloom.curation.footage.containers import (
    MAX_FRAMES,
    MAX_PIXELS,
    _choose_decoder,
    _demux_with_recordings,
    _find_video_stream,
    frames_of,
    open_footage,
    packets_of,
)
from faceloom.curation.footage.fields import deinterlaced
from faceloom.curation.footage.frame_skipping import SPARING_CODEC, _decode_chosen
from faceloom.curation.footage.seeking import SAME_INSTANT_S, frames_from
from faceloom.storage._file_kinds import (
    ANIMATED_IMAGE_MESSAGE,
    HEAD_BYTES,
    LFS_POINTER_MESSAGE,
    explain_placeholder_file,
    is_animated,
)


class VideoConfig(Section):
    """How frames are sampled in time (49 frames at 12 fps, as in SkyReels-A1's release)."""

    fps: float = Field(12.0, gt=0)
    """Frame rate of a sample, in frames per second."""
    max_fps: float = Field(16.0, gt=0)
    """Highest frame rate of a sample. Clips of 3 to 4 s are sampled faster than ``fps``, up to this rate, so that they still
    fill 49 frames."""
    max_repeated_share: float = 0.3
    """Largest share of sampled frames that may repeat the previous one. Frames repeat if the source is slower than
    ``fps``."""
    piece_s: float = Field(0.0, ge=0, le=3600, exclude_if=lambda seconds: seconds == 0)
    """Long clips are cut into pieces of about this many seconds, which are clips of their own, so that many workers share a
    source. A piece holds a whole number of windows. 0 turns this off."""
    piece_frames: int = Field(0, ge=0, le=100_000, exclude_if=lambda frames: frames == 0)
    """With ``piece_s``: the exact number of analysed frames in a piece, in place of a whole number of windows. A build with
    ``--reuse`` sets this if its windows would give other pieces than those that were analysed."""
    salvage: bool = Field(False, exclude_if=lambda salvage: not salvage)
    """Whether damage in a file costs only its seconds, up to the next clean keyframe."""
    decomb: bool = Field(False, exclude_if=lambda decomb: not decomb)
    """Whether combing and telecine are looked for in the picture, whatever the file's flags say."""
    vet: bool = Field(False, exclude_if=lambda vet: not vet)
    """Whether footage is rejected if it is tagged as slow motion, time-lapse or 3D, lies on its side, or has red and blue
    swapped; and whether the ledger says which files declare that they are generated."""


_MAX_CLIP_HOURS = 12
"""With pieces: the longest clip, in hours."""


class VideoError(Exception):
    """The file is bad. The class says how, and the message names the file and the remedy."""


class NotAFileError(VideoError):
    """The file is missing, or is not a regular file."""


class EmptyFileError(VideoError):
    """The file has zero bytes."""


class LfsPointerError(VideoError):
    """Git LFS has not fetched the file."""


class NotFootageError(VideoError):
    """The file is something else, such as an error page or an animated picture. Trying again does not help."""


class NoVideoStreamError(VideoError):
    """The container has no moving pictures: audio only, or audio with cover art."""


class TruncatedVideoError(VideoError):
    """The container promises more than the file holds."""


class SpanError(VideoError):
    """The manifest names a span that the video does not have."""


class OversizedVideoError(VideoError):
    """The pictures are larger, or there are more, than in any real footage.

    The header is damaged, or the file was made to exhaust the machine.
    """


class UnreadableVideoError(VideoError):
    """The container or its frames cannot be decoded."""


@dataclass(frozen=True)
class _AudioFile:
    """A local file with the audio of a video, whose clock is ``ahead_s`` of the video's."""

    path: str
    ahead_s: float
    first: bool
    """Whether it is preferred to the video's own tracks."""


@dataclass(frozen=True)
class Probe:
    """The properties of a video file.

    ``width`` and ``height`` are in displayed pixels: after rotation, and with square pixels. ``pts_s[N]`` is the presentation
    time of every frame in seconds, ascending and not shifted to 0. ``timed`` is False if the format has no presentation times
    (AVI, raw streams). ``pts_s`` is then an estimate, and frame k is the k-th that is decoded.

    Stored pictures are turned upside down if they are ``mirrored``, and then ``rotation_deg`` counter-clockwise. ``hdr``
    names their transfer curve if it is one of HDR. ``joined`` says that the file holds several recordings, with clocks or
    headers of their own. ``pts_s`` goes on there, and such a file can be read only from its start.

    There are several ``parts`` if the size changes midway. ``width`` and ``height`` are then those of most frames.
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
    _audio_file: _AudioFile | None = None
    _combing: DecombPlan | None = None
    """What was found in the pictures. For its frames, it replaces the file's flags."""
    _lookout: Callable[[int, av.VideoFrame], None] | None = None
    """Gets each frame that a reader watches, with its number."""
    _packets: VideoPacketIndex | None = None
    """Only if the file is to be salvaged."""
    _lend: Callable[[], Iterator[av.VideoFrame] | None] | None = None
    """May give a reader the frames that it is to watch, because they are being decoded anyway."""
    _photo: Callable[[tuple[int, int]], np.ndarray] | None = None
    """If the source is a photo: reads its only frame at a width and height."""
    _tags: dict[str, float] | None = None
    """The statistics that the file's tags give."""

    def _open(self) -> av.container.InputContainer:
        return open_footage(self.path, salvage=self._packets is not None)

    @property
    def fps(self) -> float:
        """Median frame rate; 0 for a single frame."""
        step = float(np.median(np.diff(self.pts_s))) if len(self.pts_s) > 1 else 0.0
        return 1.0 / step if step > 0 else 0.0

    @property
    def duration_s(self) -> float:
        """Time from the first to the last frame."""
        return float(self.pts_s[-1] - self.pts_s[0])


def probe(path: str, *, salvage: bool = False) -> Probe:
    """Read the container's tables and decode one frame.

    Raises a :class:`VideoError`, whose class says whether the file is missing, empty, without a video stream, truncated,
    oversized or unreadable. With ``salvage``, a file may be truncated, and its readers go on behind damage.
    """
    if salvage:
        with capture_log(av.logging.ERROR) as log, _opened(path, salvage=True) as container:
            return _probe(container, path, log)
    with _opened(path) as container:
        return _probe(container, path)


def skim(path: str) -> tuple[int, int, np.ndarray]:
    """Stored width and height, and the times of all frames as in :class:`Probe`, at a fraction of its cost.

    No picture is decoded, so frames may be damaged. Raises the errors of :func:`probe`.
    """
    try:
        with _opened(path, decode=False) as container:
            stream, promised = _moving(container, path)
            packets = [
                _Packet(packet.pts, packet.dts, packet.is_discard)
                for packet in packets_of(container, stream)
                if packet.size and not (promised and packet.is_corrupt)
            ]
            _refuse_incomplete(container, path, packets, promised)
            shown = [packet for packet in packets if not packet.is_discard]
            if shown and (codec := stream.codec_context).width:
                return codec.width, codec.height, _times(shown, stream, container.format.name)[0]
    except ValueError:  # the format has no header
        pass
    probed = probe(path)
    return probed.width, probed.height, probed.pts_s


@contextmanager
def _opened(path: str, *, decode: bool = True, salvage: bool = False) -> Iterator[av.container.InputContainer]:
    """The container in ``path``. Errors of FFmpeg become a :class:`VideoError`, also those in the block."""
    file = Path(path)
    try:
        status = file.stat()
        if not stat.S_ISREG(status.st_mode):
            raise NotAFileError(f"{path} is not a regular file; remove it from the manifest")
        with file.open("rb") as opened:
            head = opened.read(HEAD_BYTES)
    except FileNotFoundError:
        raise NotAFileError(f"{path} does not exist; restore the file or remove it from the manifest") from None
    except PermissionError:
        raise NotAFileError(f"{path} is not readable by this user; fix its permissions") from None
    except OSError as error:
        raise NotAFileError(
            f"{path} cannot be read ({error.strerror}); restore it or remove it from the manifest"
        ) from None
    if status.st_size == 0:
        raise EmptyFileError(f"{path} has zero bytes; download it again or remove it from the manifest")
    if (
        told := ANIMATED_IMAGE_MESSAGE
        if is_animated(head) and head.startswith((b"RIFF", b"\x89PNG"))
        else explain_placeholder_file(head)
    ):
        raise (LfsPointerError if told == LFS_POINTER_MESSAGE else NotFootageError)(f"{path} {told}")
    try:
        container = open_footage(path, decode=decode, salvage=salvage)
    except av.ArgumentError:
        raise UnreadableVideoError(
            f"{path} is not a video file but a playlist, a picture or raw data; re-encode or remove it"
        ) from None
    except av.FFmpegError as error:
        reason = error.strerror or type(error).__name__
        if file.suffix.lower() in {".mp4", ".mov", ".m4v"} and isinstance(error, av.InvalidDataError | av.EOFError):
            raise TruncatedVideoError(
                f"{path} has no readable movie table ({reason}): it is cut short or not a video; download it again"
            ) from None
        raise UnreadableVideoError(f"{path} cannot be opened: {reason}; re-encode or remove it") from None
    with container:
        try:
            yield container
        except av.FFmpegError as error:
            reason = error.strerror or type(error).__name__
            raise UnreadableVideoError(f"{path} cannot be decoded: {reason}; re-encode or remove it") from None


@dataclass(frozen=True)
class _Packet:
    pts: int | None
    dts: int | None
    is_discard: bool


def _probe(container: av.container.InputContainer, path: str, log: FfmpegLogLines | None = None) -> Probe:
    """With FFmpeg's ``log``, damage is noted instead of refused."""
    stream, promised = _moving(container, path)
    damage = None if log is None else PacketDamageScanner(container, stream, log)
    packets: list[_Packet] = []
    first: av.VideoFrame | None = None
    reason = "there is none"
    watch = SizeChangeFinder(stream)
    decoder = _choose_decoder(stream)
    joined = False
    for recording, packet in _demux_with_recordings(container, stream):
        joined = joined or recording.shift != 0
        # If a file is cut off inside a packet, that packet is still there, but short.
        if packet.size and (damage or not (promised and packet.is_corrupt)):
            if damage:
                damage.add(packet)
            if packet.is_keyframe:
                watch.add(len(packets), packet)
                if packets and "matroska" in container.format.name:
                    _refuse_restart(path, packets[-1], packet)
            packets.append(_Packet(packet.pts, packet.dts, packet.is_discard))
            _refuse_many(path, len(packets))
        if first is None:
            try:
                first = next(iter(decoder.decode(packet)), None)
            except av.FFmpegError as error:
                reason = error.strerror or type(error).__name__
    if not damage or first is None:
        _refuse_incomplete(container, path, packets, promised)
    if first is None:
        raise UnreadableVideoError(
            f"{path}: no frame of its video stream can be decoded ({reason}); re-encode or remove it"
        )
    # Frames before the start of an edit list are in the file only because others refer to them. They are not shown.
    # Nor are those before the first that can be decoded, where a broadcast was not recorded from its start.
    begin = None if container.format.name == "avi" else first.pts
    if damage and begin is not None:
        begin = damage.find_first_tick(begin)
    shown = [
        packet
        for packet in packets
        if not packet.is_discard and (begin is None or packet.pts is None or packet.pts >= begin)
    ]
    if damage and damage.has_lost_times:
        shown = [packet for packet in shown if packet.pts is not None]
    if first.interlaced_frame and stream.codec_context.name == "h264":
        shown = _without_second_fields(shown, stream)
    pts_s, timed = _times(shown, stream, container.format.name)
    rotation, mirrored = read_orientation(stream, first)
    sizes = {}
    for number, size in watch.sizes(container):
        start = number
        if timed and number:
            start = int(np.searchsorted(pts_s, (packets[number].pts or 0) * float(stream.time_base or 0)))
        if start < len(pts_s) or not number:
            sizes[start] = size
    parts = tuple(_part(path, start, sizes[start], rotation) for start in sorted(sizes))
    width, height = _commonest_size(parts, len(pts_s))
    incomplete = _count_stored(container, packets) < promised
    return Probe(
        path=path,
        width=width,
        height=height,
        rotation_deg=rotation,
        pts_s=pts_s,
        codec=stream.codec_context.name,
        pixel_format=first.format.name,
        has_audio=bool(container.streams.audio),
        timed=timed,
        mirrored=mirrored,
        interlaced=first.interlaced_frame,
        hdr=HDR.get(first.color_trc),
        joined=joined or (len(parts) > 1 and not watch.seekable),
        parts=parts,
        _tags=read_tags(stream, first, pts_s),
        _packets=damage.finish(pts_s, timed=timed, interlaced=first.interlaced_frame, incomplete=incomplete)
        if damage
        else None,
    )


def _refuse_restart(path: str, before: _Packet, key_frame: "av.Packet[av.VideoStream]") -> None:
    """FFmpeg reads on into a Matroska file that was appended to another, with the same times and the first one's headers."""
    if before.pts is None or key_frame.pts is None or not key_frame.time_base:
        return
    if (before.pts - key_frame.pts) * key_frame.time_base > 0.5:
        raise UnreadableVideoError(
            f"{path}: its clock starts again after {float(before.pts * key_frame.time_base):.1f} s, as in files that were "
            "joined byte by byte; use the pieces, or join them with mkvmerge"
        )


def _part(path: str, start: int, size: StoredFrameSize, rotation_deg: int) -> FrameSizeSpan:
    aspect = float(size[2] or 1)
    width, height = _displayed(size[0], size[1], aspect, rotation_deg)
    _refuse_large(path, width, height)
    return FrameSizeSpan(start, width, height, aspect)


def _displayed(width: int, height: int, aspect: float, rotation_deg: int) -> tuple[int, int]:
    width = round(width * aspect)
    return (height, width) if rotation_deg in (90, 270) else (width, height)


def _commonest_size(parts: Sequence[FrameSizeSpan], frames: int) -> tuple[int, int]:
    counts: Counter[tuple[int, int]] = Counter()
    for part, stop in zip(parts, [*(part.start for part in parts[1:]), frames], strict=True):
        counts[part.width, part.height] += stop - part.start
    return counts.most_common(1)[0][0]


def _part_at(probed: Probe, index: int) -> FrameSizeSpan:
    """The part that frame ``index`` belongs to."""
    return probed.parts[bisect_right(probed.parts, index, key=lambda part: part.start) - 1]


def _moving(container: av.container.InputContainer, path: str) -> tuple[av.VideoStream, int]:
    """The stream of moving pictures, and how many frames the container promises."""
    stream = _find_video_stream(container)
    if stream is None:
        raise NoVideoStreamError(f"{path} has no video stream; remove it from the manifest")
    if stream.codec_context is None:
        raise UnreadableVideoError(f"{path}: FFmpeg has no decoder for its video stream; re-encode or remove it")
    promised = _promised(container, stream)
    _refuse_many(path, promised)
    return stream, promised


def _count_stored(container: av.container.InputContainer, packets: list[_Packet]) -> int:
    if container.format.name == "avi" and packets:
        return (packets[-1].dts or 0) + 1  # a frame that the recorder dropped is counted, but has no packet
    return len(packets)


def _refuse_incomplete(
    container: av.container.InputContainer, path: str, packets: list[_Packet], promised: int
) -> None:
    if (stored := _count_stored(container, packets)) < promised:
        raise TruncatedVideoError(
            f"{path} is cut short: it has {stored} of the {promised} frames in its table; download it again"
        )


def _without_second_fields(packets: list[_Packet], stream: av.VideoStream) -> list[_Packet]:
    """The packets that begin a frame. Camcorders may write the two fields of a frame as two packets.

    The second one is shown half a frame later, or has no time.
    """
    rate = stream.codec_context.framerate
    timed = sorted((packet.pts, number) for number, packet in enumerate(packets) if packet.pts is not None)
    if not timed or not rate or not stream.time_base:
        return packets
    least = 0.75 / float(rate * stream.time_base)
    begun = [timed[0]]
    for pts, number in timed:
        if pts - begun[-1][0] > least:
            begun.append((pts, number))
    return [packets[number] for _, number in begun]


def _promised(container: av.container.InputContainer, stream: av.VideoStream) -> int:
    """How many frames the container says that it has; 0 if it does not say."""
    if stream.frames and "mp4" in container.format.name:
        # An edit list can leave out whole groups of pictures. FFmpeg takes them from the index, but counts them.
        return len(stream.index_entries)
    return stream.frames


def _refuse_large(path: str, width: int, height: int) -> None:
    if not 0 < width * height <= MAX_PIXELS:
        raise OversizedVideoError(
            f"{path} has pictures of {width}x{height} px, but at most {MAX_PIXELS / 1e6:.0f} million are read; "
            "re-encode or remove it"
        )


def _refuse_many(path: str, frames: int) -> None:
    if frames > MAX_FRAMES:
        raise OversizedVideoError(f"{path} claims more than {MAX_FRAMES} frames; split, re-encode or remove it")


def _times(packets: list[_Packet], stream: av.VideoStream, format_name: str) -> tuple[np.ndarray, bool]:
    """Presentation times of all frames in seconds, ascending, and whether the file itself states them."""
    # FFmpeg gives AVI packets presentation times, but for reordered frames they are guesses.
    timed = format_name != "avi" and all(packet.pts is not None for packet in packets)
    ticks = [packet.pts if timed else packet.dts for packet in packets]
    if stream.time_base and all(tick is not None for tick in ticks):
        return np.sort(np.array(ticks, np.float64)) * float(stream.time_base), timed
    rate = float(stream.average_rate or stream.guessed_rate or 25)
    return np.arange(len(packets)) / rate, timed


KEPT_MIB = 384
"""Memory for frames that a :class:`FrameReader` keeps: 24 s of 720p at 12 fps."""


class FrameReader:
    """Reads the pixels of chosen frames, in display orientation and at the size of the probe, never distorted.

    Frames are decoded one after the other. Except for those that are kept on request, up to ``kept_mib`` or :data:`KEPT_MIB`,
    only one is in memory, however long the video is. Of that limit, ``taken_mib`` is already taken by something else.
    """

    decoder = "pyav"
    """The library that decodes, for the ledger."""

    def __init__(self, probed: Probe, taken_mib: float = 0.0, kept_mib: float | None = None) -> None:
        self._probe = probed
        self._taken_mib = taken_mib
        self._kept_mib = kept_mib
        self._half_s = 0.5 / probed.fps if probed.fps else 0.5
        self._kept: dict[int, av.VideoFrame] = {}
        self._watches_key = False  # whether the frame that is being watched is a key frame
        self._in_rgb = RgbConverter()
        # As frames are decoded, which is how they are kept: 1.5 for 4:2:0 in 8 bits, twice that in 10 bits.
        self._bytes_per_px = av.VideoFormat(probed.pixel_format).padded_bits_per_pixel / 8

    @property
    def transparent(self) -> bool:
        """Whether a frame that was read had transparent parts. They show white."""
        return self._in_rgb.transparent

    def frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[np.ndarray]:
        """RGB frames ``uint8[H, W, 3]`` for ascending ``indices`` into ``probe.pts_s``. Indices may repeat.

        The frames at ``keep`` will be asked for later. If they and those kept before are few and small enough, they are kept
        on the way, so that nothing is decoded twice. Raises :class:`UnreadableVideoError` if a frame cannot be decoded.
        """
        wanted = [int(i) for i in indices]
        if self._probe._photo is not None:
            yield from [self._probe._photo((self._probe.width, self._probe.height))] * len(wanted)
            return
        last = None
        for index, frame in self._iter_raw_frames(wanted, keep):
            if index != last:
                last = index
                pixels = self._to_display_rgb(frame, index)
            yield pixels

    def _iter_raw_frames(
        self, indices: Sequence[int] | np.ndarray, keep: Sequence[int] | np.ndarray = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """As :meth:`frames` for a video, but each frame is as the decoder gives it, and comes after its index."""
        wanted = [int(i) for i in indices]
        if not self._has_cached(wanted):
            later = {int(i) for i in keep}
            if not self._can_keep(len(later | self._kept.keys())):
                later = set()
            yield from self._decode_and_cache(wanted, later)
            return
        for index in wanted:
            yield index, self._kept[index]

    def _iter_watched_frames(
        self, indices: np.ndarray, size: tuple[int, int], watch: Callable[[float, np.ndarray], None]
    ) -> Iterator[np.ndarray]:
        """As :meth:`frames`. ``watch`` gets every frame from the first of them to the last.

        It takes the frame's time, and its luma as uint8 ``[h, w]`` in ``size`` (width, height).
        """
        repeats = Counter(indices.tolist())
        shrinker = VideoReformatter()
        every = [*range(int(indices[0]), int(indices[-1]) + 1)]
        width, height = size[::-1] if self._probe.rotation_deg % 180 else size
        optional = {*every} - repeats.keys()
        lend = self._probe._lend
        lent = lend() if lend and not (self._probe._combing or self._probe.interlaced) else None
        for index, frame in (
            self._select_wanted_frames(deinterlaced(lent), every, optional)
            if lent
            else self._decode_frames(every, optional)
        ):
            if self._probe._lookout is not None:
                self._probe._lookout(index, frame)
            small = shrinker.reformat(frame, width, height, "gray", interpolation="AREA", threads=1)
            self._watches_key = bool(frame.key_frame)
            watch(float(self._probe.pts_s[index]), self._orient_upright(small.to_ndarray()))
            self._note_watched(index, frame)
            if index in repeats:
                yield from [self._to_display_rgb(frame, index)] * repeats[index]

    def _has_cached(self, indices: Sequence[int] | np.ndarray) -> bool:
        return all(index in self._kept for index in indices)

    def _note_watched(self, index: int, frame: av.VideoFrame) -> None:
        """Lets a subclass keep ``frame``."""

    def _can_keep(self, frames: int) -> bool:
        room_mib = (KEPT_MIB if self._kept_mib is None else self._kept_mib) - self._taken_mib
        return frames * self._probe.width * self._probe.height * self._bytes_per_px <= room_mib * 2**20

    def _decode_and_cache(self, wanted: list[int], keep: set[int]) -> Iterator[tuple[int, av.VideoFrame]]:
        """As :meth:`_iter_raw_frames`. The frames at ``keep`` are kept."""
        repeats = Counter(wanted)
        for index, frame in self._decode_frames(sorted(repeats.keys() | keep), keep - repeats.keys()):
            if index in keep:
                self._kept[index] = frame
            yield from [(index, frame)] * repeats[index]

    def _to_display_rgb(self, frame: av.VideoFrame, index: int) -> np.ndarray:
        pixels = self._orient_upright(self._in_rgb(frame))
        shown = size = self._probe.width, self._probe.height
        if self._probe.parts:
            shown = _displayed(frame.width, frame.height, _part_at(self._probe, index).aspect, self._probe.rotation_deg)
        return resize_and_letterbox(pixels, shown, size)

    def _orient_upright(self, pixels: np.ndarray) -> np.ndarray:
        if self._probe.mirrored:
            pixels = pixels[::-1]
        if self._probe.mirrored or self._probe.rotation_deg:
            pixels = np.ascontiguousarray(np.rot90(pixels, self._probe.rotation_deg // 90))
        return pixels

    def _decode_frames(
        self, wanted: list[int], optional: set[int], needless: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """The frames at ``wanted``, ascending and without repeats, each with its index.

        Those at ``optional`` are left out if they cannot be decoded, and ``needless`` ones if that saves time. Those
        may change on the way.
        """
        combing = self._probe._combing
        if combing is None:
            yield from self._as_flagged(wanted, optional, needless)
            return
        for is_inside, group in groupby(wanted, combing.span.__contains__):
            indices = [*group]
            if is_inside:
                needed = {at for index in indices for at in combing.list_needed_frames(index)}
                required = {
                    at for index in indices if index not in optional for at in combing.list_needed_frames(index)
                }
                yield from combing.repair(
                    self._decode_sequentially(sorted(needed), needed - required, as_stored=True), indices
                )
            else:
                yield from self._as_flagged(indices, optional)

    def _as_flagged(
        self, wanted: list[int], optional: set[int], needless: Container[int] = ()
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """As :meth:`_decode_frames`, where the file's flags say what is interlaced."""
        given = 0
        if (
            self._probe.codec == SPARING_CODEC
            and self._probe.timed
            and not (self._probe.joined or self._probe.interlaced)
        ):
            for index, frame in self._sparingly(wanted, needless):
                yield index, frame
                given = bisect_right(wanted, index)
        if given < len(wanted):
            yield from self._decode_sequentially(wanted[given:], optional)

    def _sparingly(self, wanted: list[int], needless: Container[int]) -> Iterator[tuple[int, av.VideoFrame]]:
        """The frames at ``wanted``, at most up to the first that is not as expected. Few others are decoded."""
        with self._probe._open() as container:
            stream = _find_video_stream(container)
            assert stream is not None
            assert stream.time_base
            ticks = np.rint(self._probe.pts_s[wanted] / float(stream.time_base)).astype(int).tolist()
            yield from _decode_chosen(
                container, stream, dict(zip(wanted, ticks, strict=True)), needless, seek=wanted[0] > 0
            )

    def _decode_sequentially(
        self, wanted: list[int], optional: set[int], *, as_stored: bool = False
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """As :meth:`_decode_frames`. Where a frame is not there, the next one may take its place."""
        begin = wanted[0] - self._probe.interlaced  # an interlaced frame is completed from the ones around it
        if self._probe.timed and begin > 0 and not self._probe.joined:
            with self._probe._open() as container:
                stream = _find_video_stream(container)
                assert stream is not None
                decoded = frames_from(container, stream, self._probe.pts_s, begin, as_stored=as_stored)
                if decoded is not None:
                    yield from self._select_wanted_frames(decoded, wanted, optional)
                    return
        with self._probe._open() as container:
            stream = _find_video_stream(container)
            assert stream is not None
            yield from self._select_wanted_frames(frames_of(container, stream, as_stored=as_stored), wanted, optional)

    def _select_wanted_frames(
        self, decoded: Iterator[av.VideoFrame], wanted: list[int], optional: set[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """As :meth:`_decode_frames`, taken from the frames ``decoded`` in order of presentation."""
        times = self._probe.pts_s[wanted]
        pending = 0
        reason = ""
        try:
            for ordinal, frame in enumerate(decoded):
                stated = self._probe.timed and frame.time is not None
                shown = frame.time if stated else float(self._probe.pts_s[min(ordinal, len(self._probe.pts_s) - 1)])
                while pending < len(wanted) and shown > times[pending] - SAME_INSTANT_S:
                    if shown <= times[pending] + 2 * self._half_s:
                        yield wanted[pending], frame
                    elif wanted[pending] not in optional:
                        break
                    pending += 1
                if pending == len(wanted):
                    return
        except av.FFmpegError as error:
            reason = error.strerror or type(error).__name__
        missing = next((at for at in range(pending, len(wanted)) if wanted[at] not in optional), None)
        if missing is None:
            return
        path = self._probe.path
        time_s = times[missing]
        if reason:
            raise UnreadableVideoError(f"{path}: decoding stops at {time_s:.2f} s ({reason}); re-encode or remove it")
        raise UnreadableVideoError(f"{path}: no frame at {time_s:.2f} s can be decoded; re-encode or remove it")


def in_span(pts_s: np.ndarray, t0_s: float, t1_s: float | None) -> np.ndarray:
    """Indices of the frames shown in ``[t0_s, t1_s)``, with times counted from the first frame. ``None`` is the end."""
    since = pts_s - pts_s[0]
    inside = since >= t0_s - 1e-6
    if t1_s is not None:
        inside &= since < t1_s - 1e-6
    return np.flatnonzero(inside)


def analysis_fps(span_s: float, frames: int, config: VideoConfig, tolerance_s: float) -> float:
    """The rate at which to sample a clip: ``config.fps``, or a little more, so that 3 to 4 s still give ``frames``.

    ``span_s`` is the time from the clip's first to its last frame, and ``tolerance_s`` is half a source frame. A clip that
    would need more than ``config.max_fps`` is sampled at ``config.fps`` and has fewer than ``frames``.
    """
    intervals = frames - 1
    if span_s + tolerance_s >= intervals / config.fps:
        return config.fps
    fitted = intervals / span_s if span_s > 0 else float("inf")
    return fitted if fitted <= config.max_fps else config.fps


def sample_indices(pts_s: np.ndarray, fps: float) -> np.ndarray:
    """For each instant ``pts_s[0] + k / fps``, the index of the frame shown nearest to it (the earlier one in a tie).

    ``pts_s[N]`` is ascending, in seconds. The last instant is at most half a source frame after the last frame. If the source
    has a constant rate, every chosen frame is within half a source frame of its instant. If the source is slower than
    ``fps``, frames repeat.
    """
    if len(pts_s) == 1:
        return np.zeros(1, np.int64)
    half = 0.5 * float(np.median(np.diff(pts_s)))
    count = int(np.floor((pts_s[-1] + half - pts_s[0]) * fps + 1e-9)) + 1
    instants = pts_s[0] + np.arange(count) / fps
    right = np.clip(np.searchsorted(pts_s, instants), 1, len(pts_s) - 1)
    earlier = instants - pts_s[right - 1] <= pts_s[right] - instants + 1e-9
    return np.asarray(np.where(earlier, right - 1, right))
