"""Measure or estimate the fraction of a video's frames that repeat the previous one, which would teach a model to
stutter.

This serves both ``--check``, for videos that anybody made, and the export, for the clips that it writes.

A ``ChangeFinder`` collects the changes between consecutive grey thumbnails, from which the number of distinct frames
per second is estimated. Repeats count only where there is motion, so a still image has none.
"""

from collections import deque
from collections.abc import Mapping
from math import inf
from pathlib import Path
from typing import Any

import numpy as np
from av.video.reformatter import VideoReformatter

from faceloom.curation.crop.planes import Picture
from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.rules.reasons import in_words
from faceloom.curation.shots.repeats import estimate_unique_fps, repeated_frame_fraction
from faceloom.exports.targets.rows import Fault
from faceloom.video.config import VideoConfig
from faceloom.video.errors import VideoError
from faceloom.video.frame_reader import FrameReader
from faceloom.video.mp4 import as_frame
from faceloom.video.probe import probe

_MAX_REPEAT_FRACTION = VideoConfig().max_repeated_share
_MAX_PREDICTABLE_CRF = 13
"""Above this CRF, repeats cannot be predicted before encoding, because compression may remove the grain that hides them."""


class RepeatedFrameMonitor:
    """Watches a video's frames before they are encoded, to predict whether the file is safely below the limit on repeats.

    Args:
        size: The width and height of the frames.
        crf: The quality setting with which x264 will encode them.
    """

    def __init__(self, size: tuple[int, int], fps: int, crf: int) -> None:
        self._can_predict = crf <= _MAX_PREDICTABLE_CRF
        self._finder = ChangeFinder(size)
        self._fps = fps
        self._shrinker = VideoReformatter()

    def add(self, picture: Picture) -> None:
        """Analyse the next frame. Do nothing if compression is too strong for the frame to predict the encoded file."""
        if not self._can_predict:
            return
        finder = self._finder
        thumbnail = self._shrinker.reformat(as_frame(picture), *finder.shape, "gray", interpolation="AREA", threads=1)
        finder.add(len(finder) / self._fps, thumbnail.to_ndarray())

    def is_far_below(self, max_fraction: float) -> bool:
        """Return whether less than a third of ``max_fraction`` of the frames repeat, which leaves a margin for the
        repeats that compression may add. It is False if no frame was analysed.
        """
        return (
            len(self._finder) > 0
            and repeated_frame_fraction(estimate_unique_fps(self._finder.changes()), self._fps) < max_fraction / 3
        )


def measure_repeat_fraction(path: Path, num_frames: int, fps: float) -> float:
    """Return the fraction of repeats among a video's first frames, when it is shown at ``fps``.

    Raises:
        VideoError: If the video cannot be decoded.
    """
    probed = probe(str(path))
    finder = ChangeFinder((probed.width, probed.height))

    # Asking for the first and the last frame makes the reader pass every frame between them to the finder. The deque
    # only exhausts the iterator.
    first_and_last = np.array([0, min(num_frames, len(probed.pts_s)) - 1])
    deque(FrameReader(probed).iter_watched_frames(first_and_last, finder.shape, finder.add), maxlen=0)
    fraction = repeated_frame_fraction(estimate_unique_fps(finder.changes()), fps)
    return round(fraction, 6)  # 3 of 10 must not exceed 0.3 through a rounding error.


def estimate_repeat_fraction(shown: np.ndarray, meta: Mapping[str, Any], fps: int) -> float:
    """Estimate the fraction of repeated frames in a clip before it is extracted.

    It is the larger of two fractions: that of source frames that are used twice, and that of the repeats that curation
    found in the source.

    Args:
        shown: The index of the source frame for each of the clip's frames, ``[T]``.
        meta: The metadata of the clip's sample. Its ``pictures_per_s``, if present, is the number of distinct frames
            per second in the source.
        fps: The clip's frame rate.
    """
    reused_fraction = np.count_nonzero(np.diff(shown) == 0) / max(1, len(shown) - 1)
    return max(float(reused_fraction), repeated_frame_fraction(meta.get("pictures_per_s", inf), fps))


def find_repeat_fault(path: Path, num_frames: int, fps: float) -> Fault | None:
    """Return a fault if too many of a video's first frames repeat when a trainer shows it at ``fps``, and otherwise None.

    A video that cannot be decoded here gives None too, because the trainer's decoder may manage it.
    """
    try:
        fraction = measure_repeat_fraction(path, num_frames, fps)
    except VideoError:
        return None
    if fraction <= _MAX_REPEAT_FRACTION:
        return None
    problem = f"at {fps:.4g} fps, {100 * fraction:.0f} % of the frames repeat the previous one"
    return Fault(problem, "learns stuttering motion", "use footage with a higher frame rate")


def describe_too_few_frames(fraction: float, max_fraction: float, fps: int) -> str:
    """Return the reason for leaving out a clip whose fraction of repeated frames exceeds the maximum."""
    return f"too_few_frames: at {fps} per second, {in_words('too_few_frames', fraction, max_fraction)}"
