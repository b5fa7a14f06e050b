"""Which seconds a damaged packet costs: every frame that may be predicted from it, up to the next clean key frame."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise

import numpy as np

from faceloom.curation.footage.seeking import SAME_INSTANT_S

Span = tuple[float, float]
"""``[start, stop)`` in seconds, on the file's clock."""

USUAL_REORDER_FRAMES, _MOST_REORDERED = 4, 16  # frames
_HOLE_S = 0.25
_HOLE_STEPS = 3
_EVEN_SHARE = 0.95


@dataclass(frozen=True, eq=False)
class VideoPacketIndex:
    """The P packets of a video in the order of decoding, and the ascending times ``pts_s[N]`` of its frames."""

    pts_s: np.ndarray
    times_s: np.ndarray
    """When each packet is shown, ``[P]``."""
    keys: np.ndarray
    """Whether each is a key frame, ``[P]``."""
    margin: int
    """How many frames on each side of a damaged one are given up with it."""
    resumes_s: Sequence[float] = ()
    """The times of the frames in front of which a segment or a numbered frame is known to be missing."""
    broken: frozenset[int] = frozenset()
    """The packets whose damage shows without decoding."""
    stated_end_s: float = -np.inf
    """Where the file would end, if it is cut off."""

    @cached_property
    def step_s(self) -> float:
        """The usual time between frames."""
        return float(np.median(np.diff(self.pts_s))) if len(self.pts_s) > 1 else 0.0

    @property
    def end_s(self) -> float:
        """When the last frame ends, also if it is missing."""
        return max(self.stated_end_s, float(self.pts_s[-1]) + self.step_s)

    @cached_property
    def frames(self) -> np.ndarray:
        """The frame of each packet, ``[P]``; -1 in front of the first."""
        return self.find_frames(self.times_s)

    def find_frames(self, times_s: np.ndarray | float) -> np.ndarray:
        """The last frame that begins by each of these times."""
        return np.asarray(np.searchsorted(self.pts_s, times_s + SAME_INSTANT_S) - 1)

    @cached_property
    def before_gaps(self) -> np.ndarray:
        """The packets after whose frames at least one is missing, if the rate is constant."""
        return np.flatnonzero(np.isin(self.frames, np.flatnonzero(np.diff(self.pts_s) > 1.6 * self.step_s)))

    def find_damaged_spans(self, broken: Iterable[int] = (), false_keys: Iterable[int] = ()) -> list[Span]:
        """The damaged times, ascending, if these packets are ``broken`` too, and ``false_keys`` need earlier frames."""
        numbers = np.arange(len(self.keys))
        keys = self.keys.copy()
        keys[[*false_keys]] = False
        key = np.maximum.accumulate(np.where(keys, numbers, 0))
        hit = np.isin(numbers, [*self.broken, *broken])
        hit[:-1] |= hit[1:]  # what destroys the head of a packet begins in the one before, often without a report
        spoiled = np.maximum.accumulate(np.where(hit, numbers, -1)) >= key
        # In an open group, the frames that are shown before the key frame need the group before.
        leading = (self.times_s < self.times_s[key]) & (key > 0)
        spoiled |= leading & spoiled[key - 1]
        is_entry = self._mark(keys | leading)
        holes = self._find_holes(self._mark(spoiled), is_entry)
        spoiled |= leading & np.isin(key, key[np.isin(self.frames, holes)])
        bad = self._mark(spoiled)
        for _ in range(self.margin):
            bad = bad | np.append(bad[1:], False) | np.append(False, bad[:-1])

        spans = []
        since_s = float(self.pts_s[0])
        edges = np.unique([0, *holes, *np.flatnonzero(np.diff(bad)) + 1, len(bad)]).tolist()
        for start, stop in pairwise(edges):
            # A few whole frames are shown among the damaged ones that are decoded after them.
            few = USUAL_REORDER_FRAMES if is_entry[max(0, start - self.margin)] else _MOST_REORDERED
            if bad[start] or (start and stop - start <= few):
                continue
            spans.append((since_s, float(self.pts_s[start])))
            since_s = min([float(self.pts_s[stop - 1]) + self.step_s, *self.pts_s[stop : stop + 1].tolist()])
        return [span for span in (*spans, (since_s, self.end_s)) if span[0] < span[1]]

    def _mark(self, packets: np.ndarray) -> np.ndarray:
        """``[N]``: the frames of the ``packets[P]`` that are True."""
        return np.isin(np.arange(len(self.pts_s)), self.frames[packets])

    def _find_holes(self, bad: np.ndarray, is_entry: np.ndarray) -> np.ndarray:
        """The frames in front of which whole groups are missing. A file that also pauses within groups lacks none."""
        steps_s = np.diff(self.pts_s)
        holes = np.flatnonzero((steps_s > max(_HOLE_S, _HOLE_STEPS * self.step_s)) & ~bad[1:] & ~bad[:-1]) + 1
        is_even = np.sum(np.abs(steps_s - self.step_s) < self.step_s / 4) >= _EVEN_SHARE * len(steps_s)
        known = np.searchsorted(self.pts_s, np.array(self.resumes_s) - self.step_s / 2)
        return np.append(known, holes) if is_even and is_entry[holes].all() else known
