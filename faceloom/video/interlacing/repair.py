"""Repair interlaced and telecined frames according to a plan with one letter per frame.

A repaired frame depends only on its letter and on the stored frames around it, so the result does not depend on where
reading began.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import av
import numpy as np

from faceloom.video.fields import build_filter_graph, drain_filter_graph

_INPUT_OFFSETS = {".": (0,), "k": (0,), "r": (0,), "T": (0, -1), "B": (-1, 0), "t": (-1, 0, 1), "b": (-1, 0, 1)}
"""For each letter, the offsets of the stored frames from which a frame is made, in the order in which its filters take
them.
"""
_WEAVE_FILTERS = "setfield=tff", "separatefields", "select=not(mod(n,3))", "weave=top"
"""The FFmpeg filters that weave the top field of the first input frame with the bottom field of the second.

They split the two frames into four fields, and select the first and the last.
"""
_FILTERS = {
    "T": _WEAVE_FILTERS,
    "B": _WEAVE_FILTERS,
    "t": ("bwdif=send_frame:tff:all",),
    "b": ("bwdif=send_frame:bff:all",),
}
_REPEAT_TIME_SHIFTS = np.array([1, 3, 0, -3, -1]) / 8
"""By how many frame intervals the four frames around a repeated one move, so that they are evenly spaced without it."""
_META_MARGIN_FRAMES = 3
"""How many extra letters a sample's ``meta.json`` stores on each side of its frames."""


@dataclass(frozen=True)
class DecombPlan:
    """The repair of each frame in a span of a video. Samples store it in their ``meta.json``.

    Each frame has one of these letters:

    - ``.`` leaves the frame as it is. So does ``k``, for a frame that is flagged as interlaced.
    - ``t`` and ``b`` keep the top or the bottom field, and FFmpeg's bwdif filter fills in the other.
    - ``T`` and ``B`` keep the top or the bottom field, and take the other from the previous frame.
    - ``r`` marks the surplus fifth frame of telecine. It shows the previous frame again. :meth:`resample_telecine`
      leaves it out, unless the sampled frames begin with it.

    Attributes:
        start: The index of the first frame.
        letters: One letter per frame.
    """

    start: int
    letters: str

    @property
    def span(self) -> range:
        """The indices of the frames that the plan covers."""
        return range(self.start, self.start + len(self.letters))

    def to_meta(self, pts_s: np.ndarray, first_s: float, last_s: float) -> dict[str, Any]:
        """Return the ``meta.json`` entry with the letters of a sample's frames and of a few frames on each side.

        The entry ``source_combing`` has the letters under ``frames``, and the time of the first letter's frame under
        ``from_s``. The result is an empty dict if all of these letters are ``.``.

        Args:
            pts_s: The times of all frames of the file in seconds, ``[N]``.
            first_s: The time of the sample's first frame.
            last_s: The time of its last frame.
        """
        first, last = (np.searchsorted(pts_s, [first_s, last_s]) - self.start).tolist()
        first = max(0, first - _META_MARGIN_FRAMES)
        letters = self.letters[first : last + _META_MARGIN_FRAMES + 1]
        entry = {"from_s": round(float(pts_s[self.start + first]), 6), "frames": letters}
        return {"source_combing": entry} if letters.strip(".") else {}

    @classmethod
    def from_meta(cls, meta: dict[str, Any], pts_s: np.ndarray) -> "DecombPlan | None":
        """Restore a plan from a sample's ``meta.json`` and the frame times of its source. Return None if it has no plan."""
        entry = meta.get("source_combing")
        return cls(int(np.abs(pts_s - entry["from_s"]).argmin()), entry["frames"]) if entry else None

    def resample_telecine(self, sampled_indices: np.ndarray, pts_s: np.ndarray, fps: float) -> np.ndarray:
        """Sample telecined footage again from the original film frames, so that repeated frames are left out.

        Args:
            sampled_indices: The frames that were sampled at ``fps``, ``[T]``. They are returned unchanged if there is
                no telecine.
            pts_s: The times of all frames of the file in seconds, ``[N]``.
            fps: The sampling rate.

        Returns:
            The new frame indices, ``[T]``.
        """
        if "r" not in self.letters or len(sampled_indices) < 2:
            return sampled_indices

        # Restore the film's even timing: shift the frames around each repeat, and drop the repeats. `[2:-2]` centres
        # the convolution, and the median difference is the frame interval.
        frames = np.array(self.span)
        is_repeat = np.array([*self.letters]) == "r"
        times_s = pts_s[frames] + np.convolve(is_repeat, _REPEAT_TIME_SHIFTS)[2:-2] * np.median(np.diff(pts_s[frames]))
        frames = frames[~is_repeat]
        times_s = times_s[~is_repeat]

        # Find the film frames at or before the first and the last sampled frame. From the first, step at `fps` and take
        # the nearest film frame, by searching among the midpoints between frames.
        first, last = np.searchsorted(frames, sampled_indices[[0, -1]], "right") - 1
        nearest = np.searchsorted(
            (times_s[1:] + times_s[:-1]) / 2, times_s[first] + np.arange(len(sampled_indices)) / fps
        )

        # Do not start before the old first frame, or go more than one film frame beyond the old last.
        return np.asarray(np.maximum(frames[np.minimum(nearest, last + 1)], sampled_indices[0]))

    def list_needed_frames(self, index: int) -> list[int]:
        """Return the indices of the stored frames from which frame ``index`` is made.

        They all lie inside the plan's span, because the file may be damaged outside it. A neighbour that lies outside
        is replaced by the neighbour on the other side, or else by the frame itself.
        """
        index, letter = self._get_shown_frame(index)
        return [
            next(candidate for candidate in (index + offset, index - offset, index) if candidate in self.span)
            for offset in _INPUT_OFFSETS[letter]
        ]

    def repair(
        self, stored_frames: Iterable[tuple[int, av.VideoFrame]], indices: Sequence[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """Yield ``(index, frame)`` for the repaired frames. A frame is left out if one of its inputs is missing.

        Args:
            stored_frames: ``(index, frame)`` for the decoded input frames, in order and not deinterlaced.
            indices: The ascending indices of the frames to yield.
        """
        pending = deque(indices)
        recent_frames: dict[int, av.VideoFrame] = {}
        for stored_index, frame in stored_frames:
            # A repair needs at most three consecutive frames, so keep only this one and the two before it.
            recent_frames = {
                input_index: recent_frame
                for input_index, recent_frame in recent_frames.items()
                if input_index >= stored_index - 2
            } | {stored_index: frame}
            while pending and max(needed_indices := self.list_needed_frames(pending[0])) <= stored_index:
                index = pending.popleft()
                if all(input_index in recent_frames for input_index in needed_indices):
                    yield (
                        index,
                        _apply_repair(
                            [recent_frames[input_index] for input_index in needed_indices],
                            self._get_shown_frame(index)[1],
                        ),
                    )

    def _get_shown_frame(self, index: int) -> tuple[int, str]:
        """Return the index and the letter of the frame that is shown at ``index``. For a repeat, that is the previous
        frame.
        """
        if index > self.start and self.letters[index - self.start] == "r":
            index -= 1
        return index, self.letters[index - self.start]


def _apply_repair(frames: Sequence[av.VideoFrame], letter: str) -> av.VideoFrame:
    """Make one repaired frame from its input frames.

    Each frame gets a new filter graph, so that the result does not depend on where reading began.
    """
    if letter not in _FILTERS:
        return frames[0]
    graph = build_filter_graph(frames[0], *_FILTERS[letter])
    for frame in frames:
        graph.push(frame)
    if letter.isupper():
        graph.push(None)  # flush the graph, which holds the last field back
    return [*drain_filter_graph(graph)][-1]
