"""Applies the rules again, with another configuration, to every row of a ledger at once.

Only thresholds can be applied again. The ledger does not hold what a clip would measure, or which windows it would have,
under other settings.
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
from faceloom.curation.rules.statistics import statistics_under
from faceloom.curation.rules.table import rules_under
from faceloom.shards._format.ledger_columns import CUT_COLUMN

OUTCOMES: Final = ("kept", "rejected", "failed", "unknown")
"""A decision's ``outcome`` is a position in this table. ``unknown`` means that no measured statistic breaks a rule, but the
clip has no sample, so it must be curated again."""
KEPT, REJECTED, FAILED, UNKNOWN = range(len(OUTCOMES))
NO_RULE: Final = -1


@dataclass(frozen=True)
class Decisions:
    """One decision per row of a ledger with N rows.

    ``outcome[N]`` and ``rule[N]`` (a position in ``rules_under(config)``, or ``NO_RULE``) are int8. ``value[N]`` and
    ``threshold[N]`` of that rule are float64, NaN where no rule decided.
    """

    outcome: npt.NDArray[np.int8]
    rule: npt.NDArray[np.int8]
    value: npt.NDArray[np.float64]
    threshold: npt.NDArray[np.float64]


def statistics_of_rules(config: CurationConfig | None = None) -> frozenset[str]:
    """The names of the statistics that rules read."""
    read = (statistics_in(rule.value) | statistics_in(rule.threshold) for rule in rules_under(config))
    return frozenset().union(*read)


class StatisticColumns(Mapping[str, npt.NDArray[np.float64]]):
    """The statistics in a ledger, as float64 ``[N]``; NaN where not measured.

    Each is converted when it is asked for, because all of them would take as much memory as the ledger.
    """

    def __init__(self, ledger: pa.Table, config: CurationConfig | None = None) -> None:
        known = statistics_under(config)
        self._ledger = ledger.select([name for name in ledger.column_names if name in known])
        self._names = frozenset(self._ledger.column_names)  # Arrow would list them anew for each lookup

    def __getitem__(self, name: str) -> npt.NDArray[np.float64]:
        if name not in self._names:
            raise KeyError(name)
        return _floats(self._ledger, name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._ledger.column_names)

    def __len__(self) -> int:
        return int(self._ledger.num_columns)


def statistic_columns(ledger: pa.Table, config: CurationConfig | None = None) -> dict[str, npt.NDArray[np.float64]]:
    """:class:`StatisticColumns`, all converted."""
    return dict(StatisticColumns(ledger, config))


def recorded(ledger: pa.Table, config: CurationConfig | None = None) -> Decisions:
    """The decisions in the ledger. The rule is ``NO_RULE`` where none decided, or one that this version does not have."""
    return Decisions(
        outcome=_positions(ledger, "outcome", OUTCOMES),
        rule=_positions(ledger, "rule", tuple(rule.name for rule in rules_under(config))),
        value=_floats(ledger, "value"),
        threshold=_floats(ledger, "threshold"),
    )


def _mask_reviewer_cuts(
    statistics: Mapping[str, npt.NDArray[np.float64]], ledger: pa.Table
) -> Mapping[str, npt.NDArray[np.float64]]:
    """``statistics`` with NaN for the samples of ``ledger`` that a reviewer has cut, so that they break no rule."""
    if CUT_COLUMN not in ledger.column_names or ledger[CUT_COLUMN].null_count == len(ledger):
        return statistics
    return {name: np.where(ledger[CUT_COLUMN].is_valid(), np.nan, values) for name, values in statistics.items()}


def redecide(
    statistics: Mapping[str, npt.NDArray[np.float64]], before: npt.NDArray[np.int8], config: CurationConfig
) -> Decisions:
    """What the rules decide under ``config``, from each row's ``statistics`` and its outcome ``before[N]`` in the ledger.

    A failed row stays failed, because no rule decided it. Otherwise, the first rule that is broken rejects the row, as in
    :func:`faceloom.curation.rules.table.first_failure`. If none is broken, a row that was kept stays kept, and any other is
    ``unknown``.
    """
    rows = len(before)
    rule = np.full(rows, NO_RULE, np.int8)
    value = np.full(rows, np.nan)
    threshold = np.full(rows, np.nan)
    undecided = before != FAILED
    for position, asked in enumerate(rules_under(config)):
        found = evaluate(asked.value, statistics, config)
        limit = evaluate(asked.threshold, statistics, config)
        breaks = undecided & (np.greater(found, limit) if asked.at_most else np.less(found, limit))
        if breaks.any():
            rule[breaks] = position
            value[breaks] = np.broadcast_to(found, rows)[breaks]
            threshold[breaks] = np.broadcast_to(limit, rows)[breaks]
            undecided &= ~breaks
    outcome = np.where(before == KEPT, KEPT, UNKNOWN).astype(np.int8)
    outcome[before == FAILED] = FAILED
    outcome[rule != NO_RULE] = REJECTED
    return Decisions(outcome, rule, value, threshold)


def _floats(ledger: pa.Table, name: str) -> npt.NDArray[np.float64]:
    return np.asarray(ledger[name].to_numpy(), np.float64)


def _positions(ledger: pa.Table, name: str, words: tuple[str, ...]) -> npt.NDArray[np.int8]:
    found = pc.fill_null(pc.index_in(ledger[name], pa.array(words)), NO_RULE)
    return np.asarray(found.to_numpy(), np.int8)
