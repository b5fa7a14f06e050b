"""Group the rows of a ledger into strata, and draw a seeded random sample from them if there are too many.

The *ledger* is the table of per-clip results. A *stratum* is the set of rows of one input dataset that have the same
outcome by the same rule. The audit page's counts of recorded decisions are sums of the strata's sizes, and so are
exact. It estimates the effect of other settings from the sample, in which each row stands for an equal fraction of its
stratum.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from faceloom.curation.rules.redecide import FAILED, OUTCOMES, Decisions

MOST_ROWS = 40_000
"""A ledger with more rows is reduced to a sample of about this size. A row takes up to about 240 bytes of the page."""
_MIN_ROWS_PER_STRATUM = 200
"""The number of rows that each stratum gets if there is room, so that rare outcomes are not estimated from a handful."""
_SEED = 0


@dataclass(frozen=True)
class Stratum:
    """The ledger rows of one input dataset that have the same outcome by the same rule.

    Attributes:
        dataset: An index into the list of input datasets.
        rule: An index into the rules, or ``NO_RULE``.
        further: Whether the rows are windows beyond the first of their clip. They are samples, but not clips of the
            manifest.
        size: The number of rows in the stratum.
        rows: The row numbers of the sampled rows. Failed clips have none, because no setting changes their outcome.
    """

    dataset: int
    outcome: str
    rule: int
    further: bool
    size: int
    rows: npt.NDArray[np.int64]


def stratify(
    dataset: npt.NDArray[np.integer[Any]],
    recorded: Decisions,
    further: npt.NDArray[np.bool_],
    most_rows: int = MOST_ROWS,
) -> list[Stratum]:
    """Group the rows of a ledger into strata, and sample each stratum in proportion to its size.

    Args:
        dataset: For each row, the index of its input dataset, ``[N]``.
        recorded: The decision of each row.
        further: For each row, whether it is a window beyond the first of its clip, ``[N]``.
        most_rows: If at most this many rows have not failed, all of them are taken. Otherwise small strata are taken
            whole, and the others are sampled. With 0, the rows are only counted.
    """
    outcome = recorded.outcome
    rule = recorded.rule

    # Combine dataset, outcome, rule and `further` into one integer, and split the rows where it changes. The rule is an
    # int8 index, or -1 for none, so adding 1 fits it into 256 values.
    key = ((dataset.astype(np.int32) * len(OUTCOMES) + outcome) * 256 + rule + 1) * 2 + further
    order = np.argsort(key, kind="stable")
    key.sort()
    groups = np.split(order, np.flatnonzero(key[1:] != key[:-1]) + 1) if len(order) else []

    num_decided = int(np.sum(outcome != FAILED))
    rng = np.random.default_rng(_SEED)
    strata = []
    for rows in groups:
        first_row = rows[0]
        sampled_rows = rows
        if outcome[first_row] == FAILED:
            sampled_rows = rows[:0]
        elif num_decided > most_rows:
            min_rows = min(_MIN_ROWS_PER_STRATUM, most_rows // len(groups))
            quota = max(min_rows, most_rows * len(rows) // num_decided)
            if quota < len(rows):
                sampled_rows = np.sort(rng.choice(rows, quota, replace=False))
        strata.append(
            Stratum(
                dataset=int(dataset[first_row]),
                outcome=OUTCOMES[outcome[first_row]],
                rule=int(rule[first_row]),
                further=bool(further[first_row]),
                size=len(rows),
                rows=sampled_rows.copy(),  # A view would keep the order of all rows in memory.
            )
        )
    return strata
