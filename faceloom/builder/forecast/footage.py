"""Estimate the duration and pixel rate of the footage that a plan has still to curate.

``plan.done`` holds the finished blocks, and ``plan.blocks()`` yields the others. ``plan.segments`` is set only if long
videos are split, for which durations have already been read.
"""

import math
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from faceloom.builder.forecast.pixel_rate import read_pixel_rate
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.lengths import LengthReader
from faceloom.runtime.subprocesses import map_in_subprocesses

_NUM_PROBES = 32
"""The number of videos, or moments in the footage, that are sampled to estimate durations and the pixel rate."""
_DEADLINE_S = 30.0
"""How long reading one file's header may take."""


@dataclass(frozen=True)
class FootageSize:
    """The amount of footage that is to be curated.

    Attributes:
        seconds: The total duration.
        segments: The number of segments. It may be fractional after scaling.
        longest_s: The duration of the longest segment.
    """

    seconds: float
    segments: float
    longest_s: float
    pixels_per_s: float | None
    """The mean of width times height times frame rate, or None if no sampled file states it."""
    unread: int = 0
    """The number of videos whose duration was not read. Each is assumed to last ``clip_s``."""
    clip_s: float = 0.0
    """The mean duration of the videos whose files were read, or 0 if none was."""
    lengths_s: NDArray[np.float64] | None = field(default=None, compare=False)
    """The known durations of segments, which are taken as typical of all. None means that all segments are equally long."""

    def scale_to_duration(self, seconds: float) -> "FootageSize":
        """Return the size of similar footage with another total duration, and with no unread videos."""
        segments = max(1.0, self.segments * seconds / self.seconds)
        return replace(self, seconds=seconds, segments=segments, longest_s=min(self.longest_s, seconds), unread=0)


def estimate_remaining_footage(plan: CurationPlan) -> FootageSize | None:
    """Estimate the size of the footage that a plan has left, reading the headers of a few files.

    Returns None if no remaining video has a known duration.
    """
    lengths_s, num_unread, mean_video_s = _read_remaining_lengths(plan)
    if not (known_s := float(lengths_s.sum())):
        return None
    known_footage = FootageSize(
        known_s, int(np.count_nonzero(lengths_s)), float(lengths_s.max()), _estimate_pixel_rate(plan, lengths_s)
    )

    # Add the unread videos at the mean duration. Scaling resets ``unread``, so it is set afterwards.
    return replace(
        known_footage.scale_to_duration(known_s + num_unread * mean_video_s),
        unread=num_unread,
        clip_s=mean_video_s,
        lengths_s=lengths_s[lengths_s > 0],
    )


def _read_remaining_lengths(plan: CurationPlan) -> tuple[NDArray[np.float64], int, float]:
    """Return the durations of the remaining footage. If the plan has no segments, only the first few videos are read.

    Returns:
        The seconds of each remaining segment or of each video that was read, the number of unread videos, and the mean
        seconds of the videos that were read.
    """
    if plan.segments is not None:
        lengths_s = np.concatenate(
            [
                np.zeros(0),
                *(
                    block_lengths_s
                    for block_index, block_lengths_s in plan.clip_seconds_by_block().items()
                    if block_index not in plan.done
                ),
            ]
        )
        video_lengths_s = np.nan_to_num(plan.segments.lengths["seconds"])
        num_unread = plan.segments.num_unread
    else:
        clips = (clip for _, block in plan.blocks() for clip in block)

        # ``math.inf`` trusts the duration in an MP4 header however long it is. An unreadable file gives NaN, which
        # counts as 0.
        with closing(LengthReader(plan.config.storage, math.inf, _DEADLINE_S, waits_for_downloads=False)) as reader:
            video_lengths_s = lengths_s = np.nan_to_num(
                np.array(reader.lengths(list(islice(clips, _NUM_PROBES))), np.float64)
            )

        # The generator now holds only the videos that were not read.
        num_unread = sum(1 for _ in clips)
    return lengths_s, num_unread, float(video_lengths_s.sum()) / max(1, len(video_lengths_s))


def _estimate_pixel_rate(plan: CurationPlan, lengths_s: NDArray[np.float64]) -> float | None:
    """Return the mean number of pixels per second, or None if no sampled file states it.

    The footage is sampled at evenly spaced moments, so each video is weighted by its duration.

    Args:
        lengths_s: The durations of the plan's remaining videos or segments, in order.
    """
    # Lay the videos end to end, and count how many of the moments fall into each video, and then into each file.
    moments_s = (np.arange(_NUM_PROBES) + 0.5) / _NUM_PROBES * lengths_s.sum()
    hits_by_clip = Counter(np.searchsorted(lengths_s.cumsum(), moments_s).tolist())
    clips = islice((clip for _, block in plan.blocks() for clip in block), max(hits_by_clip) + 1)
    hits_by_path = Counter(clip.path for index, clip in enumerate(clips) for _ in range(hits_by_clip[index]))

    # Read each file once, in subprocesses: one, plus one per 16 files. A crash or a timeout gives None.
    rates = map_in_subprocesses(read_pixel_rate, list(hits_by_path), 1 + len(hits_by_path) // 16, _DEADLINE_S)
    known_rates = [
        rate for rate, num_hits in zip(rates, hits_by_path.values(), strict=True) if rate for _ in range(num_hits)
    ]
    return float(np.mean(known_rates)) if known_rates else None
