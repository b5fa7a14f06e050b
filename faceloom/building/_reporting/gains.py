"""Estimates what other settings would gain: selects again in a few clips that lost time, and scales up by the ledger."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, zip_longest
from pathlib import Path
from typing import NamedTuple, TypedDict

import numpy as np
import pyarrow as pa

from faceloom.audit._reselect.block import (
    ReselectionBlock,
    ReselectionQuery,
    Stretch,
    count_covered_seconds,
    reselect_block,
)
from faceloom.audit._reselect.drawing import pick_random_blocks
from faceloom.audit._reselect.outlook import ReselectionTotals
from faceloom.curation._stretches import LEFTOVER_REASON
from faceloom.curation.ledger import committed
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.shards._format.photos import PHOTO_DURATION_S
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord

_LEDGER_S = 1200.0
"""The footage whose ledger is read."""
_UNTRACKED = frozenset(rule.name for rule in RULES if rule.scope == "census")
_OF_WINDOWS = frozenset(rule.name for rule in RULES if rule.scope == "window")
_FAILING = 4
"""Where windows fail, one is tried every few frames. A second of that counts as so many."""
_UNLIKELY = 0.1
"""The weight of lost time that the ledger does not show to be within reach. It has one value for a whole stretch."""
_LEAST_TRIED = 0.1
"""A smaller share of the losses says less than the ledger."""
_TOO_SHORT = frozenset({"too_short", "shot_too_short"})


class GainEstimate(NamedTuple):
    """Seconds that pass, that lack an analysis, and that the ledger shows within reach if too little was tried."""

    sure_s: float
    open_s: float
    untried_s: float


class Gains(TypedDict):
    """As JSON: the fields of a :class:`GainEstimate` for each question, and whether an analysis was ``damaged``."""

    gains: list[Sequence[float]]
    damaged: bool


@dataclass(frozen=True)
class _RecoverableLoss:
    """The clip in ``row`` of ``part`` has ``lost_s`` that a ``question`` may win, and takes ``work_s`` to try."""

    question: int
    part: int
    row: int
    lost_s: float
    likely_s: float
    """The part of that which is within reach."""
    unseen_s: float
    """The part of ``likely_s`` that was too short to be analysed, and so gives no sure gain."""
    work_s: float

    @property
    def weight(self) -> float:
        return self.likely_s + _UNLIKELY * (self.lost_s - self.likely_s)


def estimate_gains(dataset: Path, questions: Sequence[ReselectionQuery], footage_s: float, work_s: float) -> Gains:
    """The gains in all ``footage_s`` of ``dataset``. All questions together select in ``work_s`` of followed people.

    Each person counts. Raises :class:`UserError` if the ledger cannot be read.
    """
    parts = sorted(committed(dataset, DatasetRecord.load(dataset).manifest.blocks))
    clips = pick_random_blocks(dataset, parts, _LEDGER_S)
    scale = 1.0 if len(clips) == len(parts) else footage_s / sum(map(_count_footage_s, clips.values()))
    losses = [_list_losses(clips, number, each) for number, each in enumerate(questions)]
    rows: defaultdict[tuple[int, int], list[int]] = defaultdict(list)
    tried: list[list[_RecoverableLoss]] = [[] for _ in questions]
    for loss in filter(None, chain.from_iterable(zip_longest(*losses))):
        if loss.work_s <= work_s:
            work_s -= loss.work_s
            tried[loss.question].append(loss)
            rows[loss.part, loss.question].append(loss.row)
    outlooks = [ReselectionTotals() for _ in questions]
    analysed = set(list_analysed_parts(dataset))
    taken_down = kept_out(dataset)
    for (part, number), own in rows.items():
        block = ReselectionBlock(part, clips[part].take(own), part in analysed)
        outlooks[number].add(
            reselect_block(dataset, block, [replace(questions[number], each_person=True)], taken_down)[0][0]
        )
    return {
        "gains": [[scale * seconds for seconds in gain] for gain in map(_extrapolate_gain, outlooks, tried, losses)],
        "damaged": any(outlook.damage for outlook in outlooks),
    }


def _extrapolate_gain(
    outlook: ReselectionTotals, tried: Sequence[_RecoverableLoss], losses: Sequence[_RecoverableLoss]
) -> GainEstimate:
    """The gain in all ``losses``, from the ``outlook`` of the ``tried`` ones."""
    weight, tried_weight = (sum(each.weight for each in some) for some in (losses, tried))
    if tried_weight <= _LEAST_TRIED * weight:
        return GainEstimate(0.0, 0.0, sum(each.likely_s for each in losses))
    unseen_s, tried_unseen_s = (sum(each.unseen_s for each in some) for some in (losses, tried))
    seen = weight - unseen_s
    tried_seen = tried_weight - tried_unseen_s
    lost_s = sum(each.lost_s for each in losses)
    sure_s = min(lost_s, outlook.gain_s * (seen / tried_seen if tried_seen > max(0, _LEAST_TRIED * seen) else 1))
    open_s = max(outlook.open_s * weight / tried_weight, unseen_s - tried_unseen_s)
    return GainEstimate(sure_s, min(lost_s - sure_s, open_s), 0.0)


def _list_losses(clips: Mapping[int, pa.Table], number: int, question: ReselectionQuery) -> list[_RecoverableLoss]:
    """The clips that lost time to the question's rules, or to any. Their order is a seeded draw by weight."""
    losses = []
    rules = question.rules
    is_in_reach = _judge_reach(question)
    for part, rows in clips.items():
        for at, row in enumerate(rows.to_pylist()):
            stretches = [each for each in row.get("stretches") or () if each["t1_s"] != PHOTO_DURATION_S]
            kept = [each for each in stretches if each["outcome"] == "kept"]
            lost = [each for each in stretches if rules is None or each["rule"] in rules]
            if lost_s := round(_count_s([*kept, *lost]) - _count_s(kept), 3):
                # Even where nobody was followed, the census is read.
                work_s = max(sum(map(_count_work_s, stretches)), _count_s(stretches, each_person=False) / 4)
                likely = [*filter(is_in_reach, lost)]
                unseen = [each for each in likely if each["rule"] in _TOO_SHORT]
                likely_s, unseen_s = (_count_s([*kept, *some]) - _count_s(kept) for some in (likely, unseen))
                losses.append(_RecoverableLoss(number, part, at, lost_s, likely_s, unseen_s, work_s))
    lots = np.random.default_rng(0).exponential(size=len(losses)) / [each.weight for each in losses]
    return [losses[at] for at in np.argsort(lots, kind="stable")]


def _judge_reach(question: ReselectionQuery) -> Callable[[Stretch], bool]:
    """Tells whether a stretch's value passes the new limit of its rule, or whether other lengths may use its time."""
    config = question.config
    take = {"duration_s": 0.0}  # a short take has the lowest limits
    limits = {rule.name: (rule.at_most, evaluate(rule.threshold, take, config)) for rule in rules_under(config)}

    def is_in_reach(stretch: Stretch) -> bool:
        rule = stretch["rule"]
        value = stretch["value"]
        if question.rules is None:
            fits = (value or 0.0) * config.video.fps >= config.window.min_frames - 1
            return bool(rule == LEFTOVER_REASON or (rule in _TOO_SHORT and fits))
        at_most, limit = limits[rule]
        return value is not None and bool(value <= limit if at_most else value >= limit)

    return is_in_reach


def _count_footage_s(rows: pa.Table) -> float:
    """Where damage or a change of size divides a clip, ``duration_s`` has only one part."""
    lengths = (
        (row["duration_s"] or 0, _count_s(row.get("stretches") or (), each_person=False)) for row in rows.to_pylist()
    )
    return float(sum(map(max, lengths)))


def _count_work_s(stretch: Stretch) -> float:
    if stretch["lane"] is None or stretch["rule"] in _UNTRACKED:
        return 0.0
    return float(stretch["t1_s"] - stretch["t0_s"]) * (_FAILING if stretch["rule"] in _OF_WINDOWS else 1)


def _count_s(stretches: Sequence[Stretch], *, each_person: bool = True) -> float:
    return count_covered_seconds(
        [(each["t0_s"], each["t1_s"], each["lane"]) for each in stretches], each_person=each_person
    )
