"""The page of rules and statistics, from the rule table."""

from collections.abc import Iterable, Iterator
from math import isnan

from docs.generate.formulas import formula
from docs.generate.markdown import table, text
from faceloom.curation.config import DEFAULT_MEASURES, CurationConfig
from faceloom.curation.measure.packaged import PACKAGED_MEASURES, PackagedMeasure, import_packaged_measure
from faceloom.curation.rules.descriptions import describe_statistic
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import RULES, Rule

_OF_RULES = """\
A rule is a filter that compares a statistic with a threshold.
Filters are checked in this order, and the first one that fails is recorded in the ledger (the table of results).
A filter is skipped if its threshold is off, or if its statistic was not measured, such as `hand` by default.
The last two columns show the default thresholds; [`--for` changes some](settings.md#what---for-sets).
The scope is the step that computes the statistic: reading the file (`probe`), face detection (`census`), \
face tracking (`track`), or testing one candidate span of frames (`window`).
[Filtering](../guides/filtering.md) shows how to change thresholds, and [how curation works](../design/curation.md) \
explains how the statistics are measured."""
_OF_STATISTICS = """\
Each statistic is a column of the [ledger](format.md#ledger).
p95 is the 95th percentile over the frames of a window, and the unit `share` is a fraction from 0 to 1.
Angles follow R = Ry(yaw)·Rx(pitch)·Rz(roll): positive yaw points the nose to the image's right, positive pitch looks \
down, and positive roll is counter-clockwise in the image.
The last column shows how much noise alone changes the statistic on a \
[motionless face](../../bench/README.md#benchnoise_floor)."""
_DEFAULTS = [f"`{name}`" for name in sorted(DEFAULT_MEASURES)]
_OF_MEASURES = f"""\
These exist only if their [measure](../guides/measures.md), a scoring plug-in, is added.
{", ".join(_DEFAULTS[:-1])} and {_DEFAULTS[-1]} are added by default. Their filters are checked last."""


def page() -> Iterator[str]:
    """The blocks of the page."""
    yield from ("# Rules and statistics", "## Rules", _OF_RULES)
    headings = ("rule", "scope", "reason if it fails", "passes if", "default")
    yield table(headings, (_rule(rule) for rule in RULES))
    yield from ("## Statistics", _OF_STATISTICS)
    rows = (
        (
            f"`{each.name}`",
            each.scope,
            each.unit,
            text(describe_statistic(each, None)),
            "" if each.noise is None else f"{each.noise:g}",
        )
        for each in STATISTICS.values()
    )
    yield table(("statistic", "scope", "unit", "meaning", "noise"), rows)
    yield from ("## Optional measures", _OF_MEASURES)
    yield from _of_measures((name, import_packaged_measure(name)()) for name in PACKAGED_MEASURES)


def _rule(rule: Rule) -> tuple[str, ...]:
    default = float(evaluate(rule.threshold, {}, CurationConfig()))
    condition = f"{formula(rule.value)} {'≤' if rule.at_most else '≥'} {formula(rule.threshold)}"
    reason, unit = rule.display.message, rule.display.unit
    suffix = {"": "", "%": "", "°": "°"}.get(unit, f" {unit}")
    shown = "off" if isnan(default) else f"{default:.4g}{suffix}"
    return f"`{rule.name}`", rule.scope, text(reason.replace("{}", "…")), condition, shown


def _of_measures(measures: Iterable[tuple[str, PackagedMeasure]]) -> Iterator[str]:
    rules, columns = [], []
    for name, measure in measures:
        for limit in measure.limits:
            sign = "≤" if limit.at_most else "≥"
            condition = f"`{name}_{limit.statistic}` {sign} `measures.{name}.{limit.setting}`"
            rules.append((f"`{name}_{limit.rule}`", text(measure.describe_limit(limit).replace("{}", "…")), condition))
        described = {**measure.statistics, **{key: ("text", meaning) for key, meaning in measure.text_columns.items()}}
        columns += [
            (f"`{name}_{key}`", unit, text(measure.displayed_meanings.get(key, meaning)))
            for key, (unit, meaning) in described.items()
        ]
    yield table(("rule", "reason if it fails", "passes if"), rules)
    yield table(("column", "unit", "meaning"), columns)
