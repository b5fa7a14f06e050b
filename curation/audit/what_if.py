"""Computes what other thresholds would have decided, from the ledger alone."""

from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.config import CurationConfig, reconfigured, recorded_config
from faceloom.curation.ledger import read_ledger
from faceloom.curation.measure.leap_marks import shots_differ
from faceloom.curation.rules.effects import EFFECTS, Change, changes
from faceloom.curation.rules.expressions import Less, Number, evaluate, settings_in, statistics_in, where
from faceloom.curation.rules.redecide import (
    KEPT,
    NO_RULE,
    OUTCOMES,
    REJECTED,
    UNKNOWN,
    Decisions,
    StatisticColumns,
    recorded,
    redecide,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.curation.rules.table import Rule, rules_under
from faceloom.shards.dataset import DatasetRecord

Columns = Mapping[str, npt.NDArray[np.float64]]
Flags = npt.NDArray[np.bool_]
Label = tuple[str, str]
"""An outcome and, if it is ``rejected``, the rule."""

_RULE_CODES = 256  # a rule is an int8
_CODES = len(OUTCOMES) * _RULE_CODES
_CONVERTED_ROWS = 1_000_000
"""Up to so many rows, all statistics are converted at once. This takes more memory, and half the time."""


@dataclass(frozen=True)
class Affected:
    """A changed setting, and the rows ``[N]`` whose recorded statistics it makes stale."""

    change: Change
    rows: Flags


@dataclass(frozen=True)
class WhatIf:
    """A ledger's N rows as they were decided and as they would be. Counts are over the clips of the manifest.

    - ``clip[N]``: the row is a clip of the manifest, not a further window.
    - ``measured[N]``: every statistic that the rules need is known.
    - ``other_window[N]``: the row is now rejected for its recorded window, but the clip has further windows, which the ledger
      does not record and which may pass.
    - ``recompute[N]``: the row's clip must be curated again, because one of its rows is ``unknown``, or because none is kept
      and one is in ``other_window``.
    """

    affected: tuple[Affected, ...]
    before: Decisions
    now: Decisions
    clip: Flags
    measured: Flags
    other_window: Flags
    recompute: Flags
    config: CurationConfig | None = None
    """The new configuration, whose rules the decisions count."""

    @cached_property
    def would_be_kept(self) -> Flags:
        """Rows that pass every rule and lack only their sample."""
        return np.asarray((self.now.outcome == UNKNOWN) & self.measured)

    @cached_property
    def not_measured(self) -> Flags:
        """Rows that break no rule so far, but lack a statistic."""
        return np.asarray((self.now.outcome == UNKNOWN) & ~self.measured)

    def count(self, rows: Flags) -> int:
        """The number of clips of the manifest among ``rows``."""
        return int(np.count_nonzero(rows & self.clip))

    def funnel(self, decisions: Decisions) -> dict[Label, int]:
        """The number of clips by outcome and rule: kept, every rule in order, then the other outcomes that occur."""
        found = np.bincount(self._codes(decisions)[self.clip])
        counts = {self._label(code): int(found[code]) for code in np.flatnonzero(found)}
        rules = [("rejected", rule.name) for rule in rules_under(self.config)]
        rest = [key for key in (("rejected", ""), ("failed", ""), ("unknown", "")) if key in counts]
        return {key: counts.get(key, 0) for key in [("kept", ""), *rules, *rest]}

    def moves(self) -> dict[tuple[Label, Label], int]:
        """The number of clips whose decision changes, by old and new label; the largest group first."""
        was, now = self._codes(self.before), self._codes(self.now)
        pairs, counts = np.unique((was * _CODES + now)[self.clip & (was != now)], return_counts=True)
        largest = np.argsort(-counts, kind="stable")
        return {(self._label(pairs[i] // _CODES), self._label(pairs[i] % _CODES)): int(counts[i]) for i in largest}

    @staticmethod
    def _codes(decisions: Decisions) -> npt.NDArray[np.int64]:
        """Outcome and rule as a single number below ``_CODES``."""
        return decisions.outcome.astype(np.int64) * _RULE_CODES + decisions.rule - NO_RULE

    def _label(self, code: np.integer[Any]) -> Label:
        outcome, rule = divmod(int(code), _RULE_CODES)
        return OUTCOMES[outcome], rules_under(self.config)[rule + NO_RULE].name if rule else ""


def what_if(ledger: pa.Table, was: CurationConfig, config: CurationConfig) -> WhatIf:
    """Decide a ledger again under ``config``, after it was decided under ``was``.

    Statistics that a changed setting makes stale (:mod:`faceloom.curation.rules.effects`) count as not measured. A kept clip
    with stale statistics counts as one without a sample, and so does every one if a rule that was off asks for what was not
    measured. ``ledger`` needs the columns of :func:`ledger_columns`, as far as it
    was written with them.
    """
    before = recorded(ledger, was)
    statistics = (statistic_columns if len(ledger) <= _CONVERTED_ROWS else StatisticColumns)(ledger, was)
    moved = changes(was, config)
    affected = tuple(Affected(change, _rows_affected(change, ledger, statistics, was, config)) for change in moved)
    stale: dict[str, npt.NDArray[np.float64]] = {}
    fresh, base = ChainMap(stale, statistics), before.outcome.copy()  # type: ignore[arg-type]  # only the first is written to
    for each in affected:
        for name in each.change.effect.stale & statistics.keys():
            stale[name] = np.where(each.rows, np.nan, fresh[name])
        base[each.rows & (base == KEPT)] = UNKNOWN
    unasked = _unasked(fresh, was, config, len(ledger))
    base[unasked & (base == KEPT)] = UNKNOWN
    now = redecide(fresh, base, config)
    other_window = _other_window(before, now, fresh, was, config)
    return WhatIf(
        affected,
        before,
        now,
        clip=rows_of_manifest(ledger),
        measured=_measured(fresh, needed_statistics(statistics, before.outcome == KEPT, was), len(ledger)) & ~unasked,
        other_window=other_window,
        recompute=_recompute(now, other_window, _clip_numbers(ledger)),
        config=config,
    )


def what_if_of(dataset: Path, source: str | None = None, overrides: Sequence[str] = ()) -> WhatIf:
    """:func:`what_if` for a dataset folder, under the configuration ``source`` or else its own, with the ``overrides``.

    An unfinished dataset is judged by the clips decided so far. Raises :class:`UserError` if the dataset or the configuration
    does not exist.
    """
    return what_if_with_clips(dataset, source, overrides)[0]


def what_if_with_clips(
    dataset: Path, source: str | None = None, overrides: Sequence[str] = ()
) -> tuple[WhatIf, pa.Table]:
    """:func:`what_if_of`, and the ledger that it was computed from, which also has each clip's source and span."""
    was = recorded_config(DatasetRecord.load(dataset).config)
    now = reconfigured(was, source, overrides)
    ledger = read_ledger(dataset, [*ledger_columns(was), "source_key", "t0_s", "t1_s"])
    return what_if(ledger, was, now), ledger


def ledger_columns(config: CurationConfig | None = None) -> list[str]:
    """The ledger columns that :func:`what_if` reads."""
    asked = [effect.only for effect in EFFECTS if effect.only is not None]
    read = statistics_of_rules(config).union(*(statistics_in(less.low) | statistics_in(less.high) for less in asked))
    return ["clip_id", "of_clip", "outcome", "rule", "value", "threshold", "leap_marks", *sorted(read)]


def _rows_affected(
    change: Change, ledger: pa.Table, statistics: Columns, was: CurationConfig, config: CurationConfig
) -> Flags:
    effect, rows = change.effect, len(ledger)
    if change.setting.startswith("continuity.") and "leap_marks" in ledger.column_names:
        # A clip that was never followed has nothing that could be stale.
        followed = ~np.isnan(statistics["found_share"])
        return followed & shots_differ(ledger["leap_marks"], was.continuity, config.continuity)
    if effect.only is None:
        return np.full(rows, bool(effect.stale))
    return _holds(effect.only, statistics, was, rows) | _holds(effect.only, statistics, config, rows)


def _unasked(statistics: Columns, was: CurationConfig, config: CurationConfig, rows: int) -> Flags:
    """Marks the rows if a rule that was off under ``was`` asks for what nobody measured in any of them; bool ``[N]``."""
    for rule in rules_under(config):
        before, now = (np.isnan(evaluate(rule.threshold, statistics, each)).all() for each in (was, config))
        if before and not now and np.isnan(evaluate(rule.value, statistics, config)).all():
            return np.ones(rows, bool)
    return np.zeros(rows, bool)


def _holds(less: Less, statistics: Columns, config: CurationConfig, rows: int) -> Flags:
    return np.broadcast_to(np.equal(evaluate(where(less, 1, 0), statistics, config), 1), rows)


def rows_of_manifest(ledger: pa.Table) -> Flags:
    """Marks rows that are clips of the manifest rather than further windows; bool ``[N]``."""
    if "of_clip" not in ledger.column_names:
        return np.ones(len(ledger), bool)
    return np.asarray(pc.is_null(ledger["of_clip"]).to_numpy(), bool)


def _clip_numbers(ledger: pa.Table) -> npt.NDArray[np.int64]:
    """A number for each row, the same for all windows of a clip."""
    if rows_of_manifest(ledger).all():
        return np.arange(len(ledger))
    names = pc.coalesce(ledger["of_clip"], ledger["clip_id"]).combine_chunks().dictionary_encode()
    return np.asarray(names.indices.to_numpy(), np.int64)


def _recompute(now: Decisions, other_window: Flags, clips: npt.NDArray[np.int64]) -> Flags:
    def in_any_row(rows: Flags) -> Flags:
        return np.asarray(np.bincount(clips, weights=rows)[clips] > 0, bool)

    return in_any_row(now.outcome == UNKNOWN) | (in_any_row(other_window) & ~in_any_row(now.outcome == KEPT))


def needed_statistics(statistics: Columns, kept: Flags, config: CurationConfig | None = None) -> list[str]:
    """The statistics that a fully measured clip has: those that rules read and that every ``kept[N]`` row has."""
    recorded_with = (name for name in statistics_of_rules(config) if name in statistics)
    return [name for name in recorded_with if not np.isnan(statistics[name][kept]).any()]


def _measured(fresh: Columns, needed: Sequence[str], rows: int) -> Flags:
    result = np.ones(rows, bool)
    for name in needed:
        result &= ~np.isnan(fresh[name])
    return result


def _other_window(
    before: Decisions, now: Decisions, statistics: Columns, was: CurationConfig, config: CurationConfig
) -> Flags:
    """Marks rows that are rejected for their recorded window, although another window of the clip may pass.

    If a clip was already rejected for its window before, all its windows failed. That still holds unless a rule about windows
    has become more lenient.
    """
    about_windows = np.array(
        [rule.scope == "window" for rule in rules_under(config)] + [False]
    )  # the last entry is for NO_RULE
    none_passed = (before.outcome == REJECTED) & about_windows[before.rule]
    known = np.zeros_like(none_passed) if _asks_for_less(statistics, was, config) else none_passed
    several = np.greater(statistics.get("windows", np.nan), 1)
    return np.asarray((now.outcome == REJECTED) & about_windows[now.rule] & several & ~known)


def _asks_for_less(statistics: Columns, was: CurationConfig, config: CurationConfig) -> bool:
    """Whether any rule about windows is more lenient towards any row under ``config``."""
    return any(rule.scope == "window" for rule in _looser_rules(statistics, was, config))


def _looser_rules(statistics: Columns, was: CurationConfig, config: CurationConfig) -> Iterator[Rule]:
    """The rules that are more lenient towards any row under ``config``."""
    changed = {change.setting for change in changes(was, config)}
    for rule in rules_under(config):
        read = settings_in(rule.value) | settings_in(rule.threshold)
        if changed & read and np.greater(_room(rule, statistics, config), _room(rule, statistics, was)).any():
            yield rule


def _room(rule: Rule, statistics: Columns, config: CurationConfig) -> Number:
    value, threshold = evaluate(rule.value, statistics, config), evaluate(rule.threshold, statistics, config)
    return threshold - value if rule.at_most else value - threshold
