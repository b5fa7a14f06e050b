"""Convert the frame times that earlier releases stored for a file of several joined recordings.

They shifted each stream on its own where the file's clock restarts, instead of placing all streams on one timeline. The
``meta.json`` of their samples lacks ``source_joined``.
"""

from collections.abc import Iterator, Sequence
from fractions import Fraction
from typing import Any

import av
import numpy as np
from numpy.typing import NDArray

from faceloom.video.containers import demux_packets, find_video_stream, is_broadcast_container, open_footage, packets_of
from faceloom.video.probe import Probe

_RESTART_S = Fraction(1, 2)
"""A backward jump of more than this many seconds counts as a restart. After the first restart, forward jumps count too."""


def convert_stream_times(probed: Probe, times_s: Sequence[float]) -> list[float]:
    """Move stored frame times onto the timeline of the probe, each by the difference at the nearest packet."""
    old_times_s = _read_packet_times_s(probed, shifts_stream_alone=True)
    shifts_s = _read_packet_times_s(probed, shifts_stream_alone=False) - old_times_s
    return [time + shifts_s[np.abs(old_times_s - time).argmin()] for time in times_s]


def _read_packet_times_s(probed: Probe, *, shifts_stream_alone: bool) -> NDArray[np.float64]:
    """Return the time of each video packet that has one, in the order of the file."""
    with open_footage(probed.path) as container:
        stream = find_video_stream(container)
        assert stream is not None
        if shifts_stream_alone and is_broadcast_container(container):
            packets = _shift_at_restarts(demux_packets(container, stream))
        else:
            packets = packets_of(container, stream)
        ticks = [packet.pts if probed.timed else packet.dts for packet in packets]
        return np.asarray(np.array([tick for tick in ticks if tick is not None]) * float(stream.time_base or 0))


def _shift_at_restarts(packets: Iterator["av.Packet[Any]"]) -> Iterator["av.Packet[Any]"]:
    """Yield the packets of one stream, with timestamps that keep increasing where the file's clock restarts."""
    has_restarted = False
    shift = 0
    expected_dts: int | None = None
    for packet in packets:
        if packet.dts is not None and packet.time_base:
            jump = 0 if expected_dts is None else packet.dts + shift - expected_dts
            limit = _RESTART_S / packet.time_base
            if jump < -limit or (has_restarted and jump > limit):
                shift -= jump
                has_restarted = True
            if shift:
                packet.dts += shift
                packet.pts = None if packet.pts is None else packet.pts + shift
            expected_dts = packet.dts + (packet.duration or 0)
        yield packet
