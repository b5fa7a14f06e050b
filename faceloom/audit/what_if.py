"""Compute what other settings would have decided, from the ledger alone.

The rules are evaluated again on the stored statistics, which has three limitations:

- A setting that changes how a statistic is measured makes the stored value *stale*. It then counts as not measured.
- A row that fails no rule, but has no valid sample, gets the outcome ``unknown``. Only a new run can settle it.
- A row that is now rejected says nothing about the video's unrecorded windows, which may pass.

Each changed setting has an ``effect``. Its ``stale`` names the statistics that the change makes stale, and its
``condition``, if set, is a comparison that limits this to some rows. :class:`Decisions` holds each row's outcome and
rule as indices. A rule that is off has the threshold NaN.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.curation.character.migrations import shots_differ
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import SCHEMA
from faceloom.curation.reconfiguration import reconfigured
from faceloom.curation.rules.effects import EFFECTS, Change, changes
from faceloom.curation.rules.expressions import LessThan, Number, evaluate, settings_in, statistics_in, where
from faceloom.curation.rules.redecide import (
    KEPT,
    NO_RULE,
    OUTCOMES,
    REJECTED,
    UNKNOWN,
    Decisions,
    mask_reviewer_trims,
    read_recorded_decisions,
    redecide,
    statistic_columns,
    statistics_of_rules,
)
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.curation.rules.table import Rule, list_rules
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.shards.contents import ledger_table
from faceloom.shards.contents.batches import NameFactorizer
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN, TRIM_COLUMN
from faceloom.storage.location import AnyPath

Columns = Mapping[str, npt.NDArray[np.float64]]
"""The values of statistics by name, each ``[N]``, with NaN where a value is unknown."""
Label = tuple[str, str]
"""An outcome and the name of the rule that rejected the video, or "" if there is none."""

HEAD_ANGLES = frozenset(
    {"pose_p95", "motion_score", *(name for name, statistic in STATISTICS.items() if statistic.unit.startswith("deg"))}
)
"""The statistics that are computed from head angles, which differ in a dataset that ``has_former_angles``."""
_NUM_RULE_CODES = 256
"""The number of values that a rule's index, an int8, can take."""
_NUM_DECISION_CODES = len(OUTCOMES) * _NUM_RULE_CODES
"""The number of codes for the combinations of outcome and rule."""


@dataclass(frozen=True)
class AffectedRows:
    """A changed setting, and a mask ``[N]`` of the ledger rows whose recorded statistics it makes stale."""

    change: Change
    rows: Flags


@dataclass(frozen=True)
class WhatIf:
    """The recorded decisions for the N rows of a ledger, and the decisions under new settings.

    The methods count videos of the manifest, and ignore further windows.

    Attributes:
        affected: One entry for each changed setting.
        before: The recorded decisions.
        now: The decisions under the new settings.
        clip: True for the rows that are videos of the manifest rather than further windows, ``[N]``.
        measured: True for the rows that have every statistic that the rules need, ``[N]``.
        other_window: True for the rows whose recorded window is now rejected, although the video has other windows that
            the ledger does not record and that may pass, ``[N]``.
        recompute: True for all rows of the videos that must be curated again, ``[N]``. That is the case if one of the
            video's rows is ``unknown``, or if none is kept and one is in ``other_window``.
    """

    affected: tuple[AffectedRows, ...]
    before: Decisions
    now: Decisions
    clip: Flags
    measured: Flags
    other_window: Flags
    recompute: Flags
    config: CurationConfig | None = None
    """The new configuration, to whose rules the rule indices of the decisions refer."""

    @cached_property
    def would_be_kept(self) -> Flags:
        """A mask of the rows that pass every rule and lack only their sample."""
        return np.asarray((self.now.outcome == UNKNOWN) & self.measured)

    @cached_property
    def not_measured(self) -> Flags:
        """A mask of the rows that fail no rule so far, but lack a statistic."""
        return np.asarray((self.now.outcome == UNKNOWN) & ~self.measured)

    def count(self, rows: Flags) -> int:
        """Return the number of videos of the manifest within a mask of rows."""
        return int(np.count_nonzero(rows & self.clip))

    def funnel(self, decisions: Decisions) -> dict[Label, int]:
        """Count the videos by outcome and rejecting rule.

        The kept videos come first, then every rule in order, even with a count of 0, and then the other outcomes that
        occur.

        Args:
            decisions: Either ``before`` or ``now``.
        """
        counts_by_code = np.bincount(self._encode_decisions(decisions)[self.clip])
        counts = {self._decode_label(code): int(counts_by_code[code]) for code in np.flatnonzero(counts_by_code)}
        rule_labels = [("rejected", rule.name) for rule in list_rules(self.config)]
        other_labels = [label for label in (("rejected", ""), ("failed", ""), ("unknown", "")) if label in counts]
        return {label: counts.get(label, 0) for label in [("kept", ""), *rule_labels, *other_labels]}

    def moves(self) -> dict[tuple[Label, Label], int]:
        """Count the videos whose outcome or rule changes, by their old and new label. The largest group comes first."""
        old_codes = self._encode_decisions(self.before)
        new_codes = self._encode_decisions(self.now)
        has_moved = self.clip & (old_codes != new_codes)
        pair_codes, counts = np.unique(
            old_codes[has_moved].astype(np.int32) * _NUM_DECISION_CODES + new_codes[has_moved], return_counts=True
        )
        largest_first = np.argsort(-counts, kind="stable")
        return {
            (
                self._decode_label(pair_codes[i] // _NUM_DECISION_CODES),
                self._decode_label(pair_codes[i] % _NUM_DECISION_CODES),
            ): int(counts[i])
            for i in largest_first
        }

    @staticmethod
    def _encode_decisions(decisions: Decisions) -> npt.NDArray[np.int16]:
        """Combine each row's outcome and rule into one code below :data:`_NUM_DECISION_CODES`."""
        # `NO_RULE` is -1, so subtracting it gives 0 for no rule, and numbers the rules from 1.
        return decisions.outcome.astype(np.int16) * _NUM_RULE_CODES + decisions.rule - NO_RULE

    def _decode_label(self, code: np.integer[Any]) -> Label:
        """Return the outcome and the rule name for a code from :meth:`_encode_decisions`."""
        outcome, rule = divmod(int(code), _NUM_RULE_CODES)
        return OUTCOMES[outcome], list_rules(self.config)[rule + NO_RULE].name if rule else ""


def what_if(
    ledger: pa.Table, was: CurationConfig, config: CurationConfig, *, has_former_angles: bool = False
) -> WhatIf:
    """Evaluate the rules on a ledger under a new configuration.

    Statistics that a changed setting makes stale (see :mod:`faceloom.curation.rules.effects`) count as not measured. A
    kept video with stale statistics is treated as having no sample. So is every kept video if a rule was switched on
    whose statistics were never measured.

    Args:
        ledger: Needs those of the :func:`ledger_columns` with which it was written.
        was: The configuration with which the ledger was written.
        config: The new configuration.
        has_former_angles: See :class:`WhatIfEvaluator`.
    """
    batches = [ledger.slice(start, ledger_table.BATCH_ROWS) for start in range(0, len(ledger), ledger_table.BATCH_ROWS)]
    evaluator = WhatIfEvaluator(was, config, batches, has_former_angles=has_former_angles)
    for batch in batches:
        evaluator.add(batch)
    return evaluator.finish()


def what_if_of(dataset: AnyPath, source: str | None = None, overrides: Sequence[str] = ()) -> WhatIf:
    """Read a dataset's ledger in batches, and evaluate the rules on it under other settings, as :func:`what_if` describes.

    Of an unfinished dataset, the videos that were processed so far are used.

    Args:
        source: The configuration to start from, or None for the dataset's own.
        overrides: Changes to it, in the format of ``--set``.

    Raises:
        UserError: If the dataset or the configuration does not exist.
    """
    dataset = find_dataset(dataset)
    record = DatasetRecord.load(dataset)
    old_config = recorded_config(record.config)
    ledger_table = LedgerTable(dataset)
    evaluator = WhatIfEvaluator(
        old_config,
        reconfigured(old_config, source, overrides),
        iter_ledger_batches(ledger_table, old_config),
        has_former_angles=record.has_former_angles,
    )
    for batch in iter_ledger_batches(ledger_table, old_config):
        evaluator.add(batch)
    return evaluator.finish()


def ledger_columns(config: CurationConfig | None = None) -> list[str]:
    """Return the names of the ledger columns that :func:`what_if` reads."""
    stale_conditions = [effect.condition for effect in EFFECTS if effect.condition is not None]
    statistics = statistics_of_rules(config).union(
        *(statistics_in(condition.low) | statistics_in(condition.high) for condition in stale_conditions)
    )
    return [
        "clip_id",
        "of_clip",
        "outcome",
        "rule",
        "value",
        "threshold",
        "leap_marks",
        TRIM_COLUMN,
        MADE_BY_COLUMN,
        *sorted(statistics),
    ]


def iter_ledger_batches(clip_table: LedgerTable, old_config: CurationConfig, *extra_columns: str) -> Iterator[pa.Table]:
    """Yield the ledger in batches, with the :func:`ledger_columns` and any extra columns."""
    leap_marks_field = SCHEMA.field("leap_marks")
    # The column `leap_marks` records jumps between frames, and a block may lack it. If another block has it,
    # such a batch gets a column of nulls.
    ledger_has_leap_marks = cache(lambda: leap_marks_field.name in clip_table.list_columns())
    for batch in clip_table.iter_batches([*ledger_columns(old_config), *extra_columns]):
        needs_leap_marks = leap_marks_field.name not in batch.column_names and ledger_has_leap_marks()
        yield (
            batch.append_column(leap_marks_field, pa.nulls(len(batch), leap_marks_field.type))
            if needs_leap_marks
            else batch
        )


@dataclass(frozen=True)
class WhatIfBatch:
    """The fields of a :class:`WhatIf` that can be computed from one batch of rows alone."""

    before: Decisions
    now: Decisions
    clip: Flags
    config: CurationConfig


class WhatIfEvaluator:
    """Evaluates the rules on a ledger under a new configuration, batch by batch.

    Call :meth:`add` for every batch, and then :meth:`finish`, which computes what depends on other rows.

    Args:
        old_config: The configuration with which the ledger was written.
        config: The new configuration.
        lookahead_batches: The same rows that will be added. They are read only if a rule was switched on, and only
            until each such rule has its statistics in some row.
        values: Keep the value and threshold of every decision. Otherwise those arrays are empty in the final result,
            which saves 32 bytes per row.
        has_former_angles: Whether the rows without ``made_by`` measure head angles in another way than today.
    """

    def __init__(
        self,
        old_config: CurationConfig,
        config: CurationConfig,
        lookahead_batches: Iterable[pa.Table],
        values: bool = True,
        *,
        has_former_angles: bool,
    ) -> None:
        self._old_config = old_config
        self._config = config
        self._changes = changes(old_config, config)
        self._keeps_values = values
        self._may_mix_angles = has_former_angles
        self._names = sorted(statistics_of_rules(old_config))
        """The names of the statistics that the rules read."""
        # For each statistic: whether the ledger has its column, and whether any kept row lacks its value.
        self._is_recorded, self._is_missing_in_kept_row = np.zeros((2, len(self._names)), bool)
        self._has_looser_window_rule = False
        self._has_older_angles = False
        self._has_newer_angles = False
        self._clip_numbers = NameFactorizer()
        self._columns: defaultdict[str, list[npt.NDArray[Any]]] = defaultdict(list)
        """The per-row results by name, with one array per batch."""
        self._has_unmeasured_rule = self._detect_unmeasured_rule(lookahead_batches)

    def add(self, batch: pa.Table) -> WhatIfBatch:
        """Evaluate the next batch of ledger rows, and return its old and new decisions.

        Raises:
            UserError: If a threshold on head angles has changed, and the rows so far have two conventions of them.
        """
        old_config = self._old_config
        config = self._config
        num_rows = len(batch)
        before = read_recorded_decisions(batch, old_config)
        statistics = statistic_columns(batch, old_config)
        is_video_row = rows_of_manifest(batch)
        self._refuse_mixed_angles(batch, statistics)

        # A kept row with stale or unmeasured statistics no longer counts as kept, even if it fails no rule.
        affected_masks, valid_statistics = self._mask_stale_statistics(batch, statistics)
        was_kept = before.outcome == KEPT
        base_outcomes = before.outcome.copy()
        base_outcomes[was_kept & np.any([np.full(num_rows, self._has_unmeasured_rule), *affected_masks], axis=0)] = (
            UNKNOWN
        )

        # Samples that a reviewer trimmed by hand are exempt from the rules, so their statistics are hidden.
        now = redecide(mask_reviewer_trims(valid_statistics, batch), base_outcomes, config)

        # Record what `finish` needs.
        self._is_recorded |= [name in statistics for name in self._names]
        self._is_missing_in_kept_row |= (_mark_missing_statistics(statistics, self._names, num_rows) & was_kept).any(
            axis=1
        )
        self._has_looser_window_rule = self._has_looser_window_rule or _is_any_window_rule_looser(
            valid_statistics, old_config, config
        )

        # Give all rows of one video the same number. A further window names its video in `of_clip`.
        self._clip_numbers.add(
            batch["clip_id"] if is_video_row.all() else pc.coalesce(batch["of_clip"], batch["clip_id"])
        )

        # `lacking` has one bit for each missing statistic of a row. `one_window_fails` marks the rows that a rule on
        # windows now rejects, in a video that had several candidates (the statistic `windows`). If such a rule rejected
        # the video in the original run, all its windows had failed.
        columns: dict[str, npt.NDArray[Any]] = {
            "clip": is_video_row,
            "lacking": np.packbits(_mark_missing_statistics(valid_statistics, self._names, num_rows), axis=0).T,
            "one_window_fails": _mark_window_rejections(now, config)
            & np.greater(valid_statistics.get("windows", np.nan), 1),
            "all_windows_failed": _mark_window_rejections(before, config),
            **{
                f"affected {change.setting}": is_affected
                for change, is_affected in zip(self._changes, affected_masks, strict=True)
            },
        }
        for prefix, decisions in (("before", before), ("now", now)):
            for name, column in vars(decisions).items():
                columns[f"{prefix} {name}"] = (
                    column if self._keeps_values or name in ("outcome", "rule") else np.zeros(0)
                )
        for name, column in columns.items():
            self._columns[name].append(column)
        return WhatIfBatch(before, now, is_video_row, config)

    def finish(self) -> WhatIf:
        """Return the result for all batches that were added. Call this only once."""
        # An empty ledger still needs one array for each column.
        if not self._columns:
            self.add(SCHEMA.empty_table())

        def pop_column(name: str) -> npt.NDArray[Any]:
            return np.concatenate(self._columns.pop(name))

        # A row is fully measured if it has every statistic that all kept rows have. The masks are packed into bits.
        needed_bits = np.packbits(self._is_recorded & ~self._is_missing_in_kept_row)
        is_measured = ~np.concatenate(
            [(missing_bits & needed_bits).any(axis=1) for missing_bits in self._columns.pop("lacking")]
        )
        before, now = (
            Decisions(*(pop_column(f"{prefix} {name}") for name in ("outcome", "rule", "value", "threshold")))
            for prefix in ("before", "now")
        )

        # If all windows of a video failed before, they still do, unless a rule on windows has become more lenient.
        other_window = pop_column("one_window_fails") & (
            ~pop_column("all_windows_failed") | self._has_looser_window_rule
        )
        is_video_row = pop_column("clip")
        clip_numbers = (
            np.arange(len(is_video_row), dtype=np.int32) if is_video_row.all() else self._clip_numbers.finish()
        )
        return WhatIf(
            tuple(AffectedRows(change, pop_column(f"affected {change.setting}")) for change in self._changes),
            before,
            now,
            clip=is_video_row,
            measured=is_measured & (not self._has_unmeasured_rule),
            other_window=other_window,
            recompute=_mark_rows_to_recompute(now, other_window, clip_numbers),
            config=self._config,
        )

    def _refuse_mixed_angles(self, batch: pa.Table, statistics: Columns) -> None:
        """Raise :class:`UserError` if a changed threshold would judge the head angles of older and newer rows alike."""
        if not self._may_mix_angles:
            return
        changed_settings = {change.setting for change in self._changes}
        for rule in list_rules(self._config):
            angle_names = statistics_in(rule.value) & HEAD_ANGLES & statistics.keys()
            settings = changed_settings & (settings_in(rule.value) | settings_in(rule.threshold))
            if not (angle_names and settings):
                continue
            is_measured = np.any([~np.isnan(statistics[name]) for name in angle_names], axis=0)
            has_versions = MADE_BY_COLUMN in batch.column_names
            is_newer = batch[MADE_BY_COLUMN].is_valid().to_numpy() if has_versions else np.zeros(len(batch), bool)
            self._has_older_angles |= bool((is_measured & ~is_newer).any())
            self._has_newer_angles |= bool((is_measured & is_newer).any())
            if self._has_older_angles and self._has_newer_angles:
                raise UserError(
                    f"{min(settings)} cannot be tried on this dataset, because the versions that made it have measured "
                    "head angles differently (see the column made_by); to measure them all again, build into a new "
                    "folder with --reuse"
                )

    def _mask_stale_statistics(self, batch: pa.Table, statistics: Columns) -> tuple[list[Flags], Columns]:
        """Return a mask of the affected rows for each changed setting, and the statistics with NaN where they are stale."""
        affected_masks = [
            _mark_affected_rows(change, batch, statistics, self._old_config, self._config) for change in self._changes
        ]
        valid_statistics = dict(statistics)
        for change, is_affected in zip(self._changes, affected_masks, strict=True):
            for name in change.effect.stale & statistics.keys():
                valid_statistics[name] = np.where(is_affected, np.nan, valid_statistics[name])
        return affected_masks, valid_statistics

    def _detect_unmeasured_rule(self, batches: Iterable[pa.Table]) -> bool:
        """Return whether a rule was switched on whose value is unknown in every row."""

        def is_off(rule: Rule, config: CurationConfig) -> bool:
            return bool(np.isnan(evaluate(rule.threshold, {}, config)))

        config = self._config
        unmeasured_rules = [
            rule for rule in list_rules(config) if is_off(rule, self._old_config) and not is_off(rule, config)
        ]
        for batch in batches if unmeasured_rules else ():
            _, valid_statistics = self._mask_stale_statistics(batch, statistic_columns(batch, self._old_config))
            unmeasured_rules = [
                rule for rule in unmeasured_rules if np.isnan(evaluate(rule.value, valid_statistics, config)).all()
            ]
            if not unmeasured_rules:
                break
        return bool(unmeasured_rules)


def _mark_affected_rows(
    change: Change, ledger: pa.Table, statistics: Columns, old_config: CurationConfig, config: CurationConfig
) -> Flags:
    """Return a mask of the rows in which a changed setting makes statistics stale."""
    effect = change.effect
    num_rows = len(ledger)
    if change.setting.startswith("continuity.") and "leap_marks" in ledger.column_names:
        # The recorded jumps between frames tell whether the new settings would split the shots differently. A video
        # whose face was never tracked has nothing that could be stale.
        was_tracked = ~np.isnan(statistics["found_share"])
        return was_tracked & shots_differ(ledger["leap_marks"], old_config.continuity, config.continuity)
    if effect.condition is None:
        return np.full(num_rows, bool(effect.stale))

    # A row is affected if the condition holds under the old configuration or under the new one.
    return _evaluate_condition(effect.condition, statistics, old_config, num_rows) | _evaluate_condition(
        effect.condition, statistics, config, num_rows
    )


def _evaluate_condition(condition: LessThan, statistics: Columns, config: CurationConfig, num_rows: int) -> Flags:
    """Return a mask of the rows for which a comparison is known to hold."""
    return np.broadcast_to(np.equal(evaluate(where(condition, 1, 0), statistics, config), 1), num_rows)


def rows_of_manifest(ledger: pa.Table) -> Flags:
    """Return a mask ``[N]`` of the ledger rows that are videos of the manifest rather than further windows."""
    if "of_clip" not in ledger.column_names:
        return np.ones(len(ledger), bool)
    return np.asarray(pc.is_null(ledger["of_clip"]).to_numpy(), bool)


def _mark_rows_to_recompute(now: Decisions, other_window: Flags, clip_numbers: npt.NDArray[np.int32]) -> Flags:
    """Return a mask of all rows of the videos that must be curated again.

    These videos have a row that is ``unknown``, or else no kept row and a row in ``other_window``.

    Args:
        other_window: Marks the rejected rows whose video has another window that may pass.
        clip_numbers: A number below N for each of the N rows, which is the same for all rows of one video.
    """

    def spread_to_clip(rows: Flags) -> Flags:
        """Extend a mask of rows to all rows of the same videos."""
        is_video_marked = np.zeros(len(clip_numbers), bool)
        is_video_marked[clip_numbers[rows]] = True
        return is_video_marked[clip_numbers]

    return spread_to_clip(now.outcome == UNKNOWN) | (
        spread_to_clip(other_window) & ~spread_to_clip(now.outcome == KEPT)
    )


def _mark_missing_statistics(statistics: Columns, names: Sequence[str], num_rows: int) -> Flags:
    """Return a mask ``[S, N]`` that is True where one of the S named statistics is unknown in one of the N rows."""
    return np.array([np.isnan(statistics[name]) if name in statistics else np.ones(num_rows, bool) for name in names])


def _mark_window_rejections(decisions: Decisions, config: CurationConfig) -> Flags:
    """Return a mask of the rows that a rule on windows rejects."""
    # The last entry is for `NO_RULE`, which is -1.
    is_window_rule = np.array([*(rule.scope == "window" for rule in list_rules(config)), False])
    return np.asarray((decisions.outcome == REJECTED) & is_window_rule[decisions.rule])


def _is_any_window_rule_looser(statistics: Columns, old_config: CurationConfig, config: CurationConfig) -> bool:
    """Return whether a rule on windows is now off, or more lenient towards some row."""
    return any(rule.scope == "window" for rule in find_looser_rules(statistics, old_config, config))


def find_looser_rules(statistics: Columns, old_config: CurationConfig, config: CurationConfig) -> Iterator[Rule]:
    """Yield the rules that are more lenient towards at least one row under ``config`` than under ``old_config``.

    These include a rule that was switched off, or whose measure was removed, if it applied to any row.
    """
    changed_settings = {change.setting for change in changes(old_config, config)}
    new_rules = {rule.name: rule for rule in list_rules(config)}
    for old_rule in list_rules(old_config):
        rule = new_rules.get(old_rule.name)
        if rule is None or changed_settings & (settings_in(rule.value) | settings_in(rule.threshold)):
            # A rule that is off passes every value, so its margin is infinite.
            margin: Number = np.inf
            if rule is not None:
                is_off = np.isnan(evaluate(rule.threshold, statistics, config))
                margin = np.where(is_off, np.inf, _compute_margin(rule, statistics, config))
            if np.greater(margin, _compute_margin(old_rule, statistics, old_config)).any():
                yield old_rule


def _compute_margin(rule: Rule, statistics: Columns, config: CurationConfig) -> Number:
    """Return how far a rule's value is from its threshold in each row. It is negative where the rule fails."""
    value = evaluate(rule.value, statistics, config)
    threshold = evaluate(rule.threshold, statistics, config)
    return threshold - value if rule.at_most else value - threshold
