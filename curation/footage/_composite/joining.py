"""Joins the runs of a playlist into one file on one clock, without encoding them again.

Each run follows the one before, or the gap that missing segments leave. Audio moves as far as the pictures of its time.
"""

import heapq
import shutil
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain, pairwise
from pathlib import Path
from typing import Any

import av
from av.bitstream import BitStreamFilterContext

from faceloom.curation.footage._composite.assembled import create_scratch_container
from faceloom.curation.footage._composite.playlists import Playlist
from faceloom.curation.footage._composite.reading import ContentChecksum, Unusable
from faceloom.curation.footage._composite.segments import SegmentRun, copy_segment_runs
from faceloom.curation.footage._display import make_display_tag
from faceloom.curation.footage._soundtrack.sound import _PRIMING_TICKS, list_audio_tracks
from faceloom.curation.footage._timeline import TICKS_PER_SECOND
from faceloom.curation.footage.containers import _find_video_stream, frames_of, open_footage, packets_of

_TICK = Fraction(1, TICKS_PER_SECOND)
_START = 10 * TICKS_PER_SECOND  # NUT has no times below 0, and decoding begins before the first frame is shown
_OVERFLOW = 1 << 33  # of the clock of a transport stream
_IN_BAND = {"h264": "h264_mp4toannexb", "hevc": "hevc_mp4toannexb"}
"""Filters that put the headers in front of each key frame, since they may differ from run to run."""


@dataclass
class _Span:
    """The pictures of a run, in ticks of its own clock. ``whole`` has the first and last time of each undamaged stretch."""

    run: SegmentRun
    whole: list[list[int]]
    stop: int
    shift: int = 0

    @property
    def start(self) -> int:
        return self.whole[0][0]


def join_playlist(path: Path, target: Path, scratch: Path, max_bytes: int) -> None:
    """Write the playlist ``path`` into ``target``. Raises :class:`Unusable`, ``TooLarge`` and ``av.FFmpegError``."""
    stream = Playlist(path).choose_stream()
    tally = ContentChecksum(max_bytes)
    video = copy_segment_runs(path.parent, stream.video, scratch / "video", tally)
    audio = copy_segment_runs(path.parent, stream.audio, scratch / "audio", tally)
    if len(video) == 1 and not audio:
        shutil.copyfile(video[0].file, target)
        return
    spans = [span for run in video if (span := _measure(run))]
    if not spans:
        raise Unusable("has no segment with video that can be read; download it again")
    periods = defaultdict(list)
    for span in spans:
        periods[span.run.first.period].append(span)
    heard = [(run, periods[run.first.period]) for run in audio] or [(span.run, [span]) for span in spans]
    with create_scratch_container(target, tally.identity, _place(spans)) as out:
        # Each of the two adds its stream before its first packet, and merging asks both before it gives one.
        for packet in heapq.merge(_copy_video(spans, out), _copy_audio(heard, out), key=lambda each: each.pts or 0):
            out.mux(packet)
        if audio and not out.streams.audio:
            raise Unusable("has audio whose times do not match its video; remove the audio's playlist")


def _measure(run: SegmentRun) -> _Span | None:
    """None if the run has no pictures."""
    whole: list[list[int]] = []
    step = 0
    with suppress(av.InvalidDataError, av.EOFError, av.ArgumentError), open_footage(str(run.file)) as container:
        if (stream := _find_video_stream(container)) is None or stream.codec_context is None:
            return None
        for begins, pts, packet in _read_whole(container, stream, run):
            if begins:
                whole.append([pts, pts])
            if pts >= whole[-1][1]:
                whole[-1][1] = pts
                step = packet.duration or round(TICKS_PER_SECOND / (stream.guessed_rate or 25))
    return _Span(run, whole, whole[-1][1] + step) if whole else None


def _place(spans: list[_Span]) -> list[tuple[Fraction, Fraction]]:
    """Set the shifts, and return the gaps in seconds."""
    spans[0].shift = _START - spans[0].start
    gaps = []
    for before, after in pairwise(spans):
        missing = round((after.run.start_s - before.run.stop_s) * TICKS_PER_SECOND)
        pause = after.start - before.stop
        # The clock is more exact than the playlist, where it goes on.
        if missing and 0 < pause < missing + max(1, before.run.first.seconds) * 2 * TICKS_PER_SECOND:
            missing = pause
        after.shift = before.stop + before.shift + missing - after.start
        if missing:
            gaps.append((before.whole[-1][1] + before.shift, after.start + after.shift))
    gaps += [(one[1] + span.shift, other[0] + span.shift) for span in spans for one, other in pairwise(span.whole)]
    return [(before * _TICK, after * _TICK) for before, after in gaps]


def _read_whole(
    container: av.container.InputContainer, stream: av.VideoStream, run: SegmentRun
) -> Iterator[tuple[bool, int, "av.Packet[Any]"]]:
    """The packets that need no lost one, each with whether it begins a stretch, and its time.

    NUT cannot mark a packet as damaged, so its whole group of pictures is left out.
    """
    start: int | None = None
    for group, following in pairwise(chain(_read_groups(container, stream), [[]])):
        if not group[0].is_keyframe or _has_loss(group, following, run):
            start = None
            continue
        for packet in group:
            begins = start is None
            pts = packet.pts or 0
            start = pts if start is None else start
            if pts >= start:  # an open group begins with pictures that need the group before
                yield begins, pts, packet


def _has_loss(group: list["av.Packet[Any]"], following: list["av.Packet[Any]"], run: SegmentRun) -> bool:
    """Counters may start again in each segment. FFmpeg then blames one of the last two packets of the segment before."""
    segments = [bisect_right(run.joints, each.pos or 0) for each in (*group, *following[:2])]
    return any(each.is_corrupt and len(set(segments[at : at + 3])) == 1 for at, each in enumerate(group))


def _read_groups(container: av.container.InputContainer, stream: av.VideoStream) -> Iterator[list["av.Packet[Any]"]]:
    group: list[av.Packet[Any]] = []
    for packet in _read_ticks(container, stream):
        if packet.is_keyframe and group:
            yield group
            group = []
        group.append(packet)
    if group:
        yield group


def _read_ticks(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream
) -> Iterator["av.Packet[Any]"]:
    """The packets with their times in ticks."""
    scale = (stream.time_base or _TICK) * TICKS_PER_SECOND
    pts = 0
    with suppress(av.InvalidDataError, av.EOFError):
        for packet in packets_of(container, stream):
            if packet.size:
                pts = pts + 1 if packet.pts is None else round(packet.pts * scale)  # a second field may have no time
                packet.pts, packet.duration, packet.time_base = pts, round((packet.duration or 0) * scale), _TICK
                yield packet


def _copy_video(spans: list[_Span], out: av.container.OutputContainer) -> Iterator["av.Packet[Any]"]:
    copy = None
    codec = None
    dts = 0
    for span in spans:
        with open_footage(str(span.run.file)) as container:
            stream = _find_video_stream(container)
            assert stream is not None
            name = stream.codec_context.codec.canonical_name
            if copy is None:
                copy = _add_like(out, stream)
                codec = name
                copy.metadata.update(_describe(span.run))
                if name in _IN_BAND:
                    BitStreamFilterContext(_IN_BAND[name], stream, copy)  # converts the copy's header, but not its tag
                    copy.codec_context.codec_tag = name.upper()
            if name != codec:
                raise Unusable(f"changes from {codec} to {name} after {float(span.run.start_s):.1f} s; split it there")
            in_band = BitStreamFilterContext(_IN_BAND.get(name, "null"), stream)
            for _, pts, stored in _read_whole(container, stream, span.run):
                for packet in in_band.filter(stored):
                    # NUT stores no decoding times. They need only rise, also where runs reorder their frames differently.
                    dts = max(dts + 1, pts + span.shift - _START)
                    packet.stream, packet.time_base, packet.pts, packet.dts = copy, _TICK, pts + span.shift, dts
                    yield packet


def _describe(run: SegmentRun) -> dict[str, str]:
    """The tag for what the header of an MP4 says. A transport stream says it in its packets."""
    if run.kind == "mp4":
        with open_footage(str(run.file), salvage=True) as container:
            if (stream := _find_video_stream(container)) and (
                first := next(frames_of(container, stream, as_stored=True), None)
            ):
                return make_display_tag(stream, first)
    return {}


def _copy_audio(
    heard: list[tuple[SegmentRun, list[_Span]]], out: av.container.OutputContainer
) -> Iterator["av.Packet[Any]"]:
    """``heard`` has each run with the pictures that share its clock."""
    copy = None
    form = None
    free = 0
    for run, spans in heard:
        with suppress(av.InvalidDataError, av.EOFError), open_footage(str(run.file)) as container:
            for track in list_audio_tracks(container)[:1]:
                own = track.codec_context.name, track.codec_context.extradata if run.kind == "mp4" else None
                for pts, packet in _move_audio(
                    _read_ticks(container, track), round(run.clock_s * TICKS_PER_SECOND), spans
                ):
                    if copy is None:
                        copy = _add_like(out, track)
                        form = own
                    if own != form:
                        raise Unusable(f"changes its audio format after {float(run.start_s):.1f} s; split it there")
                    if pts >= free and _decodes(track, packet):
                        free = pts + (packet.duration or _PRIMING_TICKS // 4) // 2
                        packet.stream = copy
                        packet.pts = pts
                        packet.dts = pts
                        yield packet


def _decodes(track: av.AudioStream, packet: "av.Packet[Any]") -> bool:
    try:
        track.decode(packet)
    except av.FFmpegError:
        return False
    return True


def _move_audio(
    packets: Iterator["av.Packet[Any]"], clock: int, spans: list[_Span]
) -> Iterator[tuple[int, "av.Packet[Any]"]]:
    """The packets that are heard during ``spans``, each with its new time."""
    last: list[_Span] = []
    for packet in packets:
        for span in chain(last, spans):
            since = ((packet.pts or 0) + clock - span.start + _PRIMING_TICKS) % _OVERFLOW - _PRIMING_TICKS
            if since < span.stop - span.start:
                last = [span]
                yield span.start + span.shift + since, packet
                break


def _add_like(out: av.container.OutputContainer, stream: Any) -> Any:
    copy = out.add_stream_from_template(stream, opaque=True)
    copy.time_base = _TICK
    return copy
