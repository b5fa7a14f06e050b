"""Detect from the pixels which frames are interlaced or telecined, and choose a repair for each frame.

Fine stripes in the scene make the fields differ, as a comb does. But only in a comb is that difference part of the
motion: the later field is brighter where the image gets brighter, and darker where it gets darker.

FFmpeg's idet and fieldmatch filters judge frame by frame. Here a whole span is judged at once with a Viterbi search, so
that a face that barely moves, or whose combs compression has blurred, keeps its cadence. The result is one *letter* per
frame, which names its repair; ``DecombPlan`` in ``repair.py`` lists the letters.

Terms used here:

- A *cell* is a small vertical strip of luma, in which the two fields are compared.
- The *zigzag* of a cell is its bottom field minus its top field, apart from what a smooth gradient explains.
- The *lead* is how far the bottom field is ahead of the top field, as a fraction of the motion between two frames.
- A *tooth* is a cell with a strong zigzag that appears or disappears from one frame to the next.
- The *gap* of two fields from consecutive frames is the fraction of the motion that lies between them.
- A *step* is the change from one frame to the next.

The letters are ``.`` (leave the frame), ``k`` (leave it, although it is flagged as interlaced), ``t`` or ``b`` (keep
the top or bottom field and interpolate the other), ``T`` or ``B`` (keep that field and *weave* in the other from the
previous frame), and ``r`` (the surplus frame of telecine, which repeats the previous one).
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from math import comb
from typing import Any, NamedTuple

import av
import numpy as np

_NUM_COLUMNS = 128
"""Roughly how many evenly spaced pixel columns of a frame are examined. A cell is one pixel wide."""
_CELL_ROWS = 9
"""The height of a cell in pixels. It is odd, so that what fine detail adds to either field cancels out."""
_BINOMIAL_TAPS = np.array([comb(_CELL_ROWS - 2, row) for row in range(_CELL_ROWS - 1)]) / 2 ** (_CELL_ROWS - 1)
_MEAN_TAPS = np.convolve(_BINOMIAL_TAPS, [1, 1])
_TAPS = np.array(
    [_MEAN_TAPS, _MEAN_TAPS * (-1) ** np.arange(_CELL_ROWS), np.convolve(_BINOMIAL_TAPS, [1, -1])], np.float32
)
"""Three vertical filters for a cell: its mean, half the difference between its fields, and half its slope."""
_MIN_MOTION_LEVELS = 4.0
"""A cell counts as moving if its fields change by more than this on average, in luma levels out of 255."""
_FULL_WEIGHT_CELLS = 12
"""A step gets full weight if each of its four groups (brightening or darkening, in even or odd rows) has this many
moving cells.
"""
_STRIPE_RATIO = 3
"""A zigzag this many times as large as the cell's motion is a stripe in the scene. A tooth must exceed the zigzag in
the other frame by the same factor.
"""
_CONTRADICTION_WEIGHT = 1.5
"""How much more a cell counts if it contradicts a lead than if it supports it."""

_MIN_LEAD = 0.004
"""A larger lead counts as evidence of combing.

In theory, progressive frames have a lead of 0 and interlaced ones of 0.5. But compression blurs all but the strongest combs.
"""
_MAX_LEAD = 0.25
"""The evidence from a lead is capped at this value."""
_CLEAR_LEAD = 0.05
"""A lead of this size is clear evidence of combing."""
_SWITCH_COST = 0.5
"""The cost of changing the kind of footage, the field order or the cadence, in units of lead."""
_FLAG_COST = 0.001
"""The cost of each frame that contradicts its interlacing flag. It decides where nothing moves."""
_MAX_WEAVE_GAP = 0.02
"""Fields with a larger gap are not from one image, or an encoder has mixed them. Weaving them together would leave combs.
"""
_NEIGHBOURHOOD_FRAMES = 15
"""How many frames on each side of a frame count as its neighbourhood."""
_MIN_REPEATS = 3
"""A repeated frame only counts as telecine if its neighbourhood has at least this many, including itself."""

_MIN_TOOTH_LEVELS = 12.0
"""The zigzag that a tooth must exceed, in luma levels out of 255."""
_MAX_TEETH_VOTE = 3
"""The most that the appearing or the disappearing teeth of one step can count in favour of a field order."""
_TEETH_CONTRADICTION_WEIGHT = 4
"""How much more a tooth counts if it contradicts a field order than if it supports it."""
_TEETH_NEIGHBOURHOOD_FRAMES = 60
"""The votes of teeth are summed over this many frames on each side of a frame."""

_KINDS = np.array([*".t..rt."])
"""The letter for each kind of frame: progressive (0), interlaced (1), and the five phases of telecine (2 to 6)."""
_NEXT_KIND = np.array([0, 1, 3, 4, 5, 6, 2])
"""For each kind of frame, the kind that normally follows it."""
_REPEATS_FIRST = 4
"""The phase of telecine that repeats the first field of the previous frame."""
_REPEATS_SECOND = 6
"""The phase of telecine that repeats the second field of the previous frame."""


class FieldMotion(NamedTuple):
    """The evidence of interlacing in the step from one frame to the next.

    Attributes:
        teeth: The votes of strong zigzags, ``[2, 2]``. The rows are for those that appear and those that disappear, and
            the columns for top field first and bottom field first.
        weight: How much of the image moves, from 0 to 1.
        lead: How far the bottom field is ahead of the top field in the later frame, as a fraction of the motion.
        lead_before: The lead in the earlier frame.
    """

    teeth: np.ndarray = np.zeros((2, 2))
    weight: float = 0.0
    lead: float = 0.0
    lead_before: float = 0.0


class LumaColumns(NamedTuple):
    """The part of a frame that is needed to detect interlacing.

    Attributes:
        luma: Evenly spaced columns of the luma plane, ``[H, w]``.
        bits: The bit depth of the luma values.
        is_flagged: Whether the frame is flagged as interlaced.
    """

    luma: np.ndarray
    bits: int
    is_flagged: bool


def sample_luma_columns(frame: av.VideoFrame) -> LumaColumns:
    """Copy evenly spaced luma columns out of a frame. The result holds no reference to the frame."""
    is_flagged = bool(frame.interlaced_frame)
    pixel_format = frame.format
    if (
        not (pixel_format.is_planar and pixel_format.name.startswith("yuv"))
        or pixel_format.is_big_endian
        or frame.planes[0].line_size < 0
    ):
        frame = frame.reformat(format="gray16le", threads=1)
    bits = frame.format.components[0].bits
    plane: Any = frame.planes[0]  # a plane is a buffer, although its type annotation does not say so
    luma = np.frombuffer(plane, np.uint8 if bits == 8 else np.uint16).reshape(frame.height, -1)
    return LumaColumns(luma[:, : frame.width : max(1, frame.width // _NUM_COLUMNS)].copy(), bits, is_flagged)


def split_fields(columns: LumaColumns) -> np.ndarray:
    """Return the top field, the bottom field and the zigzag of each cell, as ``[3, h, w]`` in luma levels out of 255."""
    bits = columns.bits
    num_bands = len(columns.luma) // _CELL_ROWS
    luma = columns.luma[: num_bands * _CELL_ROWS]
    # These sums are exact in float32, so every machine gets the same result.
    sums = _TAPS / 2 ** (bits - 8) @ luma.astype(np.float32).reshape(num_bands, _CELL_ROWS, luma.shape[1])
    mean, half_difference, slope = sums.swapaxes(0, 1)

    # Cells have an odd height, so every other band starts with a line of the bottom field.
    half_difference[1::2] *= -1
    # Where lines come in equal pairs, as in graphics and upscaled images, the fields differ by exactly the slope. Limit
    # the zigzag so that it is 0 there.
    limit = 2 * np.abs(np.abs(half_difference) - np.abs(slope))
    return np.array([mean + half_difference, mean - half_difference, -2 * half_difference.clip(-limit, limit)])


def measure_field_motion(before: np.ndarray, now: np.ndarray) -> FieldMotion:
    """Measure the evidence of interlacing in the step between two consecutive frames.

    Args:
        before: The result of :func:`split_fields` for the earlier frame. If its shape differs, there is no evidence.
        now: The result of :func:`split_fields` for the later frame.
    """
    if before.shape != now.shape:
        return FieldMotion()
    change = now[:2] - before[:2]
    total_change = change[0] + change[1]
    motion = np.abs(change).max(axis=0)
    teeth = _vote_teeth(before[2], now[2], total_change)
    # Select the moving cells. Leave out those whose fields differ by more than the motion explains, because they show
    # stripes.
    stripes = np.maximum(np.abs(now[2]), np.abs(before[2]))
    cells = np.flatnonzero((np.abs(total_change) > 2 * _MIN_MOTION_LEVELS) & (stripes < _STRIPE_RATIO * motion))
    sign = np.sign(total_change.take(cells))
    motion = motion.take(cells)
    # Group the cells into brightening and darkening ones, in even and in odd rows. A lead only counts as far as all
    # four groups agree on it, because fine patterns make them disagree.
    groups = 2 * (cells // now.shape[2] % 2) + (sign > 0)
    if not (min_group_size := np.bincount(groups, minlength=4).min()):
        return FieldMotion(teeth)
    group_motion = np.bincount(groups, motion)

    def vote(lead: np.ndarray) -> np.ndarray:
        """Return the evidence for a positive and for a negative lead in each group of cells, ``[2, 4]``."""
        sums = np.array([np.bincount(groups, np.maximum(signed_lead, 0)) for signed_lead in (lead, -lead)])
        return np.asarray((sums - _CONTRADICTION_WEIGHT * sums[::-1]) / group_motion)

    votes = np.array([vote(sign * fields[2].take(cells)) for fields in (now, before)])
    # Behind window blinds, one field changes more than the other. That gives the two frames opposite leads, which
    # cancel out in the sum.
    # `votes` is [frame, sign of the lead, group]. Take the weakest group, and subtract the evidence for a negative lead
    # from that for a positive one.
    leads = np.minimum(votes, votes.sum(axis=0)).min(axis=2).clip(0) @ [1, -1]
    return FieldMotion(teeth, min(1.0, min_group_size / _FULL_WEIGHT_CELLS), *leads.tolist())


def _vote_teeth(before: np.ndarray, now: np.ndarray, change: np.ndarray) -> np.ndarray:
    """Count the votes of strong zigzags for each field order.

    On a calm face, compression leaves only these few cells of a comb. They are too few to measure a lead.

    Args:
        before: The zigzag of each cell in the earlier frame.
        now: The zigzag of each cell in the later frame.
        change: The change of each cell between the frames, summed over both fields.

    Returns:
        ``[2, 2]`` votes. The rows are for zigzags that appear and that disappear, and the columns for top field first
        and bottom field first.
    """
    counts = np.zeros((2, 2))
    for row, (zigzag, other_zigzag) in enumerate([(now, before), (before, now)]):
        is_tooth = np.abs(zigzag) > np.maximum(_MIN_TOOTH_LEVELS, _STRIPE_RATIO * np.abs(other_zigzag))
        leads = np.sign(zigzag[is_tooth]) * change[is_tooth]
        counts[row] = np.sum(leads > 2 * _MIN_MOTION_LEVELS), np.sum(leads < -2 * _MIN_MOTION_LEVELS)

    # Each field order loses votes for the teeth that support the opposite order.
    return (counts - _TEETH_CONTRADICTION_WEIGHT * counts[:, ::-1]).clip(
        -_TEETH_CONTRADICTION_WEIGHT * _MAX_TEETH_VOTE, _MAX_TEETH_VOTE
    )


def _measure_gap(before: np.ndarray, now: np.ndarray) -> float:
    """Return the fraction of the motion across four consecutive fields that lies between the inner two.

    It is 0 if those two fields show the same moment. Each argument holds the two fields of a frame, in the order in
    which they are assumed to be shown.
    """
    if before.shape != now.shape or not (is_moving := np.abs(now[1] - before[0]) > 2 * _MIN_MOTION_LEVELS).any():
        return 0.0
    changes = np.diff([field[is_moving] for field in (*before, *now)], axis=0).astype(float)
    total_change = changes.sum(axis=0)
    change_sizes = np.abs(changes).sum(axis=1)
    # Take the larger of two estimates. The first ignores grain and detail, but also misses quick motion back and forth.
    # The second is the inner change relative to the mean of the three. It is 1 in even motion, before 0.7 is subtracted.
    return float(
        max(
            (changes[1] * np.sign(total_change)).sum() / np.abs(total_change).sum(),
            3 * change_sizes[1] / change_sizes.sum() - 0.7,
        )
    )


def may_be_interlaced(steps: Sequence[FieldMotion]) -> bool:
    """Return whether a few sampled steps show enough signs of interlacing to justify examining all frames."""
    lead = sum(step.weight * (step.lead + step.lead_before) for step in steps)
    return bool(
        abs(lead) > _CLEAR_LEAD or np.max(sum(step.teeth.sum(axis=0) for step in steps)) > 1.5 * _MAX_TEETH_VOTE
    )


def find_decomb_letters(frames: Iterable[tuple[int, av.VideoFrame]], span: range) -> str:
    """Return the repair letter for each frame of a span, as the ``letters`` of a ``DecombPlan``.

    Args:
        frames: ``(index, frame)`` for the frames of the span that could be decoded, in order and not deinterlaced.
        span: The indices of the frames.
    """
    finder = DecombLetterFinder(span)
    for index, frame in frames:
        finder.add(index, sample_luma_columns(frame))
    return finder.choose()


class DecombLetterFinder:
    """Chooses the repair letter for each frame of ``span``, from frames that are added one by one."""

    def __init__(self, span: range) -> None:
        # `_choose_letters` describes the contents of these three arrays.
        self._steps = np.zeros((len(span), 5))
        self._flagged = np.zeros(len(span), bool)
        self._teeth = np.zeros((len(span), 2, 2))
        self._before = np.empty(0)
        """The result of :func:`split_fields` for the previously added frame."""
        self._start = span.start

    def add(self, index: int, columns: LumaColumns) -> None:
        """Measure the step from the previously added frame to this one, whose index in the video is ``index``."""
        previous_fields = self._before
        fields = split_fields(columns)
        offset = index - self._start

        # Measure the gap for top field first, and then with the two fields swapped, for bottom field first.
        gaps = _measure_gap(previous_fields[:2], fields[:2]), _measure_gap(previous_fields[1::-1], fields[1::-1])
        if len(columns.luma) % 2:
            gaps = 1, 1  # FFmpeg cannot weave fields of two heights
        step = measure_field_motion(previous_fields, fields)
        self._teeth[offset] = step.teeth
        self._steps[offset] = (*step[1:], *gaps)
        self._flagged[offset] = columns.is_flagged
        self._before = fields

    def choose(self) -> str:
        """Return one repair letter for each frame of the span."""
        return _choose_letters(self._steps, self._teeth, self._flagged)


def _choose_letters(steps: np.ndarray, teeth: np.ndarray, is_flagged: np.ndarray) -> str:
    """Return the repair letters that best explain the measurements, with few changes in the kind of footage.

    Because changes are penalised, a pause in the motion does not change the result.

    Args:
        steps: For each frame, the weight, the lead, the previous frame's lead, and the gaps for top field first and for
            bottom field first, ``[N, 5]``.
        teeth: For each frame, the votes from :func:`_vote_teeth`, ``[N, 2, 2]``.
        is_flagged: Whether each frame is flagged as interlaced, ``[N]``.
    """
    # The leads and the gap have one column for top field first, and one for bottom field first.
    weight = steps[:, :1]
    lead = steps[:, 1:2] * [1, -1]
    lead_before = steps[:, 2:3] * [1, -1]
    gap = steps[:, 3:]

    # Each frame is measured twice: in the step that leads to it, and in the step to the next frame. Add the two.
    comb_evidence, previous_comb_evidence = (
        weight * (leads.clip(-_MAX_LEAD, _MAX_LEAD) - _MIN_LEAD) for leads in (lead, lead_before)
    )
    comb_evidence[:-1] += previous_comb_evidence[1:]

    # Compute the cost of each frame under each hypothesis, [N, field order, kind]. Evidence for a hypothesis lowers its
    # cost.
    costs = -comb_evidence[..., None] * (_KINDS != ".")

    # Among the phases of telecine, the one that repeats the first field is favoured where the lead rises from the
    # previous frame, and the one that repeats the second field where it falls.
    for kind, surplus in (_REPEATS_FIRST, lead - lead_before), (_REPEATS_SECOND, lead_before - lead):
        costs[..., kind] -= weight * (np.minimum(surplus, _MAX_LEAD) - _CLEAR_LEAD) / 2
    # A frame's interlacing flag is believed on weaker evidence, on which the groups of cells need not agree.
    # The tendency is positive where the gaps nearby are smaller for top field first. If it clearly favours an order,
    # all kinds but progressive get cheaper for that order.
    order_tendency = _sum_neighbourhood(weight[:, 0] * (gap[:, 1] - gap[:, 0])) / (_sum_neighbourhood(weight[:, 0]) + 1)
    costs[is_flagged, :, 1:] -= (weight * _CLEAR_LEAD * (np.outer(order_tendency, [1, -1]) > _MAX_LEAD))[
        is_flagged, :, None
    ]

    # Slightly favour the kind that each frame's flag names, and begin the span with the kind of the first flag.
    costs[is_flagged, :, 1] -= _FLAG_COST
    costs[~is_flagged, :, 0] -= _FLAG_COST
    costs[0, :, int(is_flagged[0])] -= _SWITCH_COST / 2

    # A forward and a backward pass give the cost of the best sequence through each hypothesis of each frame.
    # Both passes include the frame's own cost, so it is subtracted once. `argsort` inverts `_NEXT_KIND`.
    totals = _accumulate_costs(costs, np.argsort(_NEXT_KIND)) + _accumulate_costs(costs[::-1], _NEXT_KIND)[::-1] - costs
    orders, kinds = np.divmod(totals.reshape(len(steps), -1).round(6).argmin(axis=1), len(_KINDS))
    letters = _KINDS[kinds]
    chosen_order_index = (np.arange(len(steps)), orders)

    # Deinterlace some further frames near interlaced ones. An encoder may leave combs where the cadence has none, and
    # the exact frame of a change may be in doubt.
    is_in_doubt = totals[..., _KINDS != "."].min(axis=(1, 2)) < totals.min() + 2 * _CLEAR_LEAD
    letters[
        (letters == ".")
        & (_sum_neighbourhood(kinds) > 0)
        & (is_in_doubt | (comb_evidence[chosen_order_index] > _CLEAR_LEAD))
    ] = "t"
    # A repeated frame needs a proper frame before it, and a cadence around it. Otherwise, deinterlace it.
    is_repeat = letters == "r"
    letters[is_repeat & (np.append(True, is_repeat[:-1]) | (_sum_neighbourhood(is_repeat) < _MIN_REPEATS))] = "t"

    # If a field and a field of the previous frame show the same moment, weave them together instead of interpolating.
    excess_gap = (letters == "t") * weight[:, 0] * (gap[chosen_order_index] - _MAX_WEAVE_GAP)
    can_weave = (
        (letters == "t")
        & (_KINDS[kinds] == "t")
        & (excess_gap < 2 * _CLEAR_LEAD)
        & (_sum_neighbourhood(excess_gap) < -_MAX_WEAVE_GAP / 2)
    )
    letters[1:][can_weave[1:]] = "T"
    # Where the search found only progressive frames, teeth that keep to one field order still get the frames around
    # them deinterlaced.
    for order in 0, 1:
        appearing_teeth, disappearing_teeth = teeth[..., order].T
        is_sure = (
            np.minimum(
                _sum_neighbourhood(appearing_teeth, _TEETH_NEIGHBOURHOOD_FRAMES),
                _sum_neighbourhood(disappearing_teeth, _TEETH_NEIGHBOURHOOD_FRAMES),
            )
            > 2 * _MAX_TEETH_VOTE
        )
        has_teeth = (
            is_sure
            & (_sum_neighbourhood(kinds, 3) == 0)
            & (_sum_neighbourhood(np.maximum(appearing_teeth, disappearing_teeth) > 0, 3) > 0)
        )
        letters[has_teeth] = "t"
        orders[has_teeth] = order

    # Mark the flagged frames that stay as they are. So far, all letters were those of top field first, so change them
    # where the order is 1, bottom field first.
    letters[(letters == ".") & is_flagged] = "k"
    return "".join(np.where(orders, [*"".join(letters).replace("t", "b").replace("T", "B")], letters))


def _sum_neighbourhood(values: np.ndarray, radius: int = _NEIGHBOURHOOD_FRAMES) -> np.ndarray:
    """Return the moving sum over each element and the ``radius`` elements on each side of it."""
    return np.convolve(values, np.ones(2 * radius + 1))[radius:-radius]


def _accumulate_costs(costs: np.ndarray, free_predecessors: np.ndarray) -> np.ndarray:
    """Return the cost of the cheapest path to each state of each frame, as in the Viterbi algorithm.

    Args:
        costs: The cost of each state, ``[N, field order, kind]``.
        free_predecessors: For each kind, the kind that it follows at no cost within one field order. Any other
            transition costs :data:`_SWITCH_COST`.
    """
    totals = costs.copy()
    for previous_totals, current_totals in pairwise(totals):
        current_totals[:] += np.minimum(previous_totals[:, free_predecessors], previous_totals.min() + _SWITCH_COST)
    return totals
