"""Put MPEG recordings that were concatenated byte by byte on one timeline.

Each recording has its own clock, so the timestamps jump where two of them meet. The video stream determines where a
recording ends, and the next one is shifted to follow it without a gap. Its audio is shifted by the same amount.

A *run* is a sequence of video packets without a clock jump. One recording may consist of several runs, because a pause
or a loss of the signal also makes the clock jump.
"""

import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import av
import numpy as np

TICKS_PER_SECOND = 90_000
"""The clock rate of MPEG transport and program streams. All times in this module are in these ticks."""
MIN_JUMP_TICKS = TICKS_PER_SECOND // 2
"""A larger step in the decoding timestamps, in either direction, counts as a clock jump."""
MAX_GAP_TICKS = 10 * TICKS_PER_SECOND
"""FFmpeg's dts_delta_threshold. Within the first recording, a forward jump up to this size is taken for a loss of the
signal.
"""
_MIN_AUDIO_JUMP_TICKS = TICKS_PER_SECOND // 25
"""A larger step in the audio timestamps may mark the start of another recording."""


@dataclass(frozen=True)
class RecordingSpan:
    """The part of one stream that belongs to one recording. The defaults describe a file with a single recording.

    Attributes:
        position: The byte offset in the file at which its packets begin; -1 for the first recording.
        shift: The number of ticks to add to its timestamps.
        start: The tick at which its video starts on the common timeline; minus infinity for the first recording.
        stop: The tick at which the next recording starts; infinity for the last recording.
    """

    position: int = -1
    shift: int = 0
    start: float = -math.inf
    stop: float = math.inf


class ClockJumpDetector:
    """Detects jumps in the timestamps of one stream. Call it with each packet in order."""

    def __init__(self) -> None:
        self._previous_span: tuple[int, int] | None = None
        """The ticks at which the previous packet starts and ends, in decoding time."""

    def __call__(self, packet: "av.Packet[Any]") -> int:
        """Return by how many ticks the clock jumps at this packet, or 0 if it continues normally."""
        if packet.dts is None:
            return 0
        if (
            packet.pts is not None
            and packet.pts - packet.dts > MAX_GAP_TICKS
            and (packet.is_keyframe or not self._previous_span)
        ):
            # If a file stores no decoding timestamps, FFmpeg derives them from earlier frames, so they jump a few
            # frames late. Use the presentation timestamp instead.
            previous_span = self._previous_span
            self._previous_span = None
            return packet.pts - previous_span[1] if previous_span else 0
        start, stop = self._previous_span or (packet.dts - 1, packet.dts)
        self._previous_span = packet.dts, packet.dts + (packet.duration or 0)
        jump = packet.dts - stop

        # A smaller step also counts if a key frame does not advance the clock at all.
        return jump if abs(jump) > MIN_JUMP_TICKS or (packet.is_keyframe and packet.dts <= start) else 0


@dataclass
class _VideoRun:
    """A sequence of video packets without a clock jump.

    Attributes:
        jump: The clock jump before the first packet, in ticks.
        first_byte: The file offset of the first packet.
        last_byte: The file offset of the last packet.
        start: The earliest presentation tick, on the run's own clock.
        stop: The tick at which the latest frame ends.
    """

    jump: int
    first_byte: int
    last_byte: int
    start: int
    stop: int


class _AudioTrack:
    """The positions and times of the packets of one audio track.

    Args:
        packets: The byte offset, start tick and stop tick of each packet, in file order.
    """

    def __init__(self, packets: list[tuple[int, int, int]]) -> None:
        self._bytes, self._starts, self._stops = np.array(packets).T
        self._jumps = np.concatenate([[0], self._starts[1:] - self._stops[:-1]])

    def fills_gap(self, before: _VideoRun, after: _VideoRun) -> bool:
        """Return whether the audio covers most of the time between two video runs. If so, the video has merely frozen."""
        nearby = self._slice_packets(before.first_byte, after.last_byte)
        overlaps = np.minimum(self._stops[nearby], after.start) - np.maximum(self._starts[nearby], before.stop)
        return bool(overlaps.clip(0).sum() > (after.start - before.stop) / 2)

    def find_switch_byte(self, before: _VideoRun, after: _VideoRun, previous_switch_byte: int) -> int:
        """Return the byte offset at which this track switches from one recording to the next.

        Audio may be stored ahead of its video or behind it, so a jump in its own timestamps is the better evidence.
        Without one, the offset of the new recording's first video packet is returned.

        Args:
            before: The last video run of the earlier recording.
            after: The first video run of the later recording.
            previous_switch_byte: The offset at which the audio of the earlier recording began.
        """
        nearby = self._slice_packets(previous_switch_byte, after.last_byte)
        offsets = self._bytes[nearby][1:]
        jumps = self._jumps[nearby][1:]
        is_similar_jump = np.abs(jumps - after.jump) < abs(after.jump) / 2
        is_between_runs = (before.last_byte < offsets) & (offsets < after.first_byte)
        candidate_offsets = offsets[(np.abs(jumps) > _MIN_AUDIO_JUMP_TICKS) & (is_similar_jump | is_between_runs)]
        return int(min(candidate_offsets, key=lambda byte: abs(byte - after.first_byte), default=after.first_byte))

    def _slice_packets(self, first_byte: int, last_byte: int) -> slice:
        """Return the slice of the packets whose file offsets lie in ``[first_byte, last_byte)``."""
        return slice(*np.searchsorted(self._bytes, [first_byte, last_byte]))


def find_recordings(packets: Iterable["av.Packet[Any]"], video_index: int) -> dict[int, list[RecordingSpan]]:
    """Split a file into its recordings, and compute the shifts that put them on one timeline.

    Args:
        packets: All packets of the file's video and audio streams, in file order.
        video_index: The index of the stream that defines the timeline. All other streams are treated as audio.

    Returns:
        The recordings of each stream in file order, keyed by stream index.
    """
    runs, tracks = _read_runs_and_tracks(packets, video_index)
    shifts = [0]
    start_ticks = [-math.inf]
    positions: dict[int, list[int]] = {index: [-1] for index in (video_index, *tracks)}
    for before, after in pairwise(runs):
        is_signal_loss = after.jump <= MAX_GAP_TICKS and len(shifts) == 1
        # Frames can be reordered across a pause, but not across the boundary between two recordings.
        is_reordered = after.start <= before.stop

        # A forward jump stays within the recording if it is a short loss of the signal (in the first recording only),
        # if frames are reordered across it, or if the audio plays on. A backward jump always begins a new recording.
        if after.jump > 0 and (
            is_signal_loss or is_reordered or any(track.fills_gap(before, after) for track in tracks.values())
        ):
            continue
        # The second term is larger if the earlier recording holds back more frames for reordering.
        shifts.append(shifts[-1] + max(-after.jump, before.stop - after.start))
        start_ticks.append(after.start + shifts[-1])
        positions[video_index].append(after.first_byte)
        for index, track in tracks.items():
            positions[index].append(track.find_switch_byte(before, after, positions[index][-1]))
    return {
        index: list(
            map(RecordingSpan, stream_positions, shifts, start_ticks, [*start_ticks[1:], math.inf], strict=False)
        )
        for index, stream_positions in positions.items()
    }


def _read_runs_and_tracks(
    packets: Iterable["av.Packet[Any]"], video_index: int
) -> tuple[list[_VideoRun], dict[int, _AudioTrack]]:
    """Group a file's packets into the runs of the video stream, and the audio tracks keyed by stream index."""
    runs: list[_VideoRun] = []
    audio_packets: dict[int, list[tuple[int, int, int]]] = defaultdict(list)
    positions: dict[int, int] = defaultdict(int)
    detect_jump = ClockJumpDetector()
    for packet in packets:
        if packet.dts is None:
            continue
        assert packet.stream is not None
        index = packet.stream.index
        # Of several packets that are stored together, only the first has a file offset.
        offset = positions[index] = packet.pos or positions[index]
        start = packet.dts if packet.pts is None else packet.pts
        stop = start + (packet.duration or 0)
        if index != video_index:
            audio_packets[index].append((offset, start, stop))
        elif (jump := detect_jump(packet)) or not runs:
            runs.append(_VideoRun(jump, offset, offset, start, stop))
        else:
            run = runs[-1]
            run.last_byte = offset
            run.start = min(run.start, start)
            run.stop = max(run.stop, stop)
    return runs, {index: _AudioTrack(track_packets) for index, track_packets in audio_packets.items()}
