"""What ``assets/rules.js`` shows of each rule of a build: its chart, its pictures and a setting to try."""

import math
from collections.abc import Callable, Mapping
from typing import Any

from faceloom.audit.page._budget import DecodeBudget
from faceloom.audit.page._fields import SampleFieldReader
from faceloom.audit.page._rules.advice import suggest_settings
from faceloom.audit.page._rules.axes import name_axis
from faceloom.audit.page._rules.pictures import add_rule_thumbnails
from faceloom.audit.page._rules.tally import LIPS, NearLimitStretch, RuleTimeTally, is_length_rule
from faceloom.curation._time.account import TimeBreakdown
from faceloom.curation._time.words import MIN_PLAYED_STRETCH_S, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate, settings_in
from faceloom.curation.rules.table import Rule, rules_under
from faceloom.host._commands import format_command

_ALWAYS = ("yaw", "motion")
_TOLD = ("source_key", "t0_s", "t1_s", "value", "pictures", "at", "shows", "own", "note")

RebuildCommandFactory = Callable[[int], list[str]]
"""So many commands that build the dataset again with ``--reuse``, each in another folder. Empty if it is not a build's."""


def chart_rules(
    stored: SampleFieldReader,
    config: CurationConfig,
    account: TimeBreakdown,
    tallies: Mapping[str, RuleTimeTally],
    budget: DecodeBudget | None,
    second_cuts: RebuildCommandFactory | None,
) -> dict[str, Any]:
    """The ``cards`` of the rules that cost footage, in the order of the ``account``, and a row for the ``others``."""
    rules = {rule.name: rule for rule in rules_under(config)}
    costly = [cost.rule for cost in account.costs if cost.outcome == "rejected"]
    shown = {name: tallies.get(name, RuleTimeTally()) for name in (*costly, *_ALWAYS)}
    add_rule_thumbnails(stored, config, [(rules.get(name), tally) for name, tally in shown.items()], budget)
    builds = iter(second_cuts(len(costly)) if second_cuts and costly else ())
    cards = []
    for name, tally in shown.items():
        rule = rules.get(name)
        cards.append(
            {
                "name": name,
                "label": label_outcome("rejected", name, config),
                "chart": rule and _describe_chart(rule, tally),
                "part": _describe_chart(LIPS, tallies[LIPS.name]) if name == "motion" else None,
                "lost": tally.lost.sums.sum(axis=1).round(6).tolist(),
                "nearest": [[*map(_describe_near, side.nearest)] for side in (tally.kept, tally.lost)],
                "settings": suggest_settings(rule, tally, config, stored.dataset) if rule else [],
                "length": bool(rule and is_length_rule(rule) and tally.bins and config.export.frames),
                "analysed": all(near.stretch["is_followed"] for near in tally.lost.nearest[:1]),
                "build": next(builds, None),
                "played": bool(tally.longest_s >= MIN_PLAYED_STRETCH_S),
            }
        )
    return {
        "cards": cards,
        "others": [
            _describe_idle(rule, tallies.get(name), config) for name, rule in rules.items() if name not in shown
        ],
        "command": format_command("what-if", stored.dataset),
        "review": format_command("review", stored.dataset),
    }


def _describe_chart(rule: Rule, tally: RuleTimeTally) -> dict[str, Any] | None:
    if (bins := tally.bins) is None:
        return None
    axis, unit = name_axis(rule)
    return {
        "axis": axis,
        "unit": unit,
        "limit": tally.limit,
        "at_most": rule.at_most,
        "low": bins.low,
        "step": bins.step,
        "below": bool(tally.low < bins.low),
        "above": bool(tally.high > bins.low + bins.step * len(bins.kept)),
        "kept": tally.kept.sums.round(6).tolist(),
        "lost": tally.lost.sums.round(6).tolist(),
    }


def _describe_near(near: NearLimitStretch) -> dict[str, Any]:
    return {name: near.stretch.get(name) for name in _TOLD}


def _describe_idle(rule: Rule, tally: RuleTimeTally | None, config: CurationConfig) -> dict[str, Any]:
    limit = float(evaluate(rule.threshold, {}, config))
    return {
        "name": rule.name,
        "label": label_outcome("rejected", rule.name, config),
        "unit": rule.told.unit,
        "at_most": rule.at_most,
        "off": not math.isfinite(limit),
        "limit": limit if tally and math.isfinite(limit) else None,
        "range": [tally.low, tally.high] if tally and math.isfinite(tally.low) and math.isfinite(tally.high) else None,
        "settings": sorted(settings_in(rule.threshold)),
    }
