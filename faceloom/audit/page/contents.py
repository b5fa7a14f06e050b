"""The data of a page, as JSON: counts by stratum, histograms, controls, packed rows, failures and licences."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.explain import source_text
from faceloom.audit.page.controls import control, settings_read
from faceloom.audit.page.histograms import Histogram, _HistogramBuilder, round_step
from faceloom.audit.page.limits import Limit, describe, limits
from faceloom.audit.page.packing import pack_columns, pack_json
from faceloom.audit.page.strata import Stratum
from faceloom.audit.what_if import Columns, ledger_columns, needed_statistics
from faceloom.curation._time.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.effects import effect_of
from faceloom.curation.rules.expressions import (
    Expression,
    Measured,
    Setting,
    as_json,
    evaluate,
    settings_in,
    statistics_in,
    where,
)
from faceloom.curation.rules.redecide import redecide
from faceloom.curation.rules.statistics import statistics_under
from faceloom.curation.rules.table import rules_as_json, rules_under

_CAUSES_SHOWN = 50
_MESSAGES_SHOWN = 3
_RANGE_STEPS = 200
_TITLES = {
    "window.min_frames": "shortest sample",
    "window.min_take_frames": "shortest sample of a short take",
    "video.fps": "frame rate of the samples",
    "crop.max_upscale": label_outcome("rejected", "upscale"),
    "sound.min_speech_share": label_outcome("rejected", "no_speech"),
    "motion.mode": "kinds of motion that are needed",
    "motion.min_expression_activity": "expression changes too little",
    "motion.min_head_range_deg": "head moves too little",
    "motion.min_jaw_open_range": "jaw moves too little",
    "motion.min_lip_gap_range_cm": "lips move too little",
    "motion.min_mouth_aspect_range": "mouth changes too little",
}
"""Of the controls that the words of their first rule would not tell apart."""


@dataclass(frozen=True)
class _Chart:
    value: Expression
    limits: tuple[Limit, ...]
    histogram: Histogram | None


def rule_texts(config: CurationConfig | None = None) -> list[dict[str, Any]]:
    """The rules as JSON, each with its plain words, its condition as a readable formula, and the statistics that it reads."""
    return [
        made
        | {
            "label": label_outcome("rejected", rule.name, config),
            "asks": f"{describe(rule.value)} {'≤' if rule.at_most else '≥'} {describe(rule.threshold)}",
            "reads": sorted(statistics_in(rule.value) | statistics_in(rule.threshold)),
        }
        for made, rule in zip(rules_as_json(config), rules_under(config), strict=True)
    ]


class _ChartBuilder:
    """:func:`charts_and_controls` of rows that come in batches. All go to :meth:`survey`, and then all to :meth:`count`."""

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self._bounds = limits(rules_under(config))
        self._countings: dict[Expression, _HistogramBuilder] = {}

    def survey(self, columns: Columns, rows: int) -> None:
        config = self._config
        for value in [limit.value for limit in self._bounds] + [Measured(name) for name in columns]:
            if value not in self._countings:
                lines = [float(evaluate(limit.threshold, {}, config)) for limit in self._limits(value)]
                # A share is not a count, even if it happens to be 0 or 1 in every clip.
                countable = all(statistics_under(config)[name].unit != "share" for name in statistics_in(value))
                self._countings[value] = _HistogramBuilder(lines, countable)
        for value, counting in self._countings.items():
            counting.survey(np.broadcast_to(evaluate(value, columns, config), rows))

    def count(self, columns: Columns, kept: npt.NDArray[np.bool_]) -> None:
        for value, counting in self._countings.items():
            counting.count(np.broadcast_to(evaluate(value, columns, self._config), kept.shape), kept)

    def as_json(self) -> dict[str, Any]:
        charts = [_Chart(value, self._limits(value), each.histogram) for value, each in self._countings.items()]
        config = self._config
        return {"charts": [_chart_json(chart, config) for chart in charts], "controls": _controls(charts, config)}

    def _limits(self, value: Expression) -> tuple[Limit, ...]:
        return tuple(limit for limit in self._bounds if limit.value == value)


def _controls(charts: Sequence[_Chart], config: CurationConfig) -> list[dict[str, Any]]:
    rules = rules_under(config)
    controls = []
    for path in settings_read(rules):
        shown = [
            i for i, chart in enumerate(charts) if any(path in settings_in(limit.threshold) for limit in chart.limits)
        ]
        shown.sort(key=lambda i: all(limit.threshold != Setting(path) for limit in charts[i].limits))
        of_rules = [i for i, rule in enumerate(rules) if path in settings_in(rule.value) | settings_in(rule.threshold)]
        made = control(path, config) | _effect(path, config) | {"charts": shown, "rules": of_rules}
        if path == "window.min_frames":
            made["most"] = config.window.frames
        made["title"] = _TITLES.get(path) or label_outcome("rejected", rules[of_rules[0]].name, config)
        if made["kind"] in {"number", "whole"}:
            made |= _range(made, charts[shown[0]] if shown else None, config)
        controls.append(made)
    # Thresholds come first, because the ledger can answer them for every clip.
    controls.sort(key=lambda made: made["effect"] != "threshold")
    return controls


def _effect(path: str, config: CurationConfig) -> dict[str, Any]:
    """How a change of the setting affects recorded statistics; see :mod:`faceloom.curation.rules.effects`."""
    effect = effect_of(path, config)
    only = None if effect.only is None else as_json(where(effect.only, 1, 0))
    return {"effect": effect.kind, "why": effect.why, "stale": sorted(effect.stale), "only": only}


def _chart_json(chart: _Chart, config: CurationConfig) -> dict[str, Any]:
    read = [statistics_under(config)[name] for name in sorted(statistics_in(chart.value))]
    return {
        "title": describe(chart.value),
        "unit": read[0].unit if read else "",
        "meaning": "; ".join(one.meaning for one in read),
        "scope": read[-1].scope if read else "",
        "histogram": None if chart.histogram is None else asdict(chart.histogram),
        "limits": [
            {"rule": limit.rule, "at_most": limit.at_most, "threshold": as_json(limit.threshold)}
            for limit in chart.limits
        ],
    }


def _range(made: Mapping[str, Any], chart: _Chart | None, config: CurationConfig) -> dict[str, float]:
    """The range of a slider: the bounds of the setting, or the width of the histogram that shows its limit."""
    path = made["path"]
    value = made["value"]
    if made["kind"] == "whole" and {"least", "most"} <= made.keys():
        return {"low": made["least"], "high": made["most"], "step": 1}
    start = 1.0 if value is None else float(value)
    low, high = (0.0, 4 * start) if start > 0 else (4 * start - 1, 1.0)
    if chart is not None and chart.histogram is not None:
        drawn = chart.histogram
        line = next(
            float(evaluate(limit.threshold, {}, config))
            for limit in chart.limits
            if path in settings_in(limit.threshold)
        )
        # Converts the histogram's axis to the setting's unit: 1 if the limit is the setting itself.
        scale = start / line if line and np.isfinite(line) else 1.0
        bins = len(drawn.kept)
        low, high = sorted((drawn.low * scale, (drawn.low + bins * drawn.step) * scale))
    low = max(low, made.get("least", low), made.get("above", low))
    high = min(high, made.get("most", high), made.get("below", high))
    step = round_step((high - low) / _RANGE_STEPS) if high > low else 1.0
    if made["kind"] == "whole":
        low = float(np.floor(low))
        high = float(np.ceil(high))
        step = max(1.0, np.rint(step))
    return {"low": low, "high": high, "step": step}


def packed_rows(
    ledger: pa.Table,
    columns: Columns,
    strata: Sequence[Stratum],
    shown: Sequence[int],
    config: CurationConfig | None = None,
) -> dict[str, Any]:
    """The rows that the page decides again: those of each stratum in turn, then the rows ``shown``.

    ``columns`` and ``texts`` are packed; ``texts`` has each row's clip id and source. ``needed`` lists the statistics that a
    fully measured row has.
    """
    read = [name for name in ledger_columns(config) if name in columns]
    rows = np.concatenate([*(stratum.rows for stratum in strata), np.asarray(shown, np.int64)]).astype(np.int64)
    spans = ledger.select(["clip_id", "source_key", "t0_s", "t1_s"]).take(pa.array(rows)).to_pydict()
    sources = [source_text(*span) for span in zip(spans["source_key"], spans["t0_s"], spans["t1_s"], strict=True)]
    return {
        "rows": len(rows),
        "statistics": read,
        "needed": needed_statistics(columns, pc.equal(ledger["outcome"], "kept").to_numpy(), config),
        "columns": pack_columns([columns[name][rows] for name in read]),
        "texts": pack_json({"clips": spans["clip_id"], "sources": sources}),
    }


def strata_json(strata: Sequence[Stratum]) -> list[dict[str, Any]]:
    """The strata as JSON. ``rows`` is the number of rows that are packed."""
    return [
        {
            "dataset": one.dataset,
            "outcome": one.outcome,
            "rule": one.rule,
            "further": one.further,
            "size": one.size,
            "rows": len(one.rows),
        }
        for one in strata
    ]


def failures(ledger: pa.Table) -> list[dict[str, Any]]:
    """Causes of failure, most frequent first, each with some clips and their error messages."""
    found = _FailureTally()
    found.add(ledger)
    return found.as_json()


class _FailureTally:
    """:func:`failures` of rows that come in batches."""

    def __init__(self) -> None:
        self._clips: Counter[tuple[str, str]] = Counter()
        self._told: defaultdict[tuple[str, str], list[dict[str, str]]] = defaultdict(list)

    def add(self, batch: pa.Table) -> None:
        failed = batch.select(["stage", "error", "message", "source_key", "clip_id"])
        failed = failed.filter(pc.equal(batch["outcome"], "failed"))
        for group in failed.group_by(["stage", "error"], use_threads=False).aggregate([([], "count_all")]).to_pylist():
            cause = stage, error = group["stage"], group["error"]
            self._clips[cause] += group["count_all"]
            if wanted := _MESSAGES_SHOWN - len(self._told[cause]):
                own = failed.filter(pc.and_(pc.equal(failed["stage"], stage), pc.equal(failed["error"], error)))
                self._told[cause] += [
                    {"source": one["source_key"], "clip": one["clip_id"], "message": one["message"]}
                    for one in own.slice(0, wanted).to_pylist()
                ]

    def as_json(self) -> list[dict[str, Any]]:
        causes = sorted(self._clips, key=lambda cause: (-self._clips[cause], *map(str, cause)))[:_CAUSES_SHOWN]
        return [
            {"stage": cause[0], "error": cause[1], "clips": self._clips[cause], "told": self._told[cause]}
            for cause in causes
        ]


def licences(ledger: pa.Table) -> list[dict[str, Any]]:
    """The number of clips by licence and outcome, the most frequent licence first."""
    found = _LicenceTally()
    found.add(ledger)
    return found.as_json()


class _LicenceTally:
    """:func:`licences` of rows that come in batches."""

    def __init__(self) -> None:
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, batch: pa.Table) -> None:
        groups = batch.select(["licence", "outcome"]).group_by(["licence", "outcome"], use_threads=False)
        for row in groups.aggregate([("licence", "count")]).to_pylist():
            self._clips[row["licence"]][row["outcome"]] += row["licence_count"]

    def as_json(self) -> list[dict[str, Any]]:
        found = sorted(self._clips.items(), key=lambda each: (-each[1].total(), each[0]))
        return [{"licence": licence, "clips": clips.total(), **dict(sorted(clips.items()))} for licence, clips in found]


def otherwise_decided(
    columns: Columns, outcome: npt.NDArray[np.int8], rule: npt.NDArray[np.int8], config: CurationConfig
) -> int:
    """How many rows this version's rules would decide differently from the ledger, under the ledger's own configuration."""
    now = redecide(columns, outcome, config)
    return int(np.sum((now.outcome != outcome) | (now.rule != rule)))
