"""Scrambled times in a transport stream. FFmpeg reports none, and each would pass for a pause or for two joints."""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Any

import av
import numpy as np

from faceloom.curation.footage._timeline import _MAX_GAP_TICKS, _MIN_JUMP_TICKS

_REORDERED = 16  # frames, at most


def drop_stray_packets(packets: Iterable["av.Packet[Any]"]) -> Iterator["av.Packet[Any]"]:
    """``packets`` without the frames whose neighbours contradict their time. Such audio only loses its time.

    The packet in front of a dropped one gets an ``opaque``. The order is kept within each stream.
    """
    streams: dict[int, _Stream] = defaultdict(_Stream)
    for packet in packets:
        stream = streams[packet.stream.index]
        stream.held.append(packet)
        yield from stream.release(keep=4 * _REORDERED)  # also more audio frames than share one stated time
    for stream in streams.values():
        yield from stream.release(keep=0)


class _Stream:
    """Holds packets back, to judge the second by the first and by the later ones."""

    def __init__(self) -> None:
        self.held: deque[av.Packet[Any]] = deque()
        self._last: int | None = None

    def release(self, keep: int) -> Iterator["av.Packet[Any]"]:
        while len(self.held) > keep:
            packet = self.held.popleft()
            self._last = self._last if packet.dts is None else packet.dts
            if self.held and self._is_stray(self.held[0]):
                if packet.stream.type == "audio":
                    self.held[0].pts = self.held[0].dts = None
                else:
                    self.held.popleft()
                    packet.opaque = object()  # a new one, because PyAV keeps it by its address
            yield packet

    def _is_stray(self, packet: "av.Packet[Any]") -> bool:
        last = self._last
        pts = packet.pts
        dts = packet.dts
        if last is None or pts is None or dts is None or last <= dts <= pts <= last + _MIN_JUMP_TICKS:
            return False
        # Of packets stored together, only the first has a position and a time of its own.
        later = [each.dts for each in self.held if each is not packet and each.pos and each.dts is not None]
        if (
            later
            and 0 < later[0] - last < _MAX_GAP_TICKS
            and not last - _MIN_JUMP_TICKS < dts < later[0] + _MIN_JUMP_TICKS
        ):
            return True
        # A frame may be shown long after it is decoded, but then the later frames wait as well.
        wait = _MIN_JUMP_TICKS + _REORDERED * np.median(np.abs(np.diff([last, dts, *later])))
        return not dts - _MIN_JUMP_TICKS < pts < max([dts, *later[:_REORDERED]]) + wait
