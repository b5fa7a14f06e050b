"""Tells from the pictures which frames are combed, and how.

Stripes and combs both make the two fields of a frame differ. But only in a comb is that difference a part of the motion: the
later field is brighter where the picture gets brighter, and darker where it gets darker.

FFmpeg's idet and fieldmatch judge frame by frame. Here a whole stretch is judged at once, so that a face which barely moves,
or whose combs compression has blurred, keeps its cadence.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from math import comb
from typing import Any, NamedTuple

import av
import numpy as np

_COLUMNS, _ROWS = 128, 9
"""A cell is one pixel wide. Its height is odd, so that what fine detail adds to either field cancels out."""
_BELL = np.array([comb(_ROWS - 2, row) for row in range(_ROWS - 1)]) / 2 ** (_ROWS - 1)
_MEAN = np.convolve(_BELL, [1, 1])
_TAPS = np.array([_MEAN, _MEAN * (-1) ** np.arange(_ROWS), np.convolve(_BELL, [1, -1])], np.float32)
"""For a cell's mean, for half the difference of its fields, and for half its slope."""
_MOVING = 4.0  # levels of 255
_ENOUGH_CELLS = 12
_STRIPED = 3  # times the motion
_ODDS = 1.5
"""How much more a cell counts that contradicts a lead."""

_LEAST_LEAD, _MOST_LEAD = 0.004, 0.25
"""Progressive frames have a lead of 0, and interlaced ones of 0.5. Compression blurs all but the strongest combs."""
_CLEAR_LEAD = 0.05
_SWITCH = 0.5
"""The cost of a change of kind or cadence, in leads."""
_DOUBT = 0.001
"""The cost of each frame that contradicts its flag. It decides where nothing moves."""
_MOST_GAP = 0.02
"""Fields that are further apart are not of one picture, or an encoder has mixed them. Weaving them would leave combs."""
_NEAR, _LEAST_REPEATS = 15, 3  # frames

_TOOTH = 12.0  # levels of 255
_FEW_TEETH, _TEETH_ODDS, _TEETH_NEAR = 3, 4, 60
"""What one step counts at most, how much more a tooth counts against, and within how many frames."""

_KINDS, _THEN = np.array([*".t..rt."]), np.array([0, 1, 3, 4, 5, 6, 2])
"""The kinds of frames: progressive, interlaced, and the five of telecine. And which kind follows each."""
_REPEATS_FIRST, _REPEATS_SECOND = 4, 6  # the kinds that have a field of the frame before


class FieldMotion(NamedTuple):
    """How a frame follows the one before. ``weight`` says how much moves, from 0 to 1.

    ``lead`` is how far the bottom field is ahead of the top field, as a share of the motion. ``lead_before`` is the same
    in the frame before. ``teeth`` is the result of :func:`_vote_teeth`.
    """

    teeth: np.ndarray = np.zeros((2, 2))
    weight: float = 0.0
    lead: float = 0.0
    lead_before: float = 0.0


class LumaColumns(NamedTuple):
    """All that is judged of a frame: some columns of its ``luma[H, w]``, and whether it is flagged as interlaced."""

    luma: np.ndarray
    bits: int
    is_flagged: bool


def sample_luma_columns(frame: av.VideoFrame) -> LumaColumns:
    """They do not hold on to ``frame``."""
    is_flagged = bool(frame.interlaced_frame)
    layout = frame.format
    if (
        not (layout.is_planar and layout.name.startswith("yuv"))
        or layout.is_big_endian
        or frame.planes[0].line_size < 0
    ):
        frame = frame.reformat(format="gray16le", threads=1)
    bits = frame.format.components[0].bits
    plane: Any = frame.planes[0]  # a buffer, which its annotation does not say
    luma = np.frombuffer(plane, np.uint8 if bits == 8 else np.uint16).reshape(frame.height, -1)
    return LumaColumns(luma[:, : frame.width : max(1, frame.width // _COLUMNS)].copy(), bits, is_flagged)


def split_fields(columns: LumaColumns) -> np.ndarray:
    """For a grid of cells: the top field, the bottom field, and the zigzag between them; ``[3, h, w]`` in levels of 255."""
    bits = columns.bits
    bands = len(columns.luma) // _ROWS
    luma = columns.luma[: bands * _ROWS]
    # These sums are exact, so every machine gets the same.
    sums = _TAPS / 2 ** (bits - 8) @ luma.astype(np.float32).reshape(bands, _ROWS, luma.shape[1])
    mean, half, slope = sums.swapaxes(0, 1)
    half[1::2] *= -1
    # Where lines come in equal pairs, as in graphics and enlarged pictures, the fields differ by just the slope.
    most = 2 * np.abs(np.abs(half) - np.abs(slope))
    return np.array([mean + half, mean - half, -2 * half.clip(-most, most)])


def measure_field_motion(before: np.ndarray, now: np.ndarray) -> FieldMotion:
    """The step between two results of :func:`split_fields`."""
    if before.shape != now.shape:
        return FieldMotion()
    change = now[:2] - before[:2]
    both = change[0] + change[1]
    motion = np.abs(change).max(axis=0)
    teeth = _vote_teeth(before[2], now[2], both)
    # Fields that differ by more than the motion explains show stripes.
    stripes = np.maximum(np.abs(now[2]), np.abs(before[2]))
    cells = np.flatnonzero((np.abs(both) > 2 * _MOVING) & (stripes < _STRIPED * motion))
    sign = np.sign(both.take(cells))
    motion = motion.take(cells)
    # Only what brightening and darkening cells agree on counts, in even and in odd rows. Fine patterns make them disagree.
    groups = 2 * (cells // now.shape[2] % 2) + (sign > 0)
    if not (fewest := np.bincount(groups, minlength=4).min()):
        return FieldMotion(teeth)
    total = np.bincount(groups, motion)

    def vote(lead: np.ndarray) -> np.ndarray:
        """How much speaks for it, and for its opposite, in each group: ``[2, 4]``."""
        sums = np.array([np.bincount(groups, np.maximum(each, 0)) for each in (lead, -lead)])
        return np.asarray((sums - _ODDS * sums[::-1]) / total)

    votes = np.array([vote(sign * each[2].take(cells)) for each in (now, before)])
    # Behind blinds, one field changes more than the other. That gives two leads which cancel out.
    leads = np.minimum(votes, votes.sum(axis=0)).min(axis=2).clip(0) @ [1, -1]
    return FieldMotion(teeth, min(1.0, fewest / _ENOUGH_CELLS), *leads.tolist())


def _vote_teeth(before: np.ndarray, now: np.ndarray, change: np.ndarray) -> np.ndarray:
    """How much the strong zigzags that come, and that go, speak for top and for bottom field first: ``[2, 2]``.

    On a calm face, compression leaves only these few cells of a comb. They are too few for a lead.
    """
    counts = np.zeros((2, 2))
    for row, (own, other) in enumerate([(now, before), (before, now)]):
        cells = np.abs(own) > np.maximum(_TOOTH, _STRIPED * np.abs(other))
        leads = np.sign(own[cells]) * change[cells]
        counts[row] = np.sum(leads > 2 * _MOVING), np.sum(leads < -2 * _MOVING)
    return (counts - _TEETH_ODDS * counts[:, ::-1]).clip(-_TEETH_ODDS * _FEW_TEETH, _FEW_TEETH)


def _measure_gap(before: np.ndarray, now: np.ndarray) -> float:
    """The share of the motion over these four fields that lies between the inner two: 0 if they are of one picture."""
    if before.shape != now.shape or not (moving := np.abs(now[1] - before[0]) > 2 * _MOVING).any():
        return 0.0
    changes = np.diff([field[moving] for field in (*before, *now)], axis=0).astype(float)
    whole = changes.sum(axis=0)
    sizes = np.abs(changes).sum(axis=1)
    # The first is blind to grain and detail, but also to quick motion back and forth.
    return float(max((changes[1] * np.sign(whole)).sum() / np.abs(whole).sum(), 3 * sizes[1] / sizes.sum() - 0.7))


def may_be_interlaced(steps: Sequence[FieldMotion]) -> bool:
    """Whether these few steps give reason to look at all frames."""
    lead = sum(step.weight * (step.lead + step.lead_before) for step in steps)
    return bool(abs(lead) > _CLEAR_LEAD or np.max(sum(step.teeth.sum(axis=0) for step in steps)) > 1.5 * _FEW_TEETH)


def find_decomb_letters(frames: Iterable[tuple[int, av.VideoFrame]], span: range) -> str:
    """The letters of a :class:`Combing` for ``span``, of which the numbered ``frames`` could be decoded."""
    finder = DecombLetterFinder(span)
    for index, frame in frames:
        finder.add(index, sample_luma_columns(frame))
    return finder.choose()


class DecombLetterFinder:
    """As :func:`find_decomb_letters`, for frames that are added one by one."""

    def __init__(self, span: range) -> None:
        self._steps = np.zeros((len(span), 5))
        self._flagged = np.zeros(len(span), bool)
        self._teeth = np.zeros((len(span), 2, 2))
        self._before = np.empty(0)
        self._start = span.start

    def add(self, index: int, columns: LumaColumns) -> None:
        """Add the next frame, whose number is ``index``."""
        before = self._before
        now = split_fields(columns)
        at = index - self._start
        gaps = _measure_gap(before[:2], now[:2]), _measure_gap(before[1::-1], now[1::-1])
        if len(columns.luma) % 2:
            gaps = 1, 1  # FFmpeg cannot weave fields of two heights
        step = measure_field_motion(before, now)
        self._teeth[at], self._steps[at] = step.teeth, (*step[1:], *gaps)
        self._flagged[at] = columns.is_flagged
        self._before = now

    def choose(self) -> str:
        """The letters of the whole span."""
        return _choose_letters(self._steps, self._teeth, self._flagged)


def _choose_letters(steps: np.ndarray, teeth: np.ndarray, flagged: np.ndarray) -> str:
    """The letters that explain ``steps[N, 5]`` best, with few changes of kind. So a pause changes nothing."""
    # Each of these has a column for top field first, and one for bottom field first.
    weight = steps[:, :1]
    lead = steps[:, 1:2] * [1, -1]
    lead_before = steps[:, 2:3] * [1, -1]
    gap = steps[:, 3:]
    combed, was_combed = (weight * (each.clip(-_MOST_LEAD, _MOST_LEAD) - _LEAST_LEAD) for each in (lead, lead_before))
    combed[:-1] += was_combed[1:]

    costs = -combed[..., None] * (_KINDS != ".")
    for kind, surplus in (_REPEATS_FIRST, lead - lead_before), (_REPEATS_SECOND, lead_before - lead):
        costs[..., kind] -= weight * (np.minimum(surplus, _MOST_LEAD) - _CLEAR_LEAD) / 2
    # A flag is believed on weaker evidence, on which the cells need not agree.
    leaning = _sum_near(weight[:, 0] * (gap[:, 1] - gap[:, 0])) / (_sum_near(weight[:, 0]) + 1)
    costs[flagged, :, 1:] -= (weight * _CLEAR_LEAD * (np.outer(leaning, [1, -1]) > _MOST_LEAD))[flagged, :, None]
    costs[flagged, :, 1] -= _DOUBT
    costs[~flagged, :, 0] -= _DOUBT
    costs[0, :, int(flagged[0])] -= _SWITCH / 2
    totals = _accumulate(costs, np.argsort(_THEN)) + _accumulate(costs[::-1], _THEN)[::-1] - costs
    orders, kinds = np.divmod(totals.reshape(len(steps), -1).round(6).argmin(axis=1), len(_KINDS))
    letters = _KINDS[kinds]
    chosen = (np.arange(len(steps)), orders)

    # An encoder may leave combs where the cadence has none. And the very frame of a change may be in doubt.
    in_doubt = totals[..., _KINDS != "."].min(axis=(1, 2)) < totals.min() + 2 * _CLEAR_LEAD
    letters[(letters == ".") & (_sum_near(kinds) > 0) & (in_doubt | (combed[chosen] > _CLEAR_LEAD))] = "t"
    # A repeat needs a picture before it, and a cadence around it.
    repeats = letters == "r"
    letters[repeats & (np.append(True, repeats[:-1]) | (_sum_near(repeats) < _LEAST_REPEATS))] = "t"
    apart = (letters == "t") * weight[:, 0] * (gap[chosen] - _MOST_GAP)
    fits = (letters == "t") & (_KINDS[kinds] == "t") & (apart < 2 * _CLEAR_LEAD) & (_sum_near(apart) < -_MOST_GAP / 2)
    letters[1:][fits[1:]] = "T"
    # Where no stretch was found, teeth that keep to one order of fields cost the frames around them.
    for order in 0, 1:
        come, go = teeth[..., order].T
        is_sure = np.minimum(_sum_near(come, _TEETH_NEAR), _sum_near(go, _TEETH_NEAR)) > 2 * _FEW_TEETH
        toothed = is_sure & (_sum_near(kinds, 3) == 0) & (_sum_near(np.maximum(come, go) > 0, 3) > 0)
        letters[toothed] = "t"
        orders[toothed] = order
    letters[(letters == ".") & flagged] = "k"
    return "".join(np.where(orders, [*"".join(letters).replace("t", "b").replace("T", "B")], letters))


def _sum_near(values: np.ndarray, near: int = _NEAR) -> np.ndarray:
    return np.convolve(values, np.ones(2 * near + 1))[near:-near]


def _accumulate(costs: np.ndarray, usual: np.ndarray) -> np.ndarray:
    """The cheapest way to each of ``costs[N, order, kind]``, as Viterbi's. Kind k follows ``usual[k]`` for free."""
    totals = costs.copy()
    for before, now in pairwise(totals):
        now[:] += np.minimum(before[:, usual], before.min() + _SWITCH)
    return totals
