"""Convert the rules and the ledger's rows to the audit page's JSON data.

This covers the texts of the rules, histograms, controls, packed rows, failures and licences.

Terms:

- The *ledger* is the table of per-clip results, and a *statistic* is one of its numeric columns.
- A *rule* is a filter that compares an expression of statistics with a threshold. A *limit* is a part of a rule that
  can be drawn as a line in a histogram.
- A *control* is an input of the page, such as a slider, that changes one setting. The page then re-applies the rules to
  the packed rows.
- A *stratum* is the set of rows of one input dataset that have the same outcome by the same rule.
"""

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
from faceloom.audit.page.histograms import Histogram, HistogramBuilder, round_step
from faceloom.audit.page.limits import Limit, describe, limits
from faceloom.audit.page.packing import pack_columns, pack_json
from faceloom.audit.page.strata import Stratum
from faceloom.audit.what_if import Columns, ledger_columns, needed_statistics
from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.descriptions import describe_statistic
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
from faceloom.shards.format.source_identity import NAME_COLUMNS, SourceNames

_MAX_FAILURE_CAUSES = 50
_MAX_MESSAGES_PER_CAUSE = 3
_RANGE_STEPS = 200
"""The approximate number of steps of a slider."""
_CONTROL_TITLES = {
    "window.min_frames": "shortest sample",
    "window.min_take_frames": "shortest sample from a short video",
    "video.fps": "frame rate of the samples",
    "crop.max_upscale": label_outcome("rejected", "upscale"),
    "sound.min_speech_share": label_outcome("rejected", "no_speech"),
    "motion.mode": "required kinds of motion",
    "motion.min_expression_activity": "expression changes too little",
    "motion.min_head_range_deg": "head moves too little",
    "motion.min_jaw_open_range": "jaw moves too little",
    "motion.min_lip_gap_range_cm": "lips move too little",
    "motion.min_mouth_aspect_range": "mouth changes too little",
}
"""Titles by setting, for the controls that the label of their first rule would not tell apart."""


@dataclass(frozen=True)
class _Chart:
    """The histogram of one expression of statistics, and the limits on it. The histogram is None if no row has a value."""

    value: Expression
    limits: tuple[Limit, ...]
    histogram: Histogram | None


def rule_texts(config: CurationConfig | None = None) -> list[dict[str, Any]]:
    """Return the rules as JSON data, each with its label, its condition as a readable formula, and the statistics it
    reads.
    """
    return [
        rule_json
        | {
            "label": label_outcome("rejected", rule.name, config),
            "asks": f"{describe(rule.value)} {'≤' if rule.at_most else '≥'} {describe(rule.threshold)}",
            "reads": sorted(statistics_in(rule.value) | statistics_in(rule.threshold)),
        }
        for rule_json, rule in zip(rules_as_json(config), rules_under(config), strict=True)
    ]


class ChartBuilder:
    """Builds the page's histograms and controls from ledger rows that arrive in batches.

    Pass every batch to :meth:`survey`, and then every batch to :meth:`count`.
    """

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self._all_limits = limits(rules_under(config))
        self._histogram_builders: dict[Expression, HistogramBuilder] = {}

    def survey(self, columns: Columns, num_rows: int) -> None:
        """Record the range of every statistic, and of every expression that has a limit, in the first pass."""
        config = self._config
        for value in [limit.value for limit in self._all_limits] + [Measured(name) for name in columns]:
            if value not in self._histogram_builders:
                thresholds = [float(evaluate(limit.threshold, {}, config)) for limit in self._get_limits_on(value)]
                # A fraction is not a count, even if it happens to be 0 or 1 in every clip.
                is_countable = all(statistics_under(config)[name].unit != "share" for name in statistics_in(value))
                self._histogram_builders[value] = HistogramBuilder(thresholds, is_countable)
        for value, builder in self._histogram_builders.items():
            builder.survey(np.broadcast_to(evaluate(value, columns, config), num_rows))

    def count(self, columns: Columns, kept: npt.NDArray[np.bool_]) -> None:
        """Add a batch to the histograms, in the second pass. ``kept`` is a mask of the rows that are samples."""
        for value, builder in self._histogram_builders.items():
            builder.count(np.broadcast_to(evaluate(value, columns, self._config), kept.shape), kept)

    def as_json(self) -> dict[str, Any]:
        """Return the page's ``charts`` and ``controls`` as JSON data."""
        charts = [
            _Chart(value, self._get_limits_on(value), builder.histogram)
            for value, builder in self._histogram_builders.items()
        ]
        config = self._config
        return {
            "charts": [_describe_chart(chart, config) for chart in charts],
            "controls": _describe_controls(charts, config),
        }

    def _get_limits_on(self, value: Expression) -> tuple[Limit, ...]:
        """Return the limits that the rules set on an expression."""
        return tuple(limit for limit in self._all_limits if limit.value == value)


def _describe_controls(charts: Sequence[_Chart], config: CurationConfig) -> list[dict[str, Any]]:
    """Return a control for each setting that a rule reads, with the indices of the charts and rules that it affects."""
    rules = rules_under(config)
    controls = []
    for path in settings_read(rules):
        chart_indices = [
            i for i, chart in enumerate(charts) if any(path in settings_in(limit.threshold) for limit in chart.limits)
        ]

        # Put the charts first in which the setting itself is the threshold. The first chart gives the slider its range.
        chart_indices.sort(key=lambda i: all(limit.threshold != Setting(path) for limit in charts[i].limits))
        rule_indices = [
            i for i, rule in enumerate(rules) if path in settings_in(rule.value) | settings_in(rule.threshold)
        ]
        entry = (
            control(path, config) | _describe_effect(path, config) | {"charts": chart_indices, "rules": rule_indices}
        )

        # The shortest sample cannot be longer than a whole window.
        if path == "window.min_frames":
            entry["most"] = config.window.frames
        entry["title"] = _CONTROL_TITLES.get(path) or label_outcome("rejected", rules[rule_indices[0]].name, config)
        if entry["kind"] in {"number", "whole"}:
            entry |= _compute_slider_range(entry, charts[chart_indices[0]] if chart_indices else None, config)
        controls.append(entry)
    # Thresholds come first, because the ledger can answer them for every clip.
    controls.sort(key=lambda entry: entry["effect"] != "threshold")
    return controls


def _describe_effect(path: str, config: CurationConfig) -> dict[str, Any]:
    """Describe how changing a setting affects the recorded statistics; see :mod:`faceloom.curation.rules.effects`.

    Returns:
        JSON data. ``effect`` is ``threshold`` if only the rules read the setting, and ``measurement`` if a change makes
        the statistics in ``stale`` out of date. ``why`` explains that to the user. If ``only`` is not None, it is an
        expression that is 1 for the clips to which this applies.
    """
    effect = effect_of(path, config)
    condition = None if effect.only is None else as_json(where(effect.only, 1, 0))
    return {"effect": effect.kind, "why": effect.why, "stale": sorted(effect.stale), "only": condition}


def _describe_chart(chart: _Chart, config: CurationConfig) -> dict[str, Any]:
    """Return a chart as JSON data, with the unit and the meaning of the statistics that it shows.

    Its ``scope`` is the step of curation that produces the statistic, such as tracking. With several statistics, the
    unit is that of the first by name, and the scope that of the last.
    """
    statistics = [statistics_under(config)[name] for name in sorted(statistics_in(chart.value))]
    return {
        "title": describe(chart.value),
        "unit": statistics[0].unit if statistics else "",
        "meaning": "; ".join(describe_statistic(statistic, config) for statistic in statistics),
        "scope": statistics[-1].scope if statistics else "",
        "histogram": None if chart.histogram is None else asdict(chart.histogram),
        "limits": [
            {"rule": limit.rule, "at_most": limit.at_most, "threshold": as_json(limit.threshold)}
            for limit in chart.limits
        ],
    }


def _compute_slider_range(entry: Mapping[str, Any], chart: _Chart | None, config: CurationConfig) -> dict[str, float]:
    """Return the ``low`` end, the ``high`` end and the ``step`` of a setting's slider.

    An integer with two inclusive bounds gets exactly those. Any other slider spans the chart's histogram, or without
    one a few times the current value, clipped to the setting's bounds.

    Args:
        entry: The description of the control, with the entries that :func:`control` returns. The ``kind``
            ``whole`` is an integer, ``least`` and ``most`` are inclusive bounds, and ``above`` and ``below`` are
            exclusive ones.
        chart: The chart that shows the setting's limit, if there is one.
    """
    path = entry["path"]
    value = entry["value"]
    if entry["kind"] == "whole" and {"least", "most"} <= entry.keys():
        return {"low": entry["least"], "high": entry["most"], "step": 1}

    start = 1.0 if value is None else float(value)
    low, high = (0.0, 4 * start) if start > 0 else (4 * start - 1, 1.0)
    if chart is not None and chart.histogram is not None:
        histogram = chart.histogram
        threshold = next(
            float(evaluate(limit.threshold, {}, config))
            for limit in chart.limits
            if path in settings_in(limit.threshold)
        )
        # This converts the histogram's axis to the setting's unit. It is 1 if the threshold is the setting itself.
        scale = start / threshold if threshold and np.isfinite(threshold) else 1.0
        num_bins = len(histogram.kept)
        low, high = sorted((histogram.low * scale, (histogram.low + num_bins * histogram.step) * scale))

    low = max(low, entry.get("least", low), entry.get("above", low))
    high = min(high, entry.get("most", high), entry.get("below", high))
    step = round_step((high - low) / _RANGE_STEPS) if high > low else 1.0
    if entry["kind"] == "whole":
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
    """Pack the ledger rows to which the page re-applies the rules: those of each stratum in turn, and then ``shown``.

    Args:
        columns: The statistics of the rows of ``ledger``, by name.
        shown: The indices of further rows to include, such as those of the examples.

    Returns:
        JSON data. ``columns`` has the packed values of the ``statistics``, and ``texts`` has each row's clip id and
        source, also packed. ``needed`` lists the statistics that a fully measured row has.
    """
    statistic_names = [name for name in ledger_columns(config) if name in columns]
    rows = np.concatenate([*(stratum.rows for stratum in strata), np.asarray(shown, np.int64)]).astype(np.int64)
    spans = ledger.select(["clip_id", "source_key", "t0_s", "t1_s"]).take(pa.array(rows)).to_pydict()
    sources = [source_text(*span) for span in zip(spans["source_key"], spans["t0_s"], spans["t1_s"], strict=True)]
    return {
        "rows": len(rows),
        "statistics": statistic_names,
        "needed": needed_statistics(columns, pc.equal(ledger["outcome"], "kept").to_numpy(), config),
        "columns": pack_columns([columns[name][rows] for name in statistic_names]),
        "texts": pack_json({"clips": spans["clip_id"], "sources": sources}),
    }


def strata_json(strata: Sequence[Stratum]) -> list[dict[str, Any]]:
    """Return the strata as JSON data, in which ``rows`` is the number of a stratum's rows that are packed."""
    return [
        {
            "dataset": stratum.dataset,
            "outcome": stratum.outcome,
            "rule": stratum.rule,
            "further": stratum.further,
            "size": stratum.size,
            "rows": len(stratum.rows),
        }
        for stratum in strata
    ]


class FailureTally:
    """Counts the failed clips by stage and error, in ledger rows that arrive in batches."""

    def __init__(self) -> None:
        self._clip_counts: Counter[tuple[str, str]] = Counter()
        self._example_rows: defaultdict[tuple[str, str], list[dict[str, str]]] = defaultdict(list)

    def add(self, batch: pa.Table) -> None:
        """Count the failures in a batch, and store the first few messages of each cause."""
        columns = ("stage", "error", "message", "clip_id", *NAME_COLUMNS)
        failed_rows = batch.select([name for name in columns if name in batch.column_names])
        failed_rows = failed_rows.filter(pc.equal(batch["outcome"], "failed"))
        for group in (
            failed_rows.group_by(["stage", "error"], use_threads=False).aggregate([([], "count_all")]).to_pylist()
        ):
            cause = stage, error = group["stage"], group["error"]
            self._clip_counts[cause] += group["count_all"]
            if num_missing := _MAX_MESSAGES_PER_CAUSE - len(self._example_rows[cause]):
                cause_rows = failed_rows.filter(
                    pc.and_(pc.equal(failed_rows["stage"], stage), pc.equal(failed_rows["error"], error))
                )
                self._example_rows[cause] += cause_rows.slice(0, num_missing).to_pylist()

    def as_json(self, source_names: SourceNames) -> list[dict[str, Any]]:
        """Return the most frequent causes in descending order. Each has its example messages under ``told``."""
        causes = sorted(self._clip_counts, key=lambda cause: (-self._clip_counts[cause], *map(str, cause)))[
            :_MAX_FAILURE_CAUSES
        ]
        return [
            {
                "stage": cause[0],
                "error": cause[1],
                "clips": self._clip_counts[cause],
                "told": [
                    {"source": source_names.format_row(row), "clip": row["clip_id"], "message": row["message"]}
                    for row in self._example_rows[cause]
                ],
            }
            for cause in causes
        ]


class LicenceTally:
    """Counts ledger rows that arrive in batches, by licence and outcome."""

    def __init__(self) -> None:
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, batch: pa.Table) -> None:
        """Count the rows of a batch."""
        groups = batch.select(["licence", "outcome"]).group_by(["licence", "outcome"], use_threads=False)
        for row in groups.aggregate([("licence", "count")]).to_pylist():
            self._clips[row["licence"]][row["outcome"]] += row["licence_count"]

    def as_json(self) -> list[dict[str, Any]]:
        """Return each licence with its total and its count per outcome, the most frequent licence first."""
        sorted_counts = sorted(self._clips.items(), key=lambda item: (-item[1].total(), item[0]))
        return [
            {"licence": licence, "clips": clips.total(), **dict(sorted(clips.items()))}
            for licence, clips in sorted_counts
        ]


def otherwise_decided(
    columns: Columns, outcome: npt.NDArray[np.int8], rule: npt.NDArray[np.int8], config: CurationConfig
) -> int:
    """Count the rows for which this release's rules give another outcome or rule than the ledger records.

    Args:
        columns: The statistics of the rows, by name.
        outcome: The recorded outcome code of each row.
        rule: The index of each row's recorded rule.
        config: The configuration with which the ledger was made.
    """
    new_decisions = redecide(columns, outcome, config)
    return int(np.sum((new_decisions.outcome != outcome) | (new_decisions.rule != rule)))
