"""How long and how large the footage is that a plan has left to decide."""

import math
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import islice

import numpy as np
from numpy.typing import NDArray

from faceloom.building._forecast.pixel_rate import read_pixel_rate
from faceloom.curation._planning.lengths import LengthReader
from faceloom.curation.preflight import CurationPlan
from faceloom.runtime.subprocesses import apart

_ASKED = 32
_DEADLINE_S = 30.0


@dataclass(frozen=True)
class FootageSize:
    """So many ``seconds`` in so many ``pieces``, each of which is the work of one face worker."""

    seconds: float
    pieces: float
    longest_s: float
    pixels_per_s: float | None
    """None if no file has told."""
    unread: int = 0
    """Clips that are taken to be as long as the others."""
    clip_s: float = 0.0
    """The mean length of a clip whose file was asked; 0 if none was."""
    lengths_s: NDArray[np.float64] | None = field(default=None, compare=False)
    """Of the pieces that were read, which stand for all. None if all are equally long."""

    def scale_to_duration(self, seconds: float) -> "FootageSize":
        """More or less of such footage."""
        pieces = max(1.0, self.pieces * seconds / self.seconds)
        return replace(self, seconds=seconds, pieces=pieces, longest_s=min(self.longest_s, seconds), unread=0)


def estimate_remaining_footage(plan: CurationPlan) -> FootageSize | None:
    """Reads the headers of a few files. None if no clip that is left has a known length."""
    seconds, unread, mean_s = _lengths(plan)
    if not (known_s := float(seconds.sum())):
        return None
    known = FootageSize(known_s, int(np.count_nonzero(seconds)), float(seconds.max()), _pixels_per_s(plan, seconds))
    return replace(
        known.scale_to_duration(known_s + unread * mean_s), unread=unread, clip_s=mean_s, lengths_s=seconds[seconds > 0]
    )


def _lengths(plan: CurationPlan) -> tuple[NDArray[np.float64], int, float]:
    """The seconds of the clips or pieces that are left, the number of unread clips, and the mean seconds of read ones."""
    if plan._pieces is not None:
        seconds = np.concatenate(
            [np.zeros(0), *(each for at, each in plan._clip_seconds_by_block().items() if at not in plan.done)]
        )
        read = np.nan_to_num(plan._pieces.lengths["seconds"])
        unread = plan._pieces.unread
    else:
        clips = (clip for _, block in plan.blocks() for clip in block)
        with closing(LengthReader(plan.config.storage, math.inf, _DEADLINE_S)) as reader:
            read = seconds = np.nan_to_num(np.array(reader.lengths(list(islice(clips, _ASKED))), np.float64))
        unread = sum(1 for _ in clips)
    return seconds, unread, float(read.sum()) / max(1, len(read))


def _pixels_per_s(plan: CurationPlan, seconds: NDArray[np.float64]) -> float | None:
    """The mean at evenly spread moments of the footage, so that a video counts by its length."""
    moments = (np.arange(_ASKED) + 0.5) / _ASKED * seconds.sum()
    hits = Counter(np.searchsorted(seconds.cumsum(), moments).tolist())
    clips = islice((clip for _, block in plan.blocks() for clip in block), max(hits) + 1)
    paths = Counter(clip.path for at, clip in enumerate(clips) for _ in range(hits[at]))
    rates = apart(read_pixel_rate, list(paths), 1 + len(paths) // 16, _DEADLINE_S)
    told = [rate for rate, times in zip(rates, paths.values(), strict=True) if rate for _ in range(times)]
    return float(np.mean(told)) if told else None
