"""What the page of a build may decode, and which frames of a source are cheap.

A frame costs all those since its key frame. So the middles of all stretches would cost nearly the whole source.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass

import numpy as np

from faceloom.audit.page._sources import ReaderProcessPool
from faceloom.curation.footage.containers import _find_video_stream, packets_of
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import Probe
from faceloom.host.machine import cores

_FRAME_S, _LOOP_S, _PROCESS_S = 1.5, 400.0, 1800.0
"""The seconds of footage that pay for a decoded frame, for the loop of a rejected clip, and for another process."""
_PICTURE = 4
"""Seeking, scaling and compressing a picture count as so many frames."""
_LONGEST_WAY = 300
"""The frames that an important picture may cost. x264 writes a key frame at least every 250."""
_EDGE_S = 0.1
"""The ends of a stretch are known only to an analysed frame, so a key frame there may belong to its neighbour."""


@dataclass(frozen=True)
class DecodeBudget:
    """The ``frames`` that timelines may decode, the ``loops`` that are made from sources, and the ``readers`` for both."""

    frames: int
    loops: int
    readers: ReaderProcessPool


@contextmanager
def open_decode_budget(footage_s: float) -> Iterator[DecodeBudget]:
    """A budget in proportion to the footage. Its processes end with the block."""
    with closing(ReaderProcessPool(min(cores(), 1 + int(footage_s / _PROCESS_S)))) as readers:
        yield DecodeBudget(int(footage_s / _FRAME_S), int(footage_s / _LOOP_S), readers)


@dataclass(frozen=True)
class FrameRequest:
    """A picture of ``[t0_s, t1_s)``. An ``important`` one is from the middle half, and outside the budget."""

    t0_s: float
    t1_s: float
    important: bool = False


def count_preroll_frames(probed: Probe) -> np.ndarray:
    """How many frames must be decoded in front of each frame; int ``[N]``."""
    numbers = np.arange(len(probed.pts_s))
    keys = np.zeros(1, np.int64)
    if probed.timed and not probed.joined and len(numbers) > 1:
        # An interlaced frame needs the one before it.
        keys = np.union1d(
            keys, np.searchsorted(probed.pts_s, _find_keys_s(probed) - SAME_INSTANT_S) + probed.interlaced
        )
    return np.asarray(numbers - keys[np.searchsorted(keys, numbers, "right") - 1])


def find_cheapest_frame(ways: np.ndarray, frames: np.ndarray) -> int:
    """The position in ``frames[K]`` of the one with the shortest way; of several, the one nearest to the middle."""
    return int(np.lexsort((np.abs(np.arange(len(frames)) - len(frames) // 2), ways[frames]))[0])


def choose_frames(
    shown_s: np.ndarray, ways: np.ndarray, wishes: Sequence[FrameRequest], frames: int
) -> list[int | None]:
    """The number of a frame for each wish, or None where about so many decoded ``frames`` do not suffice.

    ``shown_s[N]`` are the times of all frames. The wishes with most seconds per decoded frame come first.
    """
    frames = max(frames, 2 * _PICTURE)
    left = ways.copy()
    inside = [_list_candidates(shown_s, ways, wish, frames // len(wishes)) for wish in wishes]
    worth = {
        at: (wish.important, (wish.t1_s - wish.t0_s) / (_PICTURE + ways[own].min()))
        for at, (wish, own) in enumerate(zip(wishes, inside, strict=True))
        if len(own)
    }
    chosen: list[int | None] = [None] * len(wishes)
    for at in sorted(worth, key=worth.__getitem__, reverse=True):
        frame = int(inside[at][find_cheapest_frame(left, inside[at])])
        if not (wishes[at].important and left[frame] <= _LONGEST_WAY):
            if (cost := _PICTURE + left[frame]) > frames:
                continue
            frames -= cost
        passed = slice(frame - ways[frame], frame)
        left[passed] = np.minimum(left[passed], 0)
        chosen[at], left[frame] = frame, -_PICTURE  # other lanes share it for nothing
    return chosen


def _list_candidates(shown_s: np.ndarray, ways: np.ndarray, wish: FrameRequest, affordable: int) -> np.ndarray:
    """The frames of the middle half, which show the reason best; if their way is not ``affordable``, nearly all."""
    quarter_s = (wish.t1_s - wish.t0_s) / 4
    for edge_s in (quarter_s, min(quarter_s, _EDGE_S)):
        first, last = np.searchsorted(shown_s, [wish.t0_s + edge_s, wish.t1_s - edge_s], "right") - 1
        frames = np.arange(max(0, first), last + 1)
        frames = frames[shown_s[frames] > wish.t0_s - SAME_INSTANT_S]
        if len(frames) and ways[frames].min() <= (_LONGEST_WAY if wish.important else max(0, affordable - _PICTURE)):
            break
    return frames


def _find_keys_s(probed: Probe) -> np.ndarray:
    if probed._packets is not None:
        return np.asarray(probed._packets.times_s[probed._packets.keys])
    with probed._open() as container:
        stream = _find_video_stream(container)
        assert stream is not None
        ticks = [each.pts for each in packets_of(container, stream) if each.is_keyframe and each.pts is not None]
        return np.array(ticks, np.float64) * float(stream.time_base or 0)
