"""Correct the ``meta.json`` of samples that earlier releases have curated. ``timeline.py`` explains its entries."""

from typing import Any

import numpy as np

from faceloom.video.files.sizes import has_same_aspect
from faceloom.video.migrations import convert_stream_times
from faceloom.video.probe import Probe, find_size_span


def align_meta_times(meta: dict[str, Any], probed: Probe) -> dict[str, Any]:
    """Return a sample's metadata with the times that its frames have in the probe.

    They differ only for a file that consists of several joined recordings, whose times earlier versions counted
    differently.
    """
    if not probed.joined or meta.get("source_joined"):
        return meta
    return {**meta, "pts_s": convert_stream_times(probed, meta["pts_s"])}


def is_distorted(probed: Probe, meta: dict[str, Any], tolerance_s: float) -> bool:
    """Return whether a sample has frames of another aspect ratio than its own, which earlier releases stretched.

    Args:
        tolerance_s: The difference up to which two frame times count as the same.
    """
    first, last = np.searchsorted(probed.pts_s, np.array(meta["pts_s"])[[0, meta["n_valid"] - 1]] - tolerance_s)
    spans = {find_size_span(probed, index) for index in range(first, last + 1)}
    return not all(has_same_aspect((span.width, span.height), tuple(meta["source_wh"])) for span in spans)
