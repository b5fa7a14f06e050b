"""Apply the rules again, with another configuration, to all rows of a ledger at once.

The ledger includes the statistics that the rules read. Only changed thresholds can be applied this way. The ledger does
not say what would be measured under other settings, or which windows a video would then have.

A rule's threshold is a maximum if ``at_most`` is set, and otherwise a minimum. A statistic that was not measured is
NaN, which fails no rule. Measuring may stop at a video's first failure, so passing a looser threshold does not show
that a rejected video would be kept.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.statistics import list_statistics
from faceloom.curation.rules.table import list_rules
from faceloom.shards.format.ledger_columns import TRIM_COLUMN

OUTCOMES: Final = ("kept", "rejected", "failed", "unknown")
"""The outcome names. :attr:`Decisions.outcome` holds indices into this tuple.

``unknown`` means that no measured statistic fails a rule, but the video has no sample, so it must be curated again.
"""
KEPT, REJECTED, FAILED, UNKNOWN = range(len(OUTCOMES))
NO_RULE: Final = -1
"""The value of :attr:`Decisions.rule` for a row that no rule rejected."""


@dataclass(frozen=True)
class Decisions:
    """One decision for each of the N rows of a ledger.

    Attributes:
        outcome: An index into :data:`OUTCOMES`, int8 ``[N]``.
        rule: The index of the failed rule in ``list_rules(config)``, or :data:`NO_RULE`, int8 ``[N]``.
        value: The value of that rule, float64 ``[N]``. It is NaN where no rule failed.
        threshold: The threshold of that rule, float64 ``[N]``. It is NaN where no rule failed.
    """

    outcome: npt.NDArray[np.int8]
    rule: npt.NDArray[np.int8]
    value: npt.NDArray[np.float64]
    threshold: npt.NDArray[np.float64]


def statistics_of_rules(config: CurationConfig | None = None) -> frozenset[str]:
    """Return the names of all statistics that the rules read, including the rules of measures added to ``config``."""
    names_per_rule = (statistics_in(rule.value) | statistics_in(rule.threshold) for rule in list_rules(config))
    return frozenset().union(*names_per_rule)


class StatisticColumns(Mapping[str, npt.NDArray[np.float64]]):
    """A mapping from statistic names to a ledger's columns, as float64 ``[N]`` with NaN where nothing was measured.

    A column is converted only when it is read, because all of them together would take as much memory as the ledger.
    """

    def __init__(self, ledger: pa.Table, config: CurationConfig | None = None) -> None:
        known_statistics = list_statistics(config)
        self._ledger = ledger.select([name for name in ledger.column_names if name in known_statistics])
        self._names = frozenset(self._ledger.column_names)  # Arrow would rebuild this list for each lookup.

    def __getitem__(self, name: str) -> npt.NDArray[np.float64]:
        if name not in self._names:
            raise KeyError(name)
        return _read_floats(self._ledger, name)

    def __iter__(self) -> Iterator[str]:
        return iter(list[str](self._ledger.column_names))

    def __len__(self) -> int:
        return int(self._ledger.num_columns)


def statistic_columns(ledger: pa.Table, config: CurationConfig | None = None) -> dict[str, npt.NDArray[np.float64]]:
    """Return all statistics in a ledger by name, as float64 ``[N]`` with NaN where nothing was measured."""
    return dict(StatisticColumns(ledger, config))


def read_recorded_decisions(ledger: pa.Table, config: CurationConfig | None = None) -> Decisions:
    """Return the decisions that are stored in the ledger.

    The rule is :data:`NO_RULE` where no rule rejected the row, and also where the stored rule is not among those
    of ``config``.
    """
    return Decisions(
        outcome=_encode_column(ledger, "outcome", OUTCOMES),
        rule=_encode_column(ledger, "rule", tuple(rule.name for rule in list_rules(config))),
        value=_read_floats(ledger, "value"),
        threshold=_read_floats(ledger, "threshold"),
    )


def mask_reviewer_trims(
    statistics: Mapping[str, npt.NDArray[np.float64]], ledger: pa.Table
) -> Mapping[str, npt.NDArray[np.float64]]:
    """Return the statistics with NaN in the rows of samples that a reviewer trimmed by hand, so that those fail no rule."""
    if TRIM_COLUMN not in ledger.column_names or ledger[TRIM_COLUMN].null_count == len(ledger):
        return statistics
    return {name: np.where(ledger[TRIM_COLUMN].is_valid(), np.nan, values) for name, values in statistics.items()}


def redecide(
    statistics: Mapping[str, npt.NDArray[np.float64]], before: npt.NDArray[np.int8], config: CurationConfig
) -> Decisions:
    """Return what the rules decide for each row of a ledger under ``config``.

    A failed row stays failed, because no rule decided it. Any other row is rejected by the first rule that it fails, as
    in :func:`faceloom.curation.rules.table.first_failure`. If it fails none, a row that was kept stays kept, and any
    other becomes ``unknown``.

    Args:
        statistics: The ledger's statistics by name, each ``[N]``.
        before: The recorded outcome of each row, ``[N]``, as indices into :data:`OUTCOMES`.
    """
    num_rows = len(before)
    rule = np.full(num_rows, NO_RULE, np.int8)
    value = np.full(num_rows, np.nan)
    threshold = np.full(num_rows, np.nan)

    is_undecided = before != FAILED
    for rule_index, definition in enumerate(list_rules(config)):
        rule_values = evaluate(definition.value, statistics, config)
        rule_thresholds = evaluate(definition.threshold, statistics, config)
        fails = is_undecided & (
            np.greater(rule_values, rule_thresholds) if definition.at_most else np.less(rule_values, rule_thresholds)
        )
        if fails.any():
            rule[fails] = rule_index
            value[fails] = np.broadcast_to(rule_values, num_rows)[fails]
            threshold[fails] = np.broadcast_to(rule_thresholds, num_rows)[fails]
            is_undecided &= ~fails

    outcome = np.where(before == KEPT, KEPT, UNKNOWN).astype(np.int8)
    outcome[before == FAILED] = FAILED
    outcome[rule != NO_RULE] = REJECTED
    return Decisions(outcome, rule, value, threshold)


def _read_floats(ledger: pa.Table, name: str) -> npt.NDArray[np.float64]:
    """Return a column as float64, with NaN for null."""
    return np.asarray(ledger[name].to_numpy(), np.float64)


def _encode_column(ledger: pa.Table, name: str, vocabulary: tuple[str, ...]) -> npt.NDArray[np.int8]:
    """Return the index in ``vocabulary`` of each string in a column, or -1 for null and for unknown strings."""
    indices = pc.fill_null(pc.index_in(ledger[name], pa.array(vocabulary)), NO_RULE)
    return np.asarray(indices.to_numpy(), np.int8)
