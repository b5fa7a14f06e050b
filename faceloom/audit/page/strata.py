"""Groups the rows of a ledger into strata, and draws a seeded sample from them if there are too many.

A stratum is the rows of one dataset that have the same outcome by the same rule. Counts of the recorded decisions are sums of
strata, and so exact. The effect of other settings is estimated from the sample: each sampled row stands for an equal share of
its stratum.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from faceloom.curation.rules.redecide import FAILED, OUTCOMES, Decisions

MOST_ROWS = 40_000
"""A larger ledger is reduced to a sample of about this size. A row takes up to about 240 bytes of the page."""
_LEAST_ROWS = 200
"""Rows sampled at least from each stratum, so that rare outcomes are not estimated from a handful."""
_SEED = 0


@dataclass(frozen=True)
class Stratum:
    """``rows[n]`` are the sampled ones of its ``size`` rows. Failed clips have none, because no setting changes them.

    ``dataset`` is a position in the list of datasets, ``rule`` a position among the rules or ``NO_RULE``. ``further`` marks
    windows beyond the first of a clip: they are samples, but not clips of the manifest.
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
    """The strata of a ledger, given each row's position in the list of datasets, its decision, and whether it is further.

    With at most ``most_rows`` decided rows, all are taken. Otherwise, small strata are taken whole, and the others are
    sampled.
    """
    outcome = recorded.outcome
    rule = recorded.rule
    key = ((dataset.astype(np.int32) * len(OUTCOMES) + outcome) * 256 + rule + 1) * 2 + further
    order = np.argsort(key, kind="stable")
    key.sort()
    groups = np.split(order, np.flatnonzero(key[1:] != key[:-1]) + 1) if len(order) else []
    decided = int(np.sum(outcome != FAILED))
    rng = np.random.default_rng(_SEED)
    strata = []
    for rows in groups:
        first = rows[0]
        taken = rows
        if outcome[first] == FAILED:
            taken = rows[:0]
        elif decided > most_rows:
            least = min(_LEAST_ROWS, most_rows // len(groups))
            share = max(least, most_rows * len(rows) // decided)
            if share < len(rows):
                taken = np.sort(rng.choice(rows, share, replace=False))
        strata.append(
            Stratum(
                dataset=int(dataset[first]),
                outcome=OUTCOMES[outcome[first]],
                rule=int(rule[first]),
                further=bool(further[first]),
                size=len(rows),
                rows=taken.copy(),  # a view would hold the order of all rows
            )
        )
    return strata
