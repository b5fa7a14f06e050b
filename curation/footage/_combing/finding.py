"""Tells from the pictures which frames are combed, and how.

Stripes and combs both make the two fields of a frame differ. But only in a comb is that difference a part of the motion: the
later field is brighter where the picture gets brighter, and darker where it gets darker.
"""

from collections.abc import Iterable
from typing import NamedTuple

import av
import cv2
import numpy as np

_COLUMNS = 160
_LEAST_ROWS = 16
_MOVING = 5.0  # levels of 255
_ENOUGH_CELLS = 60
_SMOOTH = cv2.getGaussianKernel(13, 1.8, cv2.CV_32F)
_OF_TOP, _OF_BOTTOM = (taps / taps.sum() for taps in (_SMOOTH[::2], _SMOOTH[1::2]))


class Step(NamedTuple):
    """How a frame follows the one before. All but the ``weight`` (0 to 1: how much moves) are shares of the motion.

    ``lead`` is how far the bottom field is ahead of the top field, and ``lead_before`` the same in the frame before.
    ``top_gap`` is how far the top field is from the bottom field before it; ``bottom_gap`` is the reverse.
    """

    weight: float = 0.0
    lead: float = 0.0
    lead_before: float = 0.0
    top_gap: float = 0.0
    bottom_gap: float = 0.0


def split_fields(frame: av.VideoFrame) -> np.ndarray:
    """The luma of the top and the bottom field at the same few places, float32 ``[2, N]`` in levels of 255."""
    if frame.height < _LEAST_ROWS:
        return np.zeros((2, 0), np.float32)
    if not (frame.format.is_planar and frame.format.name.startswith("yuv")) or frame.format.is_big_endian:
        frame = frame.reformat(format="gray", threads=1)
    bits, plane = frame.format.components[0].bits, frame.planes[0]
    if plane.line_size < 0:
        return np.zeros((2, 0), np.float32)
    luma = np.frombuffer(plane, np.uint8 if bits == 8 else np.uint16).reshape(frame.height, -1)
    luma = luma[: frame.height // 2 * 2, : frame.width : max(1, frame.width // _COLUMNS)]
    scale = np.array([2.0 ** (8 - bits)], np.float32)
    fields = (cv2.sepFilter2D(luma[at::2], cv2.CV_32F, scale, taps) for at, taps in enumerate((_OF_TOP, _OF_BOTTOM)))
    return np.stack([field[3:-3:3] for field in fields]).reshape(2, -1)


def measure_step(before: np.ndarray, now: np.ndarray) -> Step:
    """The step between two results of :func:`split_fields`."""
    if before.shape != now.shape:
        return Step()
    change = now - before
    both = change[0] + change[1]
    sides = []
    for sign in (1, -1):
        cells = np.flatnonzero(sign * both > 2 * _MOVING)
        if not len(cells):
            return Step()
        (top, bottom), (old_top, old_bottom) = now.take(cells, 1), before.take(cells, 1)
        motion = np.abs(change.take(cells, 1)).max(axis=0)
        gaps = sign * np.array([bottom - top, old_bottom - old_top, top - old_bottom, bottom - old_top])
        sides.append([min(1, len(cells) / _ENOUGH_CELLS), *gaps.clip(-motion, motion).sum(axis=1) / motion.sum()])
    # Only what brightening and darkening agree on counts. At the edges of moving stripes they disagree.
    return Step(*np.median([*sides, Step()], axis=0).tolist())


def is_suspect(steps: Iterable[Step]) -> bool:
    """Whether these few steps give reason to look at all frames."""
    return abs(sum(step.weight * (step.lead + step.lead_before) for step in steps)) > 0.6


def find_letters(frames: Iterable[tuple[int, av.VideoFrame]], span: range) -> str:
    """The letters of a :class:`Combing` for ``span``, of which the numbered ``frames`` could be decoded."""
    steps, flagged = np.zeros((len(span), len(Step()))), np.zeros(len(span), bool)
    before = np.empty(0)
    for index, frame in frames:
        now = split_fields(frame)
        steps[index - span.start], flagged[index - span.start] = measure_step(before, now), frame.interlaced_frame
        before = now
    return _choose_letters(steps, flagged)


class _State(NamedTuple):
    """A kind of frame, top field first: its ``step`` (lead, lead before, top gap), and the number of the kind after it."""

    letter: str
    step: tuple[float, float, float]
    then: int


_STATES = (
    _State(".", (0, 0, 0.9), 0),  # progressive
    _State("t", (0.35, 0.35, 0.55), 1),  # interlaced
    _State("T", (0.6, 0.6, 0.1), 2),  # film whose fields are paired wrongly
    _State(".", (0, 0, 0.9), 4),  # the five frames of telecine
    _State(".", (0, 0, 0.9), 5),
    _State("r", (0.8, 0, 0.1), 6),
    _State("T", (0.6, 0.6, 0.1), 7),
    _State(".", (0, 0.8, 0.1), 3),
)
_SWITCH = 1.5
"""The cost of a change of kind or cadence, in squared errors of steps."""
_DOUBT = 0.002
"""The cost of each frame that contradicts its flag. It decides where nothing moves."""


def _choose_letters(steps: np.ndarray, flagged: np.ndarray) -> str:
    """The letters that explain ``steps[N, 5]`` best, with few changes of kind. So a pause changes nothing."""
    weight, lead, lead_before, top_gap, bottom_gap = steps.T
    seen = np.array([[lead, lead_before, top_gap], [-lead, -lead_before, bottom_gap]]).transpose(2, 0, 1)
    costs = weight[:, None, None] * ((seen[:, :, None] - [state.step for state in _STATES]) ** 2).sum(axis=3)
    costs[:, :, 0] += np.where(flagged, _DOUBT, -_DOUBT)[:, None]
    costs[0, :, 1:] += 0 if flagged[0] else _SWITCH / 2
    then = [state.then + order * len(_STATES) for order in (0, 1) for state in _STATES]
    orders, kinds = np.divmod(_cheapest_path(costs.reshape(len(steps), -1), then), len(_STATES))
    letters: list[str] = []
    for at, (order, kind) in enumerate(zip(orders, kinds, strict=True)):
        letter = _STATES[kind].letter
        if letter in "rT" and not at:
            letter = "t"
        letters.append({".": "k" if flagged[at] else ".", "t": "tb"[order], "T": "TB"[order], "r": "r"}[letter])
    return "".join(letters)


def _cheapest_path(costs: np.ndarray, then: list[int]) -> list[int]:
    """Viterbi's path through ``costs[N, S]``. State s is followed by ``then[s]``, or by any other for :data:`_SWITCH`."""
    usual, came_from, total = np.argsort(then), np.zeros(costs.shape, np.uint8), costs[0]
    for at in range(1, len(costs)):
        switched = total.min() + _SWITCH
        came_from[at] = np.where(total[usual] <= switched, usual, total.argmin())
        total = np.minimum(total[usual], switched) + costs[at]
    path = [int(total.argmin())]
    for before in came_from[:0:-1]:
        path.append(int(before[path[-1]]))
    return path[::-1]
