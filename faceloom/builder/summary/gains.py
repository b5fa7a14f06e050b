"""Estimate how much footage other settings would gain, without building again.

The ledger is read for some random blocks. Entries that lost time to the changed rules are drawn until a budget is
spent, and are reselected. The gain is then extrapolated to the other losses, and to the whole footage.

A loss is *within reach* if the ledger suggests that it would pass under the new settings. The *census* is the sparse
face detection that precedes tracking.

A *query* holds the new settings (``config``) and the names of the ``rules`` that they loosen. Its ``rules`` are None
for another change, such as of the clip length. A stretch's ``value`` is what its rule measured, and its ``lane`` is the
number of its face track, or None if it has none.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, zip_longest
from pathlib import Path
from typing import TypedDict

import numpy as np
import pyarrow as pa

from faceloom.audit.prediction.block import ReselectionBlock, count_covered_seconds, reselect_block
from faceloom.audit.prediction.query import ReselectionQuery
from faceloom.audit.prediction.random_subset import pick_random_blocks
from faceloom.audit.prediction.records import GainEstimate, ReselectionTotals
from faceloom.curation.accounting.stretches import LEFTOVER_REASON
from faceloom.curation.ledger import find_committed_blocks
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import RULES, list_rules
from faceloom.record_types import Stretch
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.photos import PHOTO_DURATION_S
from faceloom.shards.side_tables.analysis import list_analysed_blocks
from faceloom.shards.side_tables.receipts import read_takedown_keys

_LEDGER_S = 1200.0
"""The ledger is read in whole blocks, until they hold this many seconds of footage or none are left."""
_CENSUS_RULES = frozenset(rule.name for rule in RULES if rule.scope == "census")
"""The rules that reject footage before any face is tracked."""
_WINDOW_RULES = frozenset(rule.name for rule in RULES if rule.scope == "window")
_FAILING_WINDOW_COST = 4
"""The relative cost of reselecting a second in which windows fail. It is high because a window is tried every few frames.
"""
_UNLIKELY_LOSS_WEIGHT = 0.1
"""The weight of lost time that is not within reach. It is not 0, because the ledger has only one value per stretch."""
_MIN_TRIED_FRACTION = 0.1
"""If no more than this fraction of the losses was reselected, the ledger alone gives the better estimate."""
_TOO_SHORT_RULES = frozenset({"too_short", "shot_too_short"})


class Gains(TypedDict):
    """The result of :func:`estimate_gains`, in a form that can be stored as JSON.

    Attributes:
        gains: The seconds of a :class:`GainEstimate` for each query.
        by_reason: Their parts by reason, for each query.
        damaged: Whether any of the stored analysis that was used is damaged.
    """

    gains: list[Sequence[float]]
    by_reason: list[Mapping[str, Sequence[float]]]
    damaged: bool


@dataclass(frozen=True)
class _RecoverableLoss:
    """The time that one entry has lost and that one query may recover.

    Attributes:
        question: The index of the query.
        row: The entry's row among the entries that were read from its block.
        lost_s: The seconds that were lost to the query's rules, counting each person separately.
        work_s: The cost of reselecting the entry, in seconds of tracked faces.
    """

    question: int
    block: int
    row: int
    lost_s: float
    likely_s: float
    """The part of ``lost_s`` that is within reach."""
    unseen_s: float
    """The part of ``likely_s`` that was too short to be analysed, and so cannot give a sure gain."""
    work_s: float
    likely_by_reason: Counter[str] = field(default_factory=Counter)
    """The seconds that are within reach, by the reason for which they were lost."""

    @property
    def weight(self) -> float:
        """The lost seconds, discounting those that are not within reach. They weight the draw and the extrapolation."""
        return self.likely_s + _UNLIKELY_LOSS_WEIGHT * (self.lost_s - self.likely_s)


def estimate_gains(dataset: Path, questions: Sequence[ReselectionQuery], footage_s: float, work_s: float) -> Gains:
    """Estimate the gain of each query for a whole dataset, counting each person's seconds separately.

    Args:
        questions: The changed settings to evaluate.
        footage_s: The duration of all the dataset's footage.
        work_s: The budget for all queries together, in seconds of tracked faces that are reselected.

    Raises:
        UserError: If the ledger cannot be read.
    """
    blocks = sorted(find_committed_blocks(dataset, DatasetRecord.load(dataset).manifest.blocks))
    rows_by_block = pick_random_blocks(dataset, blocks, _LEDGER_S)

    # If only some blocks were read, scale their gain up to the whole footage.
    scale = 1.0 if len(rows_by_block) == len(blocks) else footage_s / sum(map(_count_footage_s, rows_by_block.values()))
    losses_by_query = [_list_losses(rows_by_block, query_index, query) for query_index, query in enumerate(questions)]

    # The queries take turns at spending the budget.
    rows_to_reselect: defaultdict[tuple[int, int], list[int]] = defaultdict(list)
    tried_by_query: list[list[_RecoverableLoss]] = [[] for _ in questions]
    for loss in filter(None, chain.from_iterable(zip_longest(*losses_by_query))):
        if loss.work_s <= work_s:
            work_s -= loss.work_s
            tried_by_query[loss.question].append(loss)
            rows_to_reselect[loss.block, loss.question].append(loss.row)

    totals_by_query = [ReselectionTotals() for _ in questions]
    analysed_blocks = set(list_analysed_blocks(dataset))

    # Footage that was taken down would give no samples in a new build.
    taken_down = read_takedown_keys(dataset)
    for (block_number, query_index), row_indices in rows_to_reselect.items():
        block = ReselectionBlock(
            block_number, rows_by_block[block_number].take(row_indices), block_number in analysed_blocks
        )
        # `reselect_block` returns (totals, samples) for each query, and there is only one query here.
        totals_by_query[query_index].add(
            reselect_block(dataset, block, [replace(questions[query_index], each_person=True)], taken_down)[0][0]
        )
    gains = [
        [scale * seconds for seconds in gain.seconds]
        for gain in map(_extrapolate_gain, totals_by_query, tried_by_query, losses_by_query, strict=True)
    ]
    return {
        "gains": list(gains),
        "by_reason": list(map(_split_gain, gains, totals_by_query, tried_by_query, losses_by_query, strict=True)),
        "damaged": any(totals.damage for totals in totals_by_query),
    }


def _extrapolate_gain(
    totals: ReselectionTotals, tried_losses: Sequence[_RecoverableLoss], losses: Sequence[_RecoverableLoss]
) -> GainEstimate:
    """Extrapolate from the reselected losses of one query to all of its losses, by their weights.

    Args:
        totals: The result of reselecting ``tried_losses``.
    """
    weight, tried_weight = (sum(loss.weight for loss in group) for group in (losses, tried_losses))
    if tried_weight <= _MIN_TRIED_FRACTION * weight:
        return GainEstimate(0.0, 0.0, sum(loss.likely_s for loss in losses))

    # Footage that was never analysed cannot show a sure gain, so it is left out of the factor by which ``gain_s``, the
    # net gain in the reselected entries, is scaled. If too little of the analysed losses was tried, the gain is not
    # scaled at all.
    unseen_s, tried_unseen_s = (sum(loss.unseen_s for loss in group) for group in (losses, tried_losses))
    analysed_weight = weight - unseen_s
    tried_analysed_weight = tried_weight - tried_unseen_s
    lost_s = sum(loss.lost_s for loss in losses)
    sure_s = min(
        lost_s,
        totals.gain_s
        * (
            analysed_weight / tried_analysed_weight
            if tried_analysed_weight > max(0, _MIN_TRIED_FRACTION * analysed_weight)
            else 1
        ),
    )

    # ``totals.open_s`` is the reselected footage whose outcome the analysis cannot predict. Scale it up, but count at
    # least the unanalysed footage that was not tried. Both gains together cannot exceed what was lost.
    open_s = max(totals.open_s * weight / tried_weight, unseen_s - tried_unseen_s)
    return GainEstimate(sure_s, min(lost_s - sure_s, open_s), 0.0)


def _split_gain(
    gain_s: Sequence[float],
    totals: ReselectionTotals,
    tried_losses: Sequence[_RecoverableLoss],
    losses: Sequence[_RecoverableLoss],
) -> dict[str, list[float]]:
    """Divide the three figures of a gain among the reasons for which that footage was lost.

    Each is divided in proportion to its evidence: what reselecting has regained, what it has left open or was too short
    to be analysed, and what the ledger shows to be within reach.
    """
    likely = _sum_likely_seconds(losses)
    untried = likely - _sum_likely_seconds(tried_losses)
    unseen = Counter({reason: untried[reason] for reason in _TOO_SHORT_RULES})
    evidence = +totals.regained, totals.opened + unseen, likely
    return {
        reason: [seconds * part[reason] / (part.total() or 1) for seconds, part in zip(gain_s, evidence, strict=True)]
        for reason in sorted(set().union(*evidence))
    }


def _sum_likely_seconds(losses: Iterable[_RecoverableLoss]) -> Counter[str]:
    """Return the seconds of these losses that are within reach, by reason."""
    return sum((loss.likely_by_reason for loss in losses), Counter())


def _list_losses(
    rows_by_block: Mapping[int, pa.Table], query_index: int, query: ReselectionQuery
) -> list[_RecoverableLoss]:
    """Return the entries that lost time to a query's rules, or to any rule if it names none.

    The order is a reproducible random draw in which entries with a larger weight tend to come first.
    """
    losses = []
    rules = query.rules
    is_in_reach = _make_reach_test(query)
    for block, rows in rows_by_block.items():
        for row_index, row in enumerate(rows.to_pylist()):
            # A photo's stretch is recognised by its nominal duration. No setting turns it into a sample.
            stretches = [stretch for stretch in row.get("stretches") or () if stretch["t1_s"] != PHOTO_DURATION_S]
            kept_stretches = [stretch for stretch in stretches if stretch["outcome"] == "kept"]
            lost_stretches = [stretch for stretch in stretches if rules is None or stretch["rule"] in rules]

            # Count only the lost time that the kept stretches do not cover as well.
            if lost_s := round(
                _count_stretch_s([*kept_stretches, *lost_stretches]) - _count_stretch_s(kept_stretches), 3
            ):
                # Even where no face was tracked, reading the census takes some time.
                work_s = max(sum(map(_count_work_s, stretches)), _count_stretch_s(stretches, each_person=False) / 4)
                likely_stretches = [*filter(is_in_reach, lost_stretches)]
                unseen_stretches = [stretch for stretch in likely_stretches if stretch["rule"] in _TOO_SHORT_RULES]
                likely_s, unseen_s = (
                    _count_stretch_s([*kept_stretches, *group]) - _count_stretch_s(kept_stretches)
                    for group in (likely_stretches, unseen_stretches)
                )
                loss = _RecoverableLoss(query_index, block, row_index, lost_s, likely_s, unseen_s, work_s)
                for stretch in likely_stretches:
                    loss.likely_by_reason.update({stretch["rule"]: stretch["t1_s"] - stretch["t0_s"]})
                losses.append(loss)

    # Sorting by exponential noise divided by the weight is weighted sampling without replacement.
    sort_keys = np.random.default_rng(0).exponential(size=len(losses)) / [loss.weight for loss in losses]
    return [losses[row_index] for row_index in np.argsort(sort_keys, kind="stable")]


def _make_reach_test(query: ReselectionQuery) -> Callable[[Stretch], bool]:
    """Return a function that says whether a lost stretch is within reach of a query.

    If the query loosens rules, the stretch's value must pass the new threshold. If it names no rules, the stretch must
    be left over between windows, or have been too short and now be long enough.
    """
    config = query.config
    # Thresholds may depend on the duration. A very short video has the lowest ones.
    short_take_statistics = {"duration_s": 0.0}
    limits = {
        rule.name: (rule.at_most, evaluate(rule.threshold, short_take_statistics, config))
        for rule in list_rules(config)
    }

    def is_in_reach(stretch: Stretch) -> bool:
        rule = stretch["rule"]
        value = stretch["value"]

        # For the rules about being too short, the value is a duration in seconds. N frames span N - 1 intervals.
        if query.rules is None:
            is_long_enough = (value or 0.0) * config.video.fps >= config.window.min_frames - 1
            return bool(rule == LEFTOVER_REASON or (rule in _TOO_SHORT_RULES and is_long_enough))
        is_upper_limit, limit = limits[rule]
        return value is not None and bool(value <= limit if is_upper_limit else value >= limit)

    return is_in_reach


def _count_footage_s(rows: pa.Table) -> float:
    """Return the total duration of some entries.

    Where damage or a change of size divides an entry, ``duration_s`` covers only one section, so the time that its
    stretches cover is used if that is longer.
    """
    lengths = (
        (row["duration_s"] or 0, _count_stretch_s(row.get("stretches") or (), each_person=False))
        for row in rows.to_pylist()
    )
    return float(sum(map(max, lengths)))


def _count_work_s(stretch: Stretch) -> float:
    """Return the cost of reselecting a stretch, in seconds of tracked faces. It is 0 if no face was tracked."""
    if stretch["lane"] is None or stretch["rule"] in _CENSUS_RULES:
        return 0.0
    return float(stretch["t1_s"] - stretch["t0_s"]) * (_FAILING_WINDOW_COST if stretch["rule"] in _WINDOW_RULES else 1)


def _count_stretch_s(stretches: Sequence[Stretch], *, each_person: bool = True) -> float:
    """Return the time that some stretches cover. With ``each_person``, simultaneous faces each count in full."""
    return count_covered_seconds(
        [(stretch["t0_s"], stretch["t1_s"], stretch["lane"]) for stretch in stretches], each_person=each_person
    )
