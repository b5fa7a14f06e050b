"""Choose the example clips that the audit page shows, from the rows of the *ledger* (the table of per-clip results).

The page shows some random kept clips and, for each rule, the rejected clip nearest to the threshold and some random ones.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from faceloom.curation.rules.redecide import KEPT, NO_RULE, REJECTED, Decisions

KEPT_SHOWN = 4
"""The default number of kept examples."""
REJECTED_SHOWN = 3
"""The default number of rejected examples per rule."""
_NUM_NEAREST = 1
"""How many of a rule's examples are the ones nearest to its threshold. The others are random."""
_SEED = 0


@dataclass(frozen=True)
class Example:
    """A clip that the page shows.

    Attributes:
        rule: The index of the rule that rejected it, or ``NO_RULE`` for a kept clip.
        row: Its row number in the ledger.
    """

    rule: int
    row: int


def choose(recorded: Decisions, least: int = 0) -> list[Example]:
    """Choose the kept examples, and then the rejected ones in the order of the rules.

    The same ledger always gives the same choice.

    Args:
        recorded: The decision of each ledger row.
        least: The minimum number of examples, if there are that many rows. Where this exceeds the default, about half
            are kept clips, and the others are spread over the rules.
    """
    # `NO_RULE` is -1. Shift the rule indices to start at 0, and discard the count of the rows without a rule.
    num_rejected_by_rule = np.bincount(recorded.rule[recorded.outcome == REJECTED] - NO_RULE, minlength=1)[1:]
    num_kept = int(np.sum(recorded.outcome == KEPT))
    max_kept = max(KEPT_SHOWN, least - least // 2, least - int(num_rejected_by_rule.sum()))

    # Raise the quota of each rule until the examples reach the minimum, or include every row.
    max_per_rule = REJECTED_SHOWN
    while min(num_kept, max_kept) + np.minimum(num_rejected_by_rule, max_per_rule).sum() < min(
        least, num_kept + num_rejected_by_rule.sum()
    ):
        max_per_rule += 1
    return [*_iter_examples(recorded, max_kept, max_per_rule)]


def _iter_examples(recorded: Decisions, max_kept: int, max_per_rule: int) -> Iterator[Example]:
    """Yield up to ``max_kept`` random kept clips, and then up to ``max_per_rule`` rejected clips for each rule."""
    rng = np.random.default_rng(_SEED)
    for row in _sample_rows(rng, np.flatnonzero(recorded.outcome == KEPT), max_kept):
        yield Example(NO_RULE, int(row))
    for rule in range(int(recorded.rule.max(initial=NO_RULE)) + 1):
        rows = np.flatnonzero((recorded.outcome == REJECTED) & (recorded.rule == rule))
        distance = np.abs(recorded.value[rows] - recorded.threshold[rows])
        nearest_first = rows[np.argsort(distance, kind="stable")]
        random_rows = _sample_rows(rng, nearest_first[_NUM_NEAREST:], max_per_rule - _NUM_NEAREST)
        for row in [*nearest_first[:_NUM_NEAREST], *random_rows]:
            yield Example(rule, int(row))


def _sample_rows(rng: np.random.Generator, rows: npt.NDArray[np.int64], max_rows: int) -> npt.NDArray[np.int64]:
    """Return all rows if there are at most ``max_rows``, and otherwise a sorted random subset of that size."""
    return np.sort(rng.choice(rows, max_rows, replace=False)) if len(rows) > max_rows else rows
