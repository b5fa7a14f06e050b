"""Join the segments of an HLS playlist into one file with one clock, without re-encoding them.

The segments are first copied into *runs*: local files of segments that follow each other without a break. Each run is
then shifted to follow the previous one, or the gap that missing segments leave. Audio is shifted by the same amount as
the video that it accompanies.

Times are in ticks of 1/90,000 s. A *period* is the part of a playlist between two discontinuities, and has its own
clock. A *group* (of pictures) is a key frame with the packets up to the next one.

A run knows its ``first`` segment (with that segment's ``period`` and its duration, ``seconds``), its ``start_s`` and
``stop_s`` according to the playlist, and its ``joints``, the byte offsets at which its segments begin. Its ``clock_s``
is the stated start time of raw audio segments, which have no timestamps of their own, and is otherwise 0.

A single run without separate audio is copied as it is. Any other joined file is a NUT container, whose tags record the
gaps and a checksum of the segments. ``PRIMING_TICKS`` (50 ms) is the allowance for the priming samples
that audio encoders put in front of a recording.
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

from faceloom.video.audio.sound import PRIMING_TICKS, list_audio_tracks
from faceloom.video.containers import find_video_stream, frames_of, open_footage, packets_of
from faceloom.video.display import make_display_tag
from faceloom.video.playlists.file_reader import ContentChecksum, Unusable
from faceloom.video.playlists.playlists import Playlist
from faceloom.video.playlists.scratch_container import create_scratch_container
from faceloom.video.playlists.segments import SegmentRun, copy_segment_runs
from faceloom.video.stored_crop import make_crop_tag
from faceloom.video.timeline import TICKS_PER_SECOND

_TICK = Fraction(1, TICKS_PER_SECOND)
"""The duration of a tick in seconds."""
_START_TICKS = 10 * TICKS_PER_SECOND
"""The time of the first frame in the joined file. NUT has no negative times, and decoding begins before the first frame
is shown.
"""
_CLOCK_WRAP_TICKS = 1 << 33
"""The clock of a transport stream wraps around after this many ticks."""
_IN_BAND_HEADER_FILTERS = {"h264": "h264_mp4toannexb", "hevc": "hevc_mp4toannexb"}
"""For each codec, the bitstream filter that puts the codec headers before each key frame. Headers may differ between
runs.
"""


@dataclass
class _VideoSpan:
    """The times of the video in one run, in ticks of the run's own clock.

    Attributes:
        run: The run.
        whole: The times of the first and the last frame of each undamaged section.
        stop: The time at which the last frame ends.
        shift: The ticks to add to get times in the joined file.
    """

    run: SegmentRun
    whole: list[list[int]]
    stop: int
    shift: int = 0

    @property
    def start(self) -> int:
        """The time of the first undamaged frame."""
        return self.whole[0][0]


def join_playlist(path: Path, target: Path, scratch: Path, max_bytes: int) -> None:
    """Join the segments of a playlist into one file.

    A single run without separate audio is copied as it is, without checking its packets. Otherwise the result is a NUT
    file, from which damaged groups of pictures are left out.

    Args:
        path: The playlist.
        target: The file to write.
        scratch: A folder for temporary files.
        max_bytes: The limit on the total size of the segments.

    Raises:
        Unusable: If the segments do not form a video.
        TooLarge: If the size limit is exceeded.
        av.FFmpegError: If FFmpeg cannot read or write them.
    """
    stream = Playlist(path).choose_stream()
    checksum = ContentChecksum(max_bytes)
    video_runs = copy_segment_runs(path.parent, stream.video, scratch / "video", checksum)
    audio_runs = copy_segment_runs(path.parent, stream.audio, scratch / "audio", checksum)
    if len(video_runs) == 1 and not audio_runs:
        shutil.copyfile(video_runs[0].file, target)
        return
    spans = [span for run in video_runs if (span := _measure_video_span(run))]
    if not spans:
        raise Unusable("has no readable video segment; download it again")

    # Pair each audio run with the video of the same period. Without separate audio, take the audio from the video's
    # runs.
    spans_by_period = defaultdict(list)
    for span in spans:
        spans_by_period[span.run.first.period].append(span)
    audio_sources = [(run, spans_by_period[run.first.period]) for run in audio_runs] or [
        (span.run, [span]) for span in spans
    ]
    with create_scratch_container(target, checksum.identity, _assign_shifts(spans)) as out:
        # Both generators add their stream to the container before yielding their first packet. `merge` advances both
        # before it yields anything, so the streams exist before the first packet is written.
        for packet in heapq.merge(
            _copy_video(spans, out), _copy_audio(audio_sources, out), key=lambda packet: packet.pts or 0
        ):
            out.mux(packet)
        if audio_runs and not out.streams.audio:
            raise Unusable("has audio whose timestamps do not match its video; remove the audio playlist")


def _measure_video_span(run: SegmentRun) -> _VideoSpan | None:
    """Find the undamaged sections of a run's video, or return None if it has none."""
    intact_ranges: list[list[int]] = []
    last_frame_ticks = 0
    with suppress(av.InvalidDataError, av.EOFError, av.ArgumentError), open_footage(str(run.file)) as container:
        if (stream := find_video_stream(container)) is None or stream.codec_context is None:
            return None
        for starts_range, pts, packet in _iter_intact_packets(container, stream, run):
            if starts_range:
                intact_ranges.append([pts, pts])

            # Packets come in decoding order, so keep the latest time. A frame of unknown duration is assumed to last
            # one frame at the stream's rate, or else at 25 fps.
            if pts >= intact_ranges[-1][1]:
                intact_ranges[-1][1] = pts
                last_frame_ticks = packet.duration or round(TICKS_PER_SECOND / (stream.guessed_rate or 25))
    return _VideoSpan(run, intact_ranges, intact_ranges[-1][1] + last_frame_ticks) if intact_ranges else None


def _assign_shifts(spans: list[_VideoSpan]) -> list[tuple[Fraction, Fraction]]:
    """Set the shift of each span so that the spans follow each other, and return the gaps.

    A gap is left by missing segments or by damage. It is returned as the times in seconds of the frames before and
    after it.
    """
    spans[0].shift = _START_TICKS - spans[0].start
    gaps = []
    for before, after in pairwise(spans):
        missing_ticks = round((after.run.start_s - before.run.stop_s) * TICKS_PER_SECOND)
        clock_gap_ticks = after.start - before.stop
        # If the clock continues across the missing segments, it measures the gap more exactly than the playlist does.
        # It is taken to continue if it advances, and exceeds the playlist's gap by less than two segment durations (at
        # least 2 s).
        if (
            missing_ticks
            and 0 < clock_gap_ticks < missing_ticks + max(1, before.run.first.seconds) * 2 * TICKS_PER_SECOND
        ):
            missing_ticks = clock_gap_ticks
        after.shift = before.stop + before.shift + missing_ticks - after.start
        if missing_ticks:
            gaps.append((before.whole[-1][1] + before.shift, after.start + after.shift))

    # Add the gaps that damage has left within each run.
    gaps += [
        (earlier_range[1] + span.shift, later_range[0] + span.shift)
        for span in spans
        for earlier_range, later_range in pairwise(span.whole)
    ]
    return [(before * _TICK, after * _TICK) for before, after in gaps]


def _iter_intact_packets(
    container: av.container.InputContainer, stream: av.VideoStream, run: SegmentRun
) -> Iterator[tuple[bool, int, "av.Packet[Any]"]]:
    """Yield the video packets that do not depend on a lost packet.

    NUT cannot mark a packet as damaged, so its whole group of pictures is left out.

    Yields:
        Whether the packet starts an undamaged section, its presentation time in ticks, and the packet.
    """
    section_start: int | None = None
    for group, next_group in pairwise(chain(_iter_packet_groups(container, stream), [[]])):
        if not group[0].is_keyframe or _has_packet_loss(group, next_group, run):
            section_start = None
            continue
        for packet in group:
            starts_section = section_start is None
            pts = packet.pts or 0
            section_start = pts if section_start is None else section_start
            # An open group of pictures begins with frames that need the previous group. Drop them at the start of a
            # section.
            if pts >= section_start:
                yield starts_section, pts, packet


def _has_packet_loss(group: list["av.Packet[Any]"], next_group: list["av.Packet[Any]"], run: SegmentRun) -> bool:
    """Return whether a group of pictures has a corrupt packet, ignoring false alarms at the end of a segment.

    Continuity counters may restart in each segment. FFmpeg then flags one of the last two packets of the previous
    segment.
    """
    segment_indices = [bisect_right(run.joints, packet.pos or 0) for packet in (*group, *next_group[:2])]

    # A flagged packet counts only if it and the next two packets all lie in the same segment.
    return any(
        packet.is_corrupt and len(set(segment_indices[index : index + 3])) == 1 for index, packet in enumerate(group)
    )


def _iter_packet_groups(
    container: av.container.InputContainer, stream: av.VideoStream
) -> Iterator[list["av.Packet[Any]"]]:
    """Yield the packets of a video stream in lists, starting a new list at each key frame. Their times are in ticks."""
    group: list[av.Packet[Any]] = []
    for packet in _iter_packets_in_ticks(container, stream):
        if packet.is_keyframe and group:
            yield group
            group = []
        group.append(packet)
    if group:
        yield group


def _iter_packets_in_ticks(
    container: av.container.InputContainer, stream: av.VideoStream | av.AudioStream
) -> Iterator["av.Packet[Any]"]:
    """Yield the non-empty packets of a stream, with their presentation times and durations converted to ticks.

    Invalid data ends the iteration without an error.
    """
    scale = (stream.time_base or _TICK) * TICKS_PER_SECOND
    pts = 0
    with suppress(av.InvalidDataError, av.EOFError):
        for packet in packets_of(container, stream):
            if packet.size:
                pts = pts + 1 if packet.pts is None else round(packet.pts * scale)  # a second field may have no time
                packet.pts = pts
                packet.duration = round((packet.duration or 0) * scale)
                packet.time_base = _TICK
                yield packet


def _copy_video(spans: list[_VideoSpan], out: av.container.OutputContainer) -> Iterator["av.Packet[Any]"]:
    """Add a video stream to the output, and yield the undamaged video packets of all runs with their new times.

    Raises:
        Unusable: If the codec changes between runs.
    """
    out_stream = None
    codec = None
    dts = 0
    for span in spans:
        with open_footage(str(span.run.file)) as container:
            stream = find_video_stream(container)
            assert stream is not None
            name = stream.codec_context.codec.canonical_name
            if out_stream is None:
                out_stream = _add_stream_like(out, stream)
                codec = name
                out_stream.metadata.update(_make_run_display_tag(span.run))
                if name in _IN_BAND_HEADER_FILTERS:
                    # Creating the filter converts the header of the output stream, but not its codec tag.
                    BitStreamFilterContext(_IN_BAND_HEADER_FILTERS[name], stream, out_stream)
                    out_stream.codec_context.codec_tag = name.upper()
            if name != codec:
                raise Unusable(f"changes from {codec} to {name} after {float(span.run.start_s):.1f} s; split it there")
            header_filter = BitStreamFilterContext(_IN_BAND_HEADER_FILTERS.get(name, "null"), stream)
            for _, pts, stored_packet in _iter_intact_packets(container, stream, span.run):
                for packet in header_filter.filter(stored_packet):
                    # NUT stores no decoding timestamps. They only need to increase, even where runs reorder their
                    # frames differently.
                    dts = max(dts + 1, pts + span.shift - _START_TICKS)
                    packet.stream = out_stream
                    packet.time_base = _TICK
                    packet.pts = pts + span.shift
                    packet.dts = dts
                    yield packet


def _make_run_display_tag(run: SegmentRun) -> dict[str, str]:
    """Return the metadata tags that preserve the crop, rotation, pixel aspect ratio and colours of an MP4 run.

    Other runs get no tag, because a transport stream carries these properties in its packets.
    """
    if run.kind == "mp4":
        # `salvage` skips packets that cannot be decoded, and `as_stored` returns the frame without deinterlacing it.
        with open_footage(str(run.file), salvage=True) as container:
            if (stream := find_video_stream(container)) and (
                first_frame := next(frames_of(container, stream, as_stored=True), None)
            ):
                return make_display_tag(stream, first_frame) | make_crop_tag(container, stream)
    return {}


def _copy_audio(
    audio_sources: list[tuple[SegmentRun, list[_VideoSpan]]], out: av.container.OutputContainer
) -> Iterator["av.Packet[Any]"]:
    """Yield the audio packets of all runs with their new times, adding an audio stream to the output before the first.

    Packets that cannot be decoded, or that mostly overlap the previous packet, are left out.

    Args:
        audio_sources: Each run to take audio from, with the video spans that share its clock.
        out: The output container.

    Raises:
        Unusable: If the audio format changes between runs.
    """
    out_stream = None
    out_format = None
    min_next_pts = 0
    for run, spans in audio_sources:
        with suppress(av.InvalidDataError, av.EOFError), open_footage(str(run.file)) as container:
            # Use only the track that a player would choose, if there is any.
            for track in list_audio_tracks(container)[:1]:
                track_format = track.codec_context.name, track.codec_context.extradata if run.kind == "mp4" else None
                for pts, packet in _shift_audio(
                    _iter_packets_in_ticks(container, track), round(run.clock_s * TICKS_PER_SECOND), spans
                ):
                    if out_stream is None:
                        out_stream = _add_stream_like(out, track)
                        out_format = track_format
                    if track_format != out_format:
                        raise Unusable(f"changes its audio format after {float(run.start_s):.1f} s; split it there")
                    if pts >= min_next_pts and _can_decode(track, packet):
                        # The next packet must not begin before the middle of this one. An unknown duration is taken to
                        # be 12.5 ms.
                        min_next_pts = pts + (packet.duration or PRIMING_TICKS // 4) // 2
                        packet.stream = out_stream
                        packet.pts = pts
                        packet.dts = pts
                        yield packet


def _can_decode(track: av.AudioStream, packet: "av.Packet[Any]") -> bool:
    """Decode an audio packet, and return whether that succeeded."""
    try:
        track.decode(packet)
    except av.FFmpegError:
        return False
    return True


def _shift_audio(
    packets: Iterator["av.Packet[Any]"], clock_offset: int, spans: list[_VideoSpan]
) -> Iterator[tuple[int, "av.Packet[Any]"]]:
    """Yield the audio packets that play during one of the video spans, each preceded by its time in the joined file.

    Args:
        packets: The audio packets, with times in ticks.
        clock_offset: The ticks to add to their times to get times on the video's clock.
        spans: The video spans that share that clock.
    """
    last_match: list[_VideoSpan] = []
    for packet in packets:
        # Try the span of the previous packet first, because it usually matches again.
        for span in chain(last_match, spans):
            # The modulo allows for a clock that has wrapped around. Audio may begin up to `PRIMING_TICKS` before the
            # video. Any earlier packet wraps to a huge value, and so fails the test below.
            ticks_into_span = (
                (packet.pts or 0) + clock_offset - span.start + PRIMING_TICKS
            ) % _CLOCK_WRAP_TICKS - PRIMING_TICKS
            if ticks_into_span < span.stop - span.start:
                last_match = [span]
                yield span.start + span.shift + ticks_into_span, packet
                break


def _add_stream_like(out: av.container.OutputContainer, stream: Any) -> Any:
    """Add a stream to the output that has the codec parameters of ``stream``, and ticks as its time base."""
    out_stream = out.add_stream_from_template(stream, opaque=True)
    out_stream.time_base = _TICK
    return out_stream
