"""Computes what other thresholds would have decided, from the ledger alone."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.character._leap_marks import shots_differ
from faceloom.curation.config import CurationConfig, reconfigured, recorded_config
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.rules.effects import EFFECTS, Change, changes
from faceloom.curation.rules.expressions import Less, Number, evaluate, settings_in, statistics_in, where
from faceloom.curation.rules.redecide import (
    KEPT,
    NO_RULE,
    OUTCOMES,
    REJECTED,
    UNKNOWN,
    Decisions,
    _mask_reviewer_cuts,
    recorded,
    redecide,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.curation.rules.table import Rule, rules_under
from faceloom.shards._contents import clips as _clips
from faceloom.shards._contents.batches import NameFactorizer
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath

Columns = Mapping[str, npt.NDArray[np.float64]]
Flags = npt.NDArray[np.bool_]
Label = tuple[str, str]
"""An outcome and, if it is ``rejected``, the rule."""

_RULE_CODES = 256  # a rule is an int8
_CODES = len(OUTCOMES) * _RULE_CODES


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
        found = np.bincount(self._encode_decisions(decisions)[self.clip])
        counts = {self._decode_label(code): int(found[code]) for code in np.flatnonzero(found)}
        rules = [("rejected", rule.name) for rule in rules_under(self.config)]
        rest = [key for key in (("rejected", ""), ("failed", ""), ("unknown", "")) if key in counts]
        return {key: counts.get(key, 0) for key in [("kept", ""), *rules, *rest]}

    def moves(self) -> dict[tuple[Label, Label], int]:
        """The number of clips whose decision changes, by old and new label; the largest group first."""
        was = self._encode_decisions(self.before)
        now = self._encode_decisions(self.now)
        moved = self.clip & (was != now)
        pairs, counts = np.unique(was[moved].astype(np.int32) * _CODES + now[moved], return_counts=True)
        largest = np.argsort(-counts, kind="stable")
        return {
            (self._decode_label(pairs[i] // _CODES), self._decode_label(pairs[i] % _CODES)): int(counts[i])
            for i in largest
        }

    @staticmethod
    def _encode_decisions(decisions: Decisions) -> npt.NDArray[np.int16]:
        """Outcome and rule as a single number below ``_CODES``."""
        return decisions.outcome.astype(np.int16) * _RULE_CODES + decisions.rule - NO_RULE

    def _decode_label(self, code: np.integer[Any]) -> Label:
        outcome, rule = divmod(int(code), _RULE_CODES)
        return OUTCOMES[outcome], rules_under(self.config)[rule + NO_RULE].name if rule else ""


def what_if(ledger: pa.Table, was: CurationConfig, config: CurationConfig) -> WhatIf:
    """Decide a ledger again under ``config``, after it was decided under ``was``.

    Statistics that a changed setting makes stale (:mod:`faceloom.curation.rules.effects`) count as not measured. A kept clip
    with stale statistics counts as one without a sample, and so does every one if a rule that was off asks for what was not
    measured. ``ledger`` needs the columns of :func:`ledger_columns`, as far as it
    was written with them.
    """
    batches = [ledger.slice(start, _clips.BATCH_ROWS) for start in range(0, len(ledger), _clips.BATCH_ROWS)]
    deciding = _WhatIfEvaluator(was, config, batches)
    for batch in batches:
        deciding.add(batch)
    return deciding.finish()


def what_if_of(dataset: AnyPath, source: str | None = None, overrides: Sequence[str] = ()) -> WhatIf:
    """:func:`what_if` for a dataset folder, under the configuration ``source`` or else its own, with the ``overrides``.

    An unfinished dataset is judged by the clips decided so far. Raises :class:`UserError` if the dataset or the configuration
    does not exist.
    """
    dataset = find_dataset(dataset)
    was = recorded_config(DatasetRecord.load(dataset).config)
    clip_table = ClipTable(dataset)
    deciding = _WhatIfEvaluator(was, reconfigured(was, source, overrides), _iter_ledger_batches(clip_table, was))
    for batch in _iter_ledger_batches(clip_table, was):
        deciding.add(batch)
    return deciding.finish()


def ledger_columns(config: CurationConfig | None = None) -> list[str]:
    """The ledger columns that :func:`what_if` reads."""
    asked = [effect.only for effect in EFFECTS if effect.only is not None]
    read = statistics_of_rules(config).union(*(statistics_in(less.low) | statistics_in(less.high) for less in asked))
    return ["clip_id", "of_clip", "outcome", "rule", "value", "threshold", "leap_marks", CUT_COLUMN, *sorted(read)]


def _iter_ledger_batches(clip_table: ClipTable, was: CurationConfig, *more: str) -> Iterator[pa.Table]:
    """Batches with the :func:`ledger_columns` and ``more``."""
    marks = SCHEMA.field("leap_marks")
    # A later version may have resumed the run. Then the earlier rows count as rows without marks.
    last_has_marks = cache(lambda: marks.name in clip_table.list_columns())
    for batch in clip_table.iter_batches([*ledger_columns(was), *more]):
        lacking = marks.name not in batch.column_names and last_has_marks()
        yield batch.append_column(marks, pa.nulls(len(batch), marks.type)) if lacking else batch


@dataclass(frozen=True)
class _WhatIfBatch:
    """The fields of a :class:`WhatIf` that a batch has by itself."""

    before: Decisions
    now: Decisions
    clip: Flags
    config: CurationConfig


class _WhatIfEvaluator:
    """Decides a ledger again, batch by batch. What depends on other rows is settled at the end.

    ``ahead`` gives the same rows. They are read only if a rule was switched on, and only until one has its statistics.
    Without ``values``, the result's decisions have empty values and thresholds, which saves 32 bytes per row.
    """

    def __init__(
        self, was: CurationConfig, config: CurationConfig, ahead: Iterable[pa.Table], values: bool = True
    ) -> None:
        self._was = was
        self._config = config
        self._changes = changes(was, config)
        self._values = values
        self._names = sorted(statistics_of_rules(was))
        self._recorded, self._lacking_if_kept = np.zeros((2, len(self._names)), bool)
        self._asks_for_less = False
        self._clips = NameFactorizer()
        self._columns: defaultdict[str, list[npt.NDArray[Any]]] = defaultdict(list)
        self._unasked = self._is_unasked(ahead)

    def add(self, batch: pa.Table) -> _WhatIfBatch:
        """Decide the next batch."""
        was = self._was
        config = self._config
        rows = len(batch)
        before = recorded(batch, was)
        statistics = statistic_columns(batch, was)
        clip = rows_of_manifest(batch)
        affected, fresh = self._without_stale(batch, statistics)
        kept = before.outcome == KEPT
        base = before.outcome.copy()
        base[kept & np.any([np.full(rows, self._unasked), *affected], axis=0)] = UNKNOWN
        now = redecide(_mask_reviewer_cuts(fresh, batch), base, config)

        self._recorded |= [name in statistics for name in self._names]
        self._lacking_if_kept |= (_lacking(statistics, self._names, rows) & kept).any(axis=1)
        self._asks_for_less = self._asks_for_less or _asks_for_less(fresh, was, config)
        self._clips.add(batch["clip_id"] if clip.all() else pc.coalesce(batch["of_clip"], batch["clip_id"]))
        columns: dict[str, npt.NDArray[Any]] = {
            "clip": clip,
            "lacking": np.packbits(_lacking(fresh, self._names, rows), axis=0).T,
            "one_window_fails": _for_its_window(now, config) & np.greater(fresh.get("windows", np.nan), 1),
            "all_windows_failed": _for_its_window(before, config),
            **{f"affected {change.setting}": each for change, each in zip(self._changes, affected, strict=True)},
        }
        for when, decisions in (("before", before), ("now", now)):
            for name, column in vars(decisions).items():
                columns[f"{when} {name}"] = column if self._values or name in ("outcome", "rule") else np.zeros(0)
        for name, column in columns.items():
            self._columns[name].append(column)
        return _WhatIfBatch(before, now, clip, config)

    def finish(self) -> WhatIf:
        """The result for all batches."""
        if not self._columns:
            self.add(SCHEMA.empty_table())

        def whole(name: str) -> npt.NDArray[Any]:
            return np.concatenate(self._columns.pop(name))

        needed = np.packbits(self._recorded & ~self._lacking_if_kept)
        measured = ~np.concatenate([(each & needed).any(axis=1) for each in self._columns.pop("lacking")])
        before, now = (
            Decisions(*(whole(f"{when} {name}") for name in ("outcome", "rule", "value", "threshold")))
            for when in ("before", "now")
        )
        # If all windows of a clip failed, that still holds, unless a rule about windows has become more lenient.
        other_window = whole("one_window_fails") & (~whole("all_windows_failed") | self._asks_for_less)
        clip = whole("clip")
        clips = np.arange(len(clip), dtype=np.int32) if clip.all() else self._clips.finish()
        return WhatIf(
            tuple(Affected(change, whole(f"affected {change.setting}")) for change in self._changes),
            before,
            now,
            clip=clip,
            measured=measured & (not self._unasked),
            other_window=other_window,
            recompute=_recompute(now, other_window, clips),
            config=self._config,
        )

    def _without_stale(self, batch: pa.Table, statistics: Columns) -> tuple[list[Flags], Columns]:
        """The rows that each change affects, and the ``statistics`` with NaN where they are stale."""
        affected = [_rows_affected(change, batch, statistics, self._was, self._config) for change in self._changes]
        fresh = dict(statistics)
        for change, rows in zip(self._changes, affected, strict=True):
            for name in change.effect.stale & statistics.keys():
                fresh[name] = np.where(rows, np.nan, fresh[name])
        return affected, fresh

    def _is_unasked(self, batches: Iterable[pa.Table]) -> bool:
        """Whether a rule that was off asks for what nobody measured in any row."""

        def is_off(rule: Rule, config: CurationConfig) -> bool:
            return bool(np.isnan(evaluate(rule.threshold, {}, config)))

        config = self._config
        rules = [rule for rule in rules_under(config) if is_off(rule, self._was) and not is_off(rule, config)]
        for batch in batches if rules else ():
            _, fresh = self._without_stale(batch, statistic_columns(batch, self._was))
            rules = [rule for rule in rules if np.isnan(evaluate(rule.value, fresh, config)).all()]
            if not rules:
                break
        return bool(rules)


def _rows_affected(
    change: Change, ledger: pa.Table, statistics: Columns, was: CurationConfig, config: CurationConfig
) -> Flags:
    effect = change.effect
    rows = len(ledger)
    if change.setting.startswith("continuity.") and "leap_marks" in ledger.column_names:
        # A clip that was never followed has nothing that could be stale.
        followed = ~np.isnan(statistics["found_share"])
        return followed & shots_differ(ledger["leap_marks"], was.continuity, config.continuity)
    if effect.only is None:
        return np.full(rows, bool(effect.stale))
    return _holds(effect.only, statistics, was, rows) | _holds(effect.only, statistics, config, rows)


def _holds(less: Less, statistics: Columns, config: CurationConfig, rows: int) -> Flags:
    return np.broadcast_to(np.equal(evaluate(where(less, 1, 0), statistics, config), 1), rows)


def rows_of_manifest(ledger: pa.Table) -> Flags:
    """Marks rows that are clips of the manifest rather than further windows; bool ``[N]``."""
    if "of_clip" not in ledger.column_names:
        return np.ones(len(ledger), bool)
    return np.asarray(pc.is_null(ledger["of_clip"]).to_numpy(), bool)


def _recompute(now: Decisions, other_window: Flags, clips: npt.NDArray[np.int32]) -> Flags:
    """``clips[N]`` is a number below N, the same for all windows of a clip."""

    def in_any_row(rows: Flags) -> Flags:
        marked = np.zeros(len(clips), bool)
        marked[clips[rows]] = True
        return marked[clips]

    return in_any_row(now.outcome == UNKNOWN) | (in_any_row(other_window) & ~in_any_row(now.outcome == KEPT))


def needed_statistics(statistics: Columns, kept: Flags, config: CurationConfig | None = None) -> list[str]:
    """The statistics that a fully measured clip has: those that rules read and that every ``kept[N]`` row has."""
    recorded_with = (name for name in statistics_of_rules(config) if name in statistics)
    return [name for name in recorded_with if not np.isnan(statistics[name][kept]).any()]


def _lacking(statistics: Columns, names: Sequence[str], rows: int) -> Flags:
    """Which rows lack each of the S ``names``; bool ``[S, N]``."""
    return np.array([np.isnan(statistics[name]) if name in statistics else np.ones(rows, bool) for name in names])


def _for_its_window(decisions: Decisions, config: CurationConfig) -> Flags:
    """Marks the rows that a rule about windows rejects."""
    about_windows = np.array([*(rule.scope == "window" for rule in rules_under(config)), False])  # the last: NO_RULE
    return np.asarray((decisions.outcome == REJECTED) & about_windows[decisions.rule])


def _asks_for_less(statistics: Columns, was: CurationConfig, config: CurationConfig) -> bool:
    """Whether any rule about windows is more lenient towards any row under ``config``."""
    return any(rule.scope == "window" for rule in _find_looser_rules(statistics, was, config))


def _find_looser_rules(statistics: Columns, was: CurationConfig, config: CurationConfig) -> Iterator[Rule]:
    """The rules that are more lenient towards any row under ``config``."""
    changed = {change.setting for change in changes(was, config)}
    for rule in rules_under(config):
        read = settings_in(rule.value) | settings_in(rule.threshold)
        if changed & read and np.greater(_room(rule, statistics, config), _room(rule, statistics, was)).any():
            yield rule


def _room(rule: Rule, statistics: Columns, config: CurationConfig) -> Number:
    value = evaluate(rule.value, statistics, config)
    threshold = evaluate(rule.threshold, statistics, config)
    return threshold - value if rule.at_most else value - threshold
