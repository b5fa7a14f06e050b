"""Work out which time spans of a video are lost when some of its packets are damaged.

A damaged packet spoils every frame that may be predicted from it, up to the next clean key frame. A *group* (of
pictures) is a key frame with the packets up to the next one. In an *open* group, some *leading* frames are shown before
the key frame, and depend on the previous group. A *hole* is a place where whole groups are missing from the file.
An *entry* is a key frame or a leading frame, so the first frame that a group shows is always one.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise

import numpy as np

from faceloom.video.damage.strays import MAX_REORDER_FRAMES
from faceloom.video.seeking import SAME_INSTANT_S

Span = tuple[float, float]
"""A time span ``[start, stop)`` in seconds, on the file's clock."""

USUAL_REORDER_FRAMES = 4
"""By how many frames the decoding order usually differs from the presentation order, at most."""
_MIN_HOLE_S = 0.25
"""The interval between two frames must be longer than this to count as a hole."""
_MIN_HOLE_STEPS = 3
"""A hole must also be longer than this many usual frame intervals."""
_MIN_REGULAR_FRACTION = 0.95
"""The frame rate counts as constant if at least this fraction of the frame intervals is close to the usual one."""


@dataclass(frozen=True, eq=False)
class VideoPacketIndex:
    """The P packets of a video stream in decoding order, with their known damage and the times of the video's N frames."""

    pts_s: np.ndarray
    """The ascending presentation times of the frames in seconds, ``[N]``."""
    times_s: np.ndarray
    """The presentation time of each packet in seconds, ``[P]``."""
    keys: np.ndarray
    """Whether each packet is a key frame, ``[P]``."""
    margin: int
    """How many frames on each side of a damaged frame are discarded with it."""
    resumes_s: Sequence[float] = ()
    """The times of the frames before which a playlist segment or a numbered frame is known to be missing."""
    broken: frozenset[int] = frozenset()
    """The indices of the packets whose damage shows without decoding."""
    stated_end_s: float = -np.inf
    """For a truncated file, the end time that its header states. Minus infinity if there is none, or if the end is
    intact.
    """

    @cached_property
    def step_s(self) -> float:
        """The median time between frames in seconds, or 0 for a single frame."""
        return float(np.median(np.diff(self.pts_s))) if len(self.pts_s) > 1 else 0.0

    @property
    def end_s(self) -> float:
        """The time at which the last frame ends, or would end if the file were not truncated."""
        return max(self.stated_end_s, float(self.pts_s[-1]) + self.step_s)

    @cached_property
    def frames(self) -> np.ndarray:
        """The frame index of each packet, ``[P]``. It is -1 for a packet that comes before the first frame."""
        return self.find_frames(self.times_s)

    def find_frames(self, times_s: np.ndarray | float) -> np.ndarray:
        """Return the index of the last frame that starts at or before each time, or -1 for a time before the first frame."""
        return np.asarray(np.searchsorted(self.pts_s, times_s + SAME_INSTANT_S) - 1)

    @cached_property
    def before_gaps(self) -> np.ndarray:
        """The indices of the packets whose frame is followed by at least one missing frame, assuming a constant frame
        rate.
        """
        return np.flatnonzero(np.isin(self.frames, np.flatnonzero(np.diff(self.pts_s) > 1.6 * self.step_s)))

    def find_damaged_spans(self, broken: Iterable[int] = (), false_keys: Iterable[int] = ()) -> list[Span]:
        """Return the time spans that are lost to damage, in ascending order.

        Args:
            broken: The indices of further damaged packets, in addition to those that this index already knows.
            false_keys: The indices of the packets that are marked as key frames, but depend on earlier frames.
        """
        # Find the key frame at which each packet's group starts. A false key frame starts no group.
        packet_indices = np.arange(len(self.keys))
        is_key = self.keys.copy()
        is_key[[*false_keys]] = False
        group_starts = np.maximum.accumulate(np.where(is_key, packet_indices, 0))
        is_broken = np.isin(packet_indices, [*self.broken, *broken])
        # Damage that destroys the start of a packet begins in the previous packet, often without being reported.
        is_broken[:-1] |= is_broken[1:]

        # A packet is spoiled if the latest broken packet up to it lies in its own group.
        is_spoiled = np.maximum.accumulate(np.where(is_broken, packet_indices, -1)) >= group_starts
        # In an open group, the frames that are shown before the key frame depend on the previous group.
        is_leading = (self.times_s < self.times_s[group_starts]) & (group_starts > 0)
        is_spoiled |= is_leading & is_spoiled[group_starts - 1]

        # After a hole, the previous group is missing, so the leading frames are spoiled too.
        is_entry = self._to_frame_mask(is_key | is_leading)
        holes = self._find_holes(self._to_frame_mask(is_spoiled), is_entry)
        is_spoiled |= is_leading & np.isin(group_starts, group_starts[np.isin(self.frames, holes)])

        # Go from packets to frames, and widen the damage by the margin on both sides.
        is_bad_frame = self._to_frame_mask(is_spoiled)
        for _ in range(self.margin):
            is_bad_frame = is_bad_frame | np.append(is_bad_frame[1:], False) | np.append(False, is_bad_frame[:-1])

        # Go through the runs of intact frames, and collect the time between them.
        spans = []
        damage_start_s = float(self.pts_s[0])
        edges = np.unique([0, *holes, *np.flatnonzero(np.diff(is_bad_frame)) + 1, len(is_bad_frame)]).tolist()
        for start, stop in pairwise(edges):
            # Ignore a short run of intact frames. Reordering shows a few of them among damaged frames that were decoded
            # later.
            max_reordered = USUAL_REORDER_FRAMES if is_entry[max(0, start - self.margin)] else MAX_REORDER_FRAMES
            if is_bad_frame[start] or (start and stop - start <= max_reordered):
                continue

            # An intact run ends the current span. The next one starts when the run's last frame ends, which is earlier
            # than the next frame if a hole follows.
            spans.append((damage_start_s, float(self.pts_s[start])))
            damage_start_s = min([float(self.pts_s[stop - 1]) + self.step_s, *self.pts_s[stop : stop + 1].tolist()])
        return [span for span in (*spans, (damage_start_s, self.end_s)) if span[0] < span[1]]

    def _to_frame_mask(self, packet_mask: np.ndarray) -> np.ndarray:
        """Convert a mask over the packets, ``[P]``, to a mask of their frames, ``[N]``."""
        return np.isin(np.arange(len(self.pts_s)), self.frames[packet_mask])

    def _find_holes(self, is_bad_frame: np.ndarray, is_entry: np.ndarray) -> np.ndarray:
        """Return the indices of the frames before which whole groups are missing.

        Known gaps are always included. Long intervals between frames only count if the frame rate is otherwise constant
        and all of them end at the start of a group. A file that also pauses within groups is not missing anything.

        Args:
            is_bad_frame: Whether each frame is spoiled by damage, ``[N]``.
            is_entry: Whether each frame is a key frame or a leading frame, ``[N]``.
        """
        steps_s = np.diff(self.pts_s)
        holes = (
            np.flatnonzero(
                (steps_s > max(_MIN_HOLE_S, _MIN_HOLE_STEPS * self.step_s)) & ~is_bad_frame[1:] & ~is_bad_frame[:-1]
            )
            + 1
        )
        has_constant_rate = np.sum(np.abs(steps_s - self.step_s) < self.step_s / 4) >= _MIN_REGULAR_FRACTION * len(
            steps_s
        )
        known_holes = np.searchsorted(self.pts_s, np.array(self.resumes_s) - self.step_s / 2)
        return np.append(known_holes, holes) if has_constant_rate and is_entry[holes].all() else known_holes
