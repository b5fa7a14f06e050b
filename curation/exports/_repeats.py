"""Finds the frames that repeat in a video that anybody made."""

from collections import deque
from pathlib import Path

import numpy as np

from faceloom.curation._vision.changes import ChangeFinder
from faceloom.curation._vision.repeats import repeated_share
from faceloom.curation.exports.rows import Fault
from faceloom.curation.footage.video import FrameReader, VideoConfig, VideoError, probe

_MOST = VideoConfig().max_repeated_share


def repeat_fault(path: Path, frames: int, fps: float) -> Fault | None:
    """The fault of a video whose first ``frames`` have too few pictures for a trainer that shows ``fps`` per second.

    None also if they cannot be decoded, because the trainer's decoder may manage.
    """
    try:
        probed = probe(str(path))
        finder = ChangeFinder((probed.width, probed.height))
        ends = np.array([0, min(frames, len(probed.pts_s)) - 1])
        deque(FrameReader(probed)._frames_watched(ends, finder.shape, finder.add), maxlen=0)
    except VideoError:
        return None
    share = repeated_share(finder.changes(), fps)
    if share <= _MOST:
        return None
    what = f"at {fps:.4g} per second, {100 * share:.0f} % of the frames repeat the one before"
    return Fault(what, "learns motion that stutters", "use footage with more pictures per second")
