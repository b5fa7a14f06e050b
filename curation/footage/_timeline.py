"""Puts recordings that were joined byte by byte on one timeline. Each has a clock of its own.

The pictures say where a recording ends, and the next one follows at once. Its sound is moved as far as its pictures.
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
"""All times here are in the ticks of MPEG's transport and program streams."""
_MIN_JUMP_TICKS = TICKS_PER_SECOND // 2
_MAX_GAP_TICKS = 10 * TICKS_PER_SECOND  # FFmpeg's dts_delta_threshold; less is taken for a loss of the signal
_SOUND_JUMP = TICKS_PER_SECOND // 25


@dataclass(frozen=True)
class RecordingSpan:
    """The packets of a stream from the byte ``position`` on. With ``shift`` added, its pictures fill ``[start, stop)``."""

    position: int = -1
    shift: int = 0
    start: float = -math.inf
    stop: float = math.inf


class ClockJumpDetector:
    """Watches the clock of one stream."""

    def __init__(self) -> None:
        self._last: tuple[int, int] | None = None

    def __call__(self, packet: "av.Packet[Any]") -> int:
        """How far the clock jumps at the stream's next ``packet``; 0 if it goes on."""
        if packet.dts is None:
            return 0
        if (
            packet.pts is not None
            and packet.pts - packet.dts > _MAX_GAP_TICKS
            and (packet.is_keyframe or not self._last)
        ):
            # Where no decoding times are stored, FFmpeg takes them from earlier frames. Then they jump some frames late.
            last = self._last
            self._last = None
            return packet.pts - last[1] if last else 0
        start, stop = self._last or (packet.dts - 1, packet.dts)
        self._last = packet.dts, packet.dts + (packet.duration or 0)
        jump = packet.dts - stop
        return jump if abs(jump) > _MIN_JUMP_TICKS or (packet.is_keyframe and packet.dts <= start) else 0


@dataclass
class _Run:
    """Pictures without a jump: the jump in front of them, where the first and last lie, and when they are shown."""

    jump: int
    first_byte: int
    last_byte: int
    start: int
    stop: int


class _Track:
    """The packets of a sound track: where each lies, when it starts and stops, and the jump in front of it."""

    def __init__(self, packets: list[tuple[int, int, int]]) -> None:
        self._bytes, self._starts, self._stops = np.array(packets).T
        self._jumps = np.concatenate([[0], self._starts[1:] - self._stops[:-1]])

    def goes_on(self, before: _Run, after: _Run) -> bool:
        """Whether it fills most of the time between two runs. Then the picture only stands still."""
        near = self._between(before.first_byte, after.last_byte)
        heard = np.minimum(self._stops[near], after.start) - np.maximum(self._starts[near], before.stop)
        return bool(heard.clip(0).sum() > (after.start - before.stop) / 2)

    def find_switch_byte(self, before: _Run, after: _Run, since: int) -> int:
        """The byte at which the sound of ``after`` begins. That of ``before`` began at ``since``.

        Sound may be stored ahead of its pictures or behind them, so a jump of its own is the better sign.
        """
        near = self._between(since, after.last_byte)
        at = self._bytes[near][1:]
        jumps = self._jumps[near][1:]
        alike = np.abs(jumps - after.jump) < abs(after.jump) / 2
        between = (before.last_byte < at) & (at < after.first_byte)
        signs = at[(np.abs(jumps) > _SOUND_JUMP) & (alike | between)]
        return int(min(signs, key=lambda byte: abs(byte - after.first_byte), default=after.first_byte))

    def _between(self, first_byte: int, last_byte: int) -> slice:
        return slice(*np.searchsorted(self._bytes, [first_byte, last_byte]))


def find_recordings(packets: Iterable["av.Packet[Any]"], leading: int) -> dict[int, list[RecordingSpan]]:
    """The recordings in all ``packets`` of a file, by stream. ``leading`` is the index of the pictures; the rest is sound."""
    runs, tracks = _read(packets, leading)
    shifts = [0]
    edges = [-math.inf]
    positions: dict[int, list[int]] = {index: [-1] for index in (leading, *tracks)}
    for before, after in pairwise(runs):
        brief = after.jump <= _MAX_GAP_TICKS and len(shifts) == 1
        woven = after.start <= before.stop  # frames are reordered across a pause, but not across a joint
        if after.jump > 0 and (brief or woven or any(track.goes_on(before, after) for track in tracks.values())):
            continue
        # The second is larger if the earlier recording holds back more frames for reordering.
        shifts.append(shifts[-1] + max(-after.jump, before.stop - after.start))
        edges.append(after.start + shifts[-1])
        positions[leading].append(after.first_byte)
        for index, track in tracks.items():
            positions[index].append(track.find_switch_byte(before, after, positions[index][-1]))
    return {
        index: list(map(RecordingSpan, at, shifts, edges, [*edges[1:], math.inf])) for index, at in positions.items()
    }


def _read(packets: Iterable["av.Packet[Any]"], leading: int) -> tuple[list[_Run], dict[int, _Track]]:
    runs: list[_Run] = []
    sound: dict[int, list[tuple[int, int, int]]] = defaultdict(list)
    positions: dict[int, int] = defaultdict(int)
    jumps = ClockJumpDetector()
    for packet in packets:
        if packet.dts is None:
            continue
        index = packet.stream.index
        at = positions[index] = packet.pos or positions[index]  # of packets stored together, only the first has one
        start = packet.dts if packet.pts is None else packet.pts
        stop = start + (packet.duration or 0)
        if index != leading:
            sound[index].append((at, start, stop))
        elif (jump := jumps(packet)) or not runs:
            runs.append(_Run(jump, at, at, start, stop))
        else:
            run = runs[-1]
            run.last_byte, run.start, run.stop = at, min(run.start, start), max(run.stop, stop)
    return runs, {index: _Track(stored) for index, stored in sound.items()}
