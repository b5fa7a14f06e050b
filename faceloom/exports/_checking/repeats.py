"""Finds the frames that repeat in a video: one that anybody made, or one that is being exported."""

from collections import deque
from collections.abc import Mapping
from math import inf
from pathlib import Path
from typing import Any

import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation._frames.changes import ChangeFinder
from faceloom.curation._shots.repeats import estimate_unique_fps, repeated_frame_fraction
from faceloom.curation.crop._planes import Picture
from faceloom.curation.footage.mp4 import _as_frame
from faceloom.curation.footage.video import FrameReader, VideoConfig, VideoError, probe
from faceloom.curation.rules.reasons import in_words
from faceloom.exports.rows import Fault

_MOST = VideoConfig().max_repeated_share
_FAITHFUL_CRF = 13  # coarser compression may remove the grain that hides repeats


class RepeatedFrameMonitor:
    """Looks at the pictures of a video with this ``size`` (width, height) and ``fps`` before x264 encodes them at ``crf``."""

    def __init__(self, size: tuple[int, int], fps: int, crf: int) -> None:
        self._can_foresee = crf <= _FAITHFUL_CRF
        self._finder = ChangeFinder(size)
        self._fps = fps
        self._shrinker = VideoReformatter()

    def add(self, picture: Picture) -> None:
        """Look at the next one, unless it says too little about the file."""
        if not self._can_foresee:
            return
        finder = self._finder
        small = self._shrinker.reformat(_as_frame(picture), *finder.shape, "gray", interpolation="AREA", threads=1)
        finder.add(len(finder) / self._fps, small.to_ndarray())

    def is_far_below(self, share: float) -> bool:
        """Whether it has seen pictures, and so few repeats that compression will not raise them to this ``share``."""
        return (
            len(self._finder) > 0
            and repeated_frame_fraction(estimate_unique_fps(self._finder.changes()), self._fps) < share / 3
        )


def measure_repeat_fraction(path: Path, frames: int, fps: float) -> float:
    """The share of repeats in the first ``frames`` of a video, shown at ``fps``. Raises :class:`VideoError`."""
    probed = probe(str(path))
    finder = ChangeFinder((probed.width, probed.height))
    ends = np.array([0, min(frames, len(probed.pts_s)) - 1])
    deque(FrameReader(probed)._iter_watched_frames(ends, finder.shape, finder.add), maxlen=0)
    share = repeated_frame_fraction(estimate_unique_fps(finder.changes()), fps)
    return round(share, 6)  # 3 of 10 must not exceed 0.3 by a rounding error


def estimate_repeat_fraction(shown: np.ndarray, meta: Mapping[str, Any], fps: int) -> float:
    """The share of repeats in a video of the source's frames ``shown[T]`` at ``fps``, for the sample with ``meta``.

    These are frames that are taken twice, or that curation has found the source to repeat.
    """
    twice = np.count_nonzero(np.diff(shown) == 0) / max(1, len(shown) - 1)
    return max(float(twice), repeated_frame_fraction(meta.get("pictures_per_s", inf), fps))


def find_repeat_fault(path: Path, frames: int, fps: float) -> Fault | None:
    """The fault of a video whose first ``frames`` have too few pictures for a trainer that shows ``fps`` per second.

    None also if they cannot be decoded, because the trainer's decoder may manage.
    """
    try:
        share = measure_repeat_fraction(path, frames, fps)
    except VideoError:
        return None
    if share <= _MOST:
        return None
    what = f"at {fps:.4g} per second, {100 * share:.0f} % of the frames repeat the one before"
    return Fault(what, "learns motion that stutters", "use footage with more pictures per second")


def describe_too_few_frames(share: float, most: float, fps: int) -> str:
    """Why a clip is left out that has this ``share`` of repeats at ``fps``, and not ``most`` at most."""
    return f"too_few_frames: at {fps} per second, {in_words('too_few_frames', share, most)}"
