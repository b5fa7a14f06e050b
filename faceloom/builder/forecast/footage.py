"""Estimate the duration and pixel rate of the footage that a plan has still to curate.

A *piece* is what one face worker processes at a time: a part of a long clip, or a whole clip that is not split.
A *plan* groups the clips or pieces of a run into *blocks*. ``plan.done`` holds the finished blocks, and
``plan.blocks()`` yields the others. ``plan._pieces`` is set only if long clips are split, for which durations have
already been read.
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
"""The number of clips, or moments in the footage, that are sampled to estimate durations and the pixel rate."""
_DEADLINE_S = 30.0
"""How long reading one file's header may take."""


@dataclass(frozen=True)
class FootageSize:
    """The amount of footage that is to be curated.

    Attributes:
        seconds: The total duration.
        segments: The number of pieces. It may be fractional after scaling.
        longest_s: The duration of the longest piece.
    """

    seconds: float
    segments: float
    longest_s: float
    pixels_per_s: float | None
    """The mean of width times height times frame rate, or None if no sampled file states it."""
    unread: int = 0
    """The number of clips whose duration was not read. Each is assumed to last ``clip_s``."""
    clip_s: float = 0.0
    """The mean duration of the clips whose files were read, or 0 if none was."""
    lengths_s: NDArray[np.float64] | None = field(default=None, compare=False)
    """The known durations of pieces, which are taken as typical of all. None means that all pieces are equally long."""

    def scale_to_duration(self, seconds: float) -> "FootageSize":
        """Return the size of similar footage with another total duration, and with no unread clips."""
        segments = max(1.0, self.segments * seconds / self.seconds)
        return replace(self, seconds=seconds, segments=segments, longest_s=min(self.longest_s, seconds), unread=0)


def estimate_remaining_footage(plan: CurationPlan) -> FootageSize | None:
    """Estimate the size of the footage that a plan has left, reading the headers of a few files.

    Returns None if no remaining clip has a known duration.
    """
    lengths_s, num_unread, mean_clip_s = _read_remaining_lengths(plan)
    if not (known_s := float(lengths_s.sum())):
        return None
    known_footage = FootageSize(
        known_s, int(np.count_nonzero(lengths_s)), float(lengths_s.max()), _estimate_pixel_rate(plan, lengths_s)
    )

    # Add the unread clips at the mean duration. Scaling resets ``unread``, so it is set afterwards.
    return replace(
        known_footage.scale_to_duration(known_s + num_unread * mean_clip_s),
        unread=num_unread,
        clip_s=mean_clip_s,
        lengths_s=lengths_s[lengths_s > 0],
    )


def _read_remaining_lengths(plan: CurationPlan) -> tuple[NDArray[np.float64], int, float]:
    """Return the durations of the remaining footage. If the plan has no pieces, only the first few clips are read.

    Returns:
        The seconds of each remaining piece or of each clip that was read, the number of unread clips, and the mean
        seconds of the clips that were read.
    """
    if plan.pieces is not None:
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
        clip_lengths_s = np.nan_to_num(plan.pieces.lengths["seconds"])
        num_unread = plan.pieces.num_unread
    else:
        clips = (clip for _, block in plan.blocks() for clip in block)

        # ``math.inf`` trusts the duration in an MP4 header however long it is. An unreadable file gives NaN, which
        # counts as 0.
        with closing(LengthReader(plan.config.storage, math.inf, _DEADLINE_S, waits_for_downloads=False)) as reader:
            clip_lengths_s = lengths_s = np.nan_to_num(
                np.array(reader.lengths(list(islice(clips, _NUM_PROBES))), np.float64)
            )

        # The generator now holds only the clips that were not read.
        num_unread = sum(1 for _ in clips)
    return lengths_s, num_unread, float(clip_lengths_s.sum()) / max(1, len(clip_lengths_s))


def _estimate_pixel_rate(plan: CurationPlan, lengths_s: NDArray[np.float64]) -> float | None:
    """Return the mean number of pixels per second, or None if no sampled file states it.

    The footage is sampled at evenly spaced moments, so each video is weighted by its duration.

    Args:
        lengths_s: The durations of the plan's remaining clips or pieces, in order.
    """
    # Lay the clips end to end, and count how many of the moments fall into each clip, and then into each file.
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
