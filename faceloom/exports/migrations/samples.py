"""Correct the ``meta.json`` of samples that earlier releases have curated. ``timeline.py`` explains its entries."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.video.containers import Clock, find_video_stream, open_footage, packets_of
from faceloom.video.files.sizes import has_same_aspect
from faceloom.video.probe import Probe, find_size_span


def align_meta_times(meta: dict[str, Any], probed: Probe) -> dict[str, Any]:
    """Return a sample's metadata with the times that its frames have in the probe.

    They differ only for a file that consists of several joined recordings, whose times earlier versions counted
    differently.
    """
    if not probed.joined or meta.get("source_joined"):
        return meta

    def read_packet_times_s(clock: Clock | None) -> NDArray[np.float64]:
        with open_footage(probed.path) as container:
            stream = find_video_stream(container)
            assert stream is not None
            ticks = [packet.pts if probed.timed else packet.dts for packet in packets_of(container, stream, clock)]
            return np.asarray(np.array([tick for tick in ticks if tick is not None]) * float(stream.time_base or 0))

    # Earlier versions shifted each stream with a `Clock` of its own, and did not write `source_joined`. Read the times
    # both ways, and move each of the sample's times by the difference at the nearest packet.
    legacy_times_s = read_packet_times_s(Clock())
    shifts_s = read_packet_times_s(None) - legacy_times_s
    return {**meta, "pts_s": [time + shifts_s[np.abs(legacy_times_s - time).argmin()] for time in meta["pts_s"]]}


def is_distorted(probed: Probe, meta: dict[str, Any], tolerance_s: float) -> bool:
    """Return whether a sample has frames of another aspect ratio than its own, which earlier releases stretched.

    Args:
        tolerance_s: The difference up to which two frame times count as the same.
    """
    first, last = np.searchsorted(probed.pts_s, np.array(meta["pts_s"])[[0, meta["n_valid"] - 1]] - tolerance_s)
    spans = {find_size_span(probed, index) for index in range(first, last + 1)}
    return not all(has_same_aspect((span.width, span.height), tuple(meta["source_wh"])) for span in spans)
