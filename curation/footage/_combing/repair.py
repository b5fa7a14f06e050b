"""What is done to each frame of combed footage. A frame's pixels depend only on its letter and on its two neighbours."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import av
import numpy as np

from faceloom.curation.footage.fields import _build_filter_graph, _drain_filter_graph

_NEEDS = {".": (0,), "k": (0,), "r": (0,), "T": (0, -1), "B": (-1, 0), "t": (-1, 0, 1), "b": (-1, 0, 1)}
"""The frames from which one with this letter is made, counted from it, in the order in which its filters take them."""
_WEAVE = "setfield=tff", "separatefields", "select=not(mod(n,3))", "weave=top"
_FILTERS = {"T": _WEAVE, "B": _WEAVE, "t": ("bwdif=send_frame:tff:all",), "b": ("bwdif=send_frame:bff:all",)}
_CLOSING = np.array([1, 3, 0, -3, -1]) / 8
"""By how many frames the four around a repeat move, so that they are evenly spaced without it."""
_MARGIN = 3


@dataclass(frozen=True)
class DecombPlan:
    """One of the ``letters`` for each frame of a file from number ``start`` on. Samples store them.

    - ``.`` stays as it is. So does ``k``, although it is flagged as interlaced.
    - ``t`` and ``b`` keep their top or bottom field, and bwdif fills in the other.
    - ``T`` and ``B`` keep that field, and get the other from the frame before.
    - ``r`` is the fifth frame of telecine. It shows the frame before, and is never sampled.
    """

    start: int
    letters: str

    @property
    def span(self) -> range:
        """The numbers of its frames."""
        return range(self.start, self.start + len(self.letters))

    def to_meta(self, pts_s: np.ndarray, first_s: float, last_s: float) -> dict[str, Any]:
        """What a ``meta.json`` needs for the frames from ``first_s`` to ``last_s``, of a file with the times ``pts_s[N]``."""
        first, last = (np.searchsorted(pts_s, [first_s, last_s]) - self.start).tolist()
        first = max(0, first - _MARGIN)
        letters = self.letters[first : last + _MARGIN + 1]
        found = {"from_s": round(float(pts_s[self.start + first]), 6), "frames": letters}
        return {"source_combing": found} if letters.strip(".") else {}

    @classmethod
    def from_meta(cls, meta: dict[str, Any], pts_s: np.ndarray) -> "DecombPlan | None":
        """Undoes :meth:`to_meta`."""
        found = meta.get("source_combing")
        return cls(int(np.abs(pts_s - found["from_s"]).argmin()), found["frames"]) if found else None

    def resample_telecine(self, chosen: np.ndarray, pts_s: np.ndarray, fps: float) -> np.ndarray:
        """The frames ``chosen[T]`` for a video at ``fps``, chosen again among the frames of the film, if it is telecined."""
        if "r" not in self.letters or len(chosen) < 2:
            return chosen
        frames = np.array(self.span)
        repeats = np.array([*self.letters]) == "r"
        times_s = pts_s[frames] + np.convolve(repeats, _CLOSING)[2:-2] * np.median(np.diff(pts_s[frames]))
        frames = frames[~repeats]
        times_s = times_s[~repeats]
        first, last = np.searchsorted(frames, chosen[[0, -1]], "right") - 1
        nearest = np.searchsorted((times_s[1:] + times_s[:-1]) / 2, times_s[first] + np.arange(len(chosen)) / fps)
        return np.asarray(np.maximum(frames[np.minimum(nearest, last + 1)], chosen[0]))

    def list_needed_frames(self, index: int) -> list[int]:
        """The frames that frame ``index`` is made of. None is outside the span, where the file may be damaged."""
        index, letter = self._get_shown_frame(index)
        return [next(at for at in (index + step, index - step, index) if at in self.span) for step in _NEEDS[letter]]

    def repair(
        self, stored: Iterable[tuple[int, av.VideoFrame]], wanted: Sequence[int]
    ) -> Iterator[tuple[int, av.VideoFrame]]:
        """The ascending frames ``wanted``, made of the numbered frames ``stored``. One that lacks any is left out."""
        pending = deque(wanted)
        near: dict[int, av.VideoFrame] = {}
        for number, frame in stored:
            near = {at: each for at, each in near.items() if at >= number - 2} | {number: frame}
            while pending and max(needed := self.list_needed_frames(pending[0])) <= number:
                index = pending.popleft()
                if all(at in near for at in needed):
                    yield index, _filter([near[at] for at in needed], self._get_shown_frame(index)[1])

    def _get_shown_frame(self, index: int) -> tuple[int, str]:
        """The number and the letter of the frame that is shown as frame ``index``."""
        if index > self.start and self.letters[index - self.start] == "r":
            index -= 1
        return index, self.letters[index - self.start]


def _filter(frames: Sequence[av.VideoFrame], letter: str) -> av.VideoFrame:
    """Each frame has a graph of its own, so that it does not matter where reading began."""
    if letter not in _FILTERS:
        return frames[0]
    graph = _build_filter_graph(frames[0], *_FILTERS[letter])
    for frame in frames:
        graph.push(frame)
    if letter.isupper():
        graph.push(None)  # the last field is held back
    return [*_drain_filter_graph(graph)][-1]
