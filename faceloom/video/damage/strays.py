"""Remove *strays* from a transport stream: packets whose timestamps are corrupted.

FFmpeg does not report them. Each would be mistaken for a pause, or for two boundaries between concatenated recordings.

A packet has a decoding timestamp (``dts``) and a presentation timestamp (``pts``), in ticks of 1/90,000 s. A step of
more than ``MIN_JUMP_TICKS`` (0.5 s) counts as a jump of the clock, and ``MAX_GAP_TICKS`` (10 s) is the longest forward
jump that is taken for a loss of the signal.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Any

import av
import numpy as np

from faceloom.video.timeline import MAX_GAP_TICKS, MIN_JUMP_TICKS

MAX_REORDER_FRAMES = 16
"""By how many frames the decoding order can differ from the presentation order."""


def drop_stray_packets(packets: Iterable["av.Packet[Any]"]) -> Iterator["av.Packet[Any]"]:
    """Yield the packets, dropping the video packets whose timestamps contradict those of their neighbours.

    Such audio packets are kept, but lose their timestamps. The packet before a dropped one is marked by setting its
    ``opaque`` attribute, so that the search for damage can treat it as broken. The order is preserved within each
    stream, but not across streams.
    """
    streams: dict[int, _StrayFilter] = defaultdict(_StrayFilter)
    for packet in packets:
        assert packet.stream is not None
        stream = streams[packet.stream.index]
        stream.held.append(packet)
        # This lookahead also exceeds the number of audio frames that share one stored timestamp.
        yield from stream.release(keep=4 * MAX_REORDER_FRAMES)
    for stream in streams.values():
        yield from stream.release(keep=0)


class _StrayFilter:
    """Buffers the packets of one stream, so that each can be compared with the packet before it and with later ones."""

    def __init__(self) -> None:
        self.held: deque[av.Packet[Any]] = deque()
        """The packets that have not been released yet."""
        self._last_dts: int | None = None

    def release(self, keep: int) -> Iterator["av.Packet[Any]"]:
        """Yield the oldest packets until at most ``keep`` remain, checking the successor of each for a corrupted
        timestamp.
        """
        while len(self.held) > keep:
            packet = self.held.popleft()
            self._last_dts = self._last_dts if packet.dts is None else packet.dts
            if self.held and self._is_stray(self.held[0]):
                if packet.stream is not None and packet.stream.type == "audio":
                    self.held[0].pts = self.held[0].dts = None
                else:
                    self.held.popleft()
                    packet.opaque = object()  # Use a new object each time, because PyAV stores it under its address.
            yield packet

    def _is_stray(self, packet: "av.Packet[Any]") -> bool:
        """Return whether a packet's timestamps contradict those of the previous packet and of the buffered later ones."""
        last_dts = self._last_dts
        pts = packet.pts
        dts = packet.dts

        # Accept a packet that cannot be checked, or whose timestamps follow the previous packet's closely.
        if last_dts is None or pts is None or dts is None or last_dts <= dts <= pts <= last_dts + MIN_JUMP_TICKS:
            return False
        # Of several packets that are stored together, only the first has a file offset and a timestamp of its own.
        later_dts = [other.dts for other in self.held if other is not packet and other.pos and other.dts is not None]

        # Check the decoding time. It is corrupted if the packets before and after continue each other, and it lies far
        # outside the interval between them. After a real jump of the clock, the later packets would have jumped too.
        if (
            later_dts
            and 0 < later_dts[0] - last_dts < MAX_GAP_TICKS
            and not last_dts - MIN_JUMP_TICKS < dts < later_dts[0] + MIN_JUMP_TICKS
        ):
            return True
        # Check the presentation time. A frame may be shown long after it is decoded, but then the decoding of the later
        # frames is delayed as well.
        max_delay = MIN_JUMP_TICKS + MAX_REORDER_FRAMES * np.median(np.abs(np.diff([last_dts, dts, *later_dts])))
        return not dts - MIN_JUMP_TICKS < pts < max([dts, *later_dts[:MAX_REORDER_FRAMES]]) + max_delay
