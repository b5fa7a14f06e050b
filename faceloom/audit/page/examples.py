"""Choose from the ledger the examples that the audit page shows.

The page shows some random samples and, for each rule, the rejected footage nearest to the threshold and some at random.
Rejected footage is a stretch, because many rules reject only parts of videos. A rejected row stands for itself if the
ledger has no stretches for it, or if it was once a sample.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.table import conform_ledger_columns
from faceloom.curation.accounting.words import MIN_PLAYED_STRETCH_S
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.redecide import FAILED, KEPT, NO_RULE, REJECTED, Decisions, read_recorded_decisions
from faceloom.shards.contents.ledger_table import ROW_COLUMN
from faceloom.shards.format.ledger_columns import to_display_rules
from faceloom.shards.format.photos import PHOTO_DURATION_S

KEPT_SHOWN = 4
"""The default number of kept examples."""
REJECTED_SHOWN = 3
"""The default number of rejected examples per rule."""
_NUM_NEAREST = 1
"""How many of a rule's examples are the ones nearest to its threshold. The others are random."""
_SEED = 0


@dataclass(frozen=True)
class Example:
    """A sample or some rejected footage that the page shows.

    Attributes:
        rule: The index of the rule that rejected it, or ``NO_RULE`` for a sample.
        row: Its row number in the ledger.
        stretch: Its index among that row's stretches, or None if it is the row itself.
        has_row_values: Whether the row's captions, texts and measures describe it. They do not if it is a stretch
            beside the row's sample, or one that another rule has rejected.
    """

    rule: int
    row: int
    stretch: int | None = None
    has_row_values: bool = True


class ExampleCandidates:
    """Collects a few numbers for each ledger row and each rejected stretch, and chooses the examples among them.

    Pass every batch of the ledger, with its ``stretches``, to :meth:`add`, and then call :meth:`choose`.
    """

    def __init__(self, config: CurationConfig) -> None:
        self._config = config
        self._rows: list[dict[str, np.ndarray]] = []
        self._stretches: list[dict[str, np.ndarray]] = []

    def add(self, batch: pa.Table) -> None:
        """Record the rows of a batch and their rejected stretches."""
        rows = conform_ledger_columns(batch)
        row_decisions = read_recorded_decisions(rows, self._config)
        row_numbers = batch[ROW_COLUMN].to_numpy()
        stretch_lists = rows["stretches"].combine_chunks()
        stretches = pa.Table.from_struct_array(pc.list_flatten(stretch_lists))
        parents = pc.list_parent_indices(stretch_lists).to_numpy()

        # A rejected row is represented by its stretches, unless one of them is its former sample. The row itself is
        # then recorded as failed, because failed rows never become examples.
        is_represented = np.isin(np.arange(len(rows)), parents) & ~np.asarray(
            pc.is_in(rows["clip_id"], stretches["sample"].combine_chunks())
        )
        is_hidden = is_represented & (row_decisions.outcome == REJECTED)
        self._rows.append(
            {
                "outcome": np.where(is_hidden, np.int8(FAILED), row_decisions.outcome),
                "rule": row_decisions.rule,
                "excess": row_decisions.value - row_decisions.threshold,
            }
        )

        shown_rules = to_display_rules(stretches["rule"], stretches["face"])
        decisions = read_recorded_decisions(
            stretches.drop_columns("rule").append_column("rule", shown_rules), self._config
        )

        # A photo is stored as a tiny stretch at time 0. The page covers only video.
        is_video = stretches["t1_s"].to_numpy() > PHOTO_DURATION_S
        is_candidate = (decisions.outcome == REJECTED) & np.asarray(stretches["sample"].is_null()) & is_video
        columns = {
            "rule": decisions.rule,
            "excess": decisions.value - decisions.threshold,
            "row": row_numbers[parents],
            "index": (np.arange(len(parents)) - np.searchsorted(parents, parents)).astype(np.int32),
            "has_row_values": is_represented[parents] & (decisions.rule == row_decisions.rule[parents]),
            "is_brief": np.asarray(pc.subtract(stretches["t1_s"], stretches["t0_s"])) < MIN_PLAYED_STRETCH_S,
        }
        self._stretches.append({name: column[is_candidate] for name, column in columns.items()})

    def choose(self, min_examples: int, may_show: npt.NDArray[np.bool_]) -> list[Example]:
        """Choose the examples as :func:`choose` does.

        Args:
            may_show: For each row, whether it is a sample that may be shown, ``[N]``.
        """
        rows, stretches = (
            {name: np.concatenate([batch[name] for batch in batches]) for name in batches[0]}
            for batches in (self._rows, self._stretches)
        )

        # A few frames cannot be judged, so they are shown only if their rule has rejected nothing longer.
        is_skipped = stretches["is_brief"] & np.isin(stretches["rule"], stretches["rule"][~stretches["is_brief"]])

        # What must not be shown is passed as failed, and so never becomes an example. Only the distance from the
        # threshold matters, so it is passed as a value with a threshold of 0.
        row_outcomes = np.where((rows["outcome"] == KEPT) & ~may_show, np.int8(FAILED), rows["outcome"])
        outcomes = np.append(row_outcomes, np.where(is_skipped, np.int8(FAILED), np.int8(REJECTED)))
        rules, excesses = (np.append(rows[name], stretches[name]) for name in ("rule", "excess"))

        examples = []
        for example in choose(Decisions(outcomes, rules, excesses, np.broadcast_to(0.0, len(outcomes))), min_examples):
            if (position := example.row - len(row_outcomes)) < 0:
                examples.append(example)
                continue
            row, index, has_row_values = (
                stretches[name][position].item() for name in ("row", "index", "has_row_values")
            )
            examples.append(replace(example, row=row, stretch=index, has_row_values=has_row_values))
        return examples


def choose(decisions: Decisions, min_examples: int = 0) -> list[Example]:
    """Choose the kept examples, and then the rejected ones in the order of the rules.

    The same ledger always gives the same choice.

    Args:
        decisions: The decision on each candidate. An example's ``row`` is an index into them.
        min_examples: The minimum number of examples, if there are that many rows. Where this exceeds the default, about
            half are kept samples, and the others are spread over the rules.
    """
    # `NO_RULE` is -1. Shift the rule indices to start at 0, and discard the count of the rows without a rule.
    num_rejected_by_rule = np.bincount(decisions.rule[decisions.outcome == REJECTED] - NO_RULE, minlength=1)[1:]
    num_kept = int(np.sum(decisions.outcome == KEPT))
    max_kept = max(KEPT_SHOWN, min_examples - min_examples // 2, min_examples - int(num_rejected_by_rule.sum()))

    # Raise the quota of each rule until the examples reach the minimum, or include every row.
    max_per_rule = REJECTED_SHOWN
    while min(num_kept, max_kept) + np.minimum(num_rejected_by_rule, max_per_rule).sum() < min(
        min_examples, num_kept + num_rejected_by_rule.sum()
    ):
        max_per_rule += 1
    return [*_iter_examples(decisions, max_kept, max_per_rule)]


def _iter_examples(decisions: Decisions, max_kept: int, max_per_rule: int) -> Iterator[Example]:
    """Yield up to ``max_kept`` random samples, and then up to ``max_per_rule`` rejected examples for each rule."""
    rng = np.random.default_rng(_SEED)
    for row in _sample_rows(rng, np.flatnonzero(decisions.outcome == KEPT), max_kept):
        yield Example(NO_RULE, int(row))
    for rule in range(int(decisions.rule.max(initial=NO_RULE)) + 1):
        rows = np.flatnonzero((decisions.outcome == REJECTED) & (decisions.rule == rule))
        distance = np.abs(decisions.value[rows] - decisions.threshold[rows])
        nearest_first = rows[np.argsort(distance, kind="stable")]
        random_rows = _sample_rows(rng, nearest_first[_NUM_NEAREST:], max_per_rule - _NUM_NEAREST)
        for row in [*nearest_first[:_NUM_NEAREST], *random_rows]:
            yield Example(rule, int(row))


def _sample_rows(rng: np.random.Generator, rows: npt.NDArray[np.int64], max_rows: int) -> npt.NDArray[np.int64]:
    """Return all rows if there are at most ``max_rows``, and otherwise a sorted random subset of that size."""
    return np.sort(rng.choice(rows, max_rows, replace=False)) if len(rows) > max_rows else rows
