"""Read the spot checks among a dataset's decisions, and estimate from them how good the whole dataset is.

In a *spot check*, a reviewer marks randomly drawn items as fit or unfit for training. An item is a kept sample, or a
*moment* of rejected footage. The draw, each item and each mark are stored as lines of ``decisions.jsonl``.

A line's field ``check`` says which of these it is: a :class:`SpotCheckDraw`, a :class:`SpotCheckQuestion` (an item), or
a :class:`SpotCheckAnswer` (a mark). An item names the line of its draw, and a mark that of its item. The draw records
how many ``clips`` were drawn out of ``of_clips``, and how many ``moments`` out of ``of_seconds`` of rejected footage. A
takedown also removes the items that show the removed footage or person.
"""

import hashlib
import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import pyarrow as pa

from faceloom.host.messages.numbers import format_duration
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import (
    ReviewDecision,
    SpotCheckAnswer,
    SpotCheckDraw,
    SpotCheckMark,
    SpotCheckQuestion,
    list_active_decisions,
)

_TAIL_PROBABILITY = 0.025
"""The probability on each side of the 95 % confidence interval."""
_MAX_RULES_NAMED = 5
"""The maximum number of filters that a report names as having rejected good footage."""


@dataclass(frozen=True)
class SpotCheckItem:
    """A kept sample or a rejected moment in a spot check, with its marks so far.

    The first mark is made on the source footage, without knowing whether it was kept. Unless that mark is ``unfit``, a
    sample gets a second one, for its cropped version.

    Attributes:
        line: The line of the decisions that defines the item.
        marks: The item's marks, oldest first, by the ids of their lines.
    """

    line: ReviewDecision
    question: SpotCheckQuestion
    marks: dict[str, SpotCheckMark]

    @property
    def is_clip(self) -> bool:
        """Whether the item is a kept sample, as opposed to a rejected moment."""
        return self.line.of == "clip"

    @property
    def mark(self) -> SpotCheckMark | None:
        """The final mark, or None while the item still needs one."""
        marks = list(self.marks.values())
        return marks[-1] if len(marks) >= (2 if self.is_clip else 1) or "unfit" in marks else None


@dataclass(frozen=True)
class SpotCheck:
    """One random draw and its items. They are marked in their random order, so the items marked so far are a random
    sample too.
    """

    draw: SpotCheckDraw
    items: list[SpotCheckItem]

    @property
    def position(self) -> int:
        """The index of the first item without a final mark, or the number of items if all have one."""
        return next((index for index, item in enumerate(self.items) if item.mark is None), len(self.items))

    @property
    def is_finished(self) -> bool:
        """Whether all items are marked."""
        return self.position == len(self.items)

    def count_marks(self, *, of_clips: bool) -> tuple[int, int, int]:
        """Return the numbers of fit, unfit and unknown items. Items that were skipped, or removed by a takedown, are unknown.

        Args:
            of_clips: Count the kept samples if True, and the rejected moments if False.
        """
        marks = Counter(item.mark for item in self.items if item.is_clip == of_clips)
        num_removed = max(0, (self.draw.clips if of_clips else self.draw.moments) - marks.total())
        return marks["fit"], marks["unfit"], marks["skip"] + num_removed


def list_spot_check_items(decisions: Sequence[ReviewDecision]) -> list[SpotCheckItem]:
    """Return the items of all spot checks in ``decisions``, including those that a build has inherited from another."""
    lines = list_active_decisions(decisions, of_checks=True)
    marks = defaultdict[str, dict[str, SpotCheckMark]](dict)
    for line in lines:
        if isinstance(line.check, SpotCheckAnswer):
            marks[line.check.question][line.id] = line.check.mark
    return [
        SpotCheckItem(line, line.check, marks[line.id]) for line in lines if isinstance(line.check, SpotCheckQuestion)
    ]


def list_spot_checks(decisions: Sequence[ReviewDecision]) -> list[SpotCheck]:
    """Return the spot checks in ``decisions``, oldest first."""
    items = list_spot_check_items(decisions)
    return [
        SpotCheck(line.check, [item for item in items if item.question.draw == line.id])
        for line in list_active_decisions(decisions, of_checks=True)
        if isinstance(line.check, SpotCheckDraw)
    ]


def hash_left_out(left_out: pa.Table) -> str:
    """Return a hash of the ids of the samples that training leaves out. The dataset's checksum does not cover which
    these are.
    """
    ids = left_out["clip_id"].unique().sort()
    return hashlib.sha256(ids.buffers()[2] if len(ids) else b"").hexdigest()[:16]


def compute_confidence_interval(
    fit: int, unfit: int, unknown: int, population: int | None = None
) -> tuple[float, float]:
    """Return the exact 95 % confidence interval of the fraction that is fit, given the numbers of fit, unfit and
    unknown items.

    The interval holds whether the unknown items are all fit or all unfit. Each item is drawn by itself, and not
    together with its source, so faults that cluster in a source do not widen it.

    Args:
        population: The number of items from which they were drawn without replacement, or None if they were drawn
            independently.
    """
    from scipy.stats import beta, hypergeom  # This import takes a second.

    num_drawn = fit + unfit + unknown

    def bound_below(num_hits: int) -> float:
        """Return the smallest fraction of hits in the population under which so many hits are still plausible.

        For independent draws, this is the Clopper-Pearson bound. Otherwise it is found by binary search over the number
        of hits in the population.
        """
        if population is None:
            return float(beta.ppf(_TAIL_PROBABILITY, num_hits, num_drawn - num_hits + 1)) if num_hits else 0.0
        min_hits = bisect_left(
            range(population),
            _TAIL_PROBABILITY,
            key=lambda population_hits: hypergeom.sf(num_hits - 1, population, population_hits, num_drawn),
        )
        return min_hits / population

    # The unknown items count as unfit for the lower bound, and as fit for the upper one.
    return bound_below(fit), 1 - bound_below(unfit)


def describe_latest_checks(
    checks: Sequence[SpotCheck], record: DatasetRecord, left_out: pa.Table, name_rule: Callable[[str], str]
) -> list[list[str]]:
    """Describe the newest finished spot check, and the newest one that was begun after it.

    Args:
        record: The dataset's present record, to tell whether it has changed since a draw.
        left_out: The samples that training leaves out at present, for the same purpose.
        name_rule: Returns the display name of a filter.

    Returns:
        A list of sentences for each of these checks. The first sentence gives the main result.
    """
    begun_checks = [check for check in checks if any(item.mark for item in check.items)]
    finished_checks = [check for check in begun_checks if check.is_finished]
    reports = []
    for number, check in enumerate(begun_checks, 1):
        if check not in (*finished_checks[-1:], begun_checks[-1]):
            continue
        lines = list(describe_spot_check(check, name_rule))
        if len(begun_checks) > 1:  # Reveal it if somebody repeats the check until the result is good.
            lines.append(f"This is spot check {number} of {len(begun_checks)}.")
        if (check.draw.dataset, check.draw.left_out) != (record.checksum, hash_left_out(left_out)):
            lines.append(
                "The dataset has changed since these samples were drawn, so the figures describe its earlier state."
            )
        reports.append(lines)
    return reports


def describe_spot_check(check: SpotCheck, name_rule: Callable[[str], str]) -> Iterator[str]:
    """Yield sentences that say what fraction of the kept samples is usable, and how much of the rejected footage.

    Args:
        name_rule: Returns the display name of a filter.
    """
    draw = check.draw

    # Both are the numbers of fit, unfit and unknown items, so the first two are the judged ones.
    sample_counts = check.count_marks(of_clips=True)
    moment_counts = check.count_marks(of_clips=False)
    if any(sample_counts[:2]):
        yield (
            f"{_format_fit(sample_counts, 'sample', draw.of_clips)} drawn at random from the {draw.of_clips:,} used for "
            "training."
        )
    else:
        yield "No kept sample was rated."
    if num_judged := sum(moment_counts[:2]):
        yield f"Rejected footage ({format_duration(draw.of_seconds)}): {_format_fit(moment_counts, 'random moment')}."

        # A fit moment was wrongly rejected, and its line names the filter that did so.
        fit_moments_by_rule = Counter(
            str(item.line.rule) for item in check.items if not item.is_clip and item.mark == "fit"
        )
        rule_phrases = [
            f"{name_rule(rule)} ({count} of {fit_moments_by_rule.total()})"
            for rule, count in fit_moments_by_rule.most_common(_MAX_RULES_NAMED)
        ]
        if fit_moments_by_rule:
            lost_s = draw.of_seconds * fit_moments_by_rule.total() / num_judged
            yield (
                f"So about {format_duration(lost_s)} of usable footage was rejected, by these filters: "
                f"{'; '.join(rule_phrases)}."
            )
    if num_unknown := sample_counts[2] + moment_counts[2]:
        yield (
            f"{pluralize(num_unknown, 'other was', 'others were')} skipped or removed; the intervals allow for either "
            "rating."
        )
    if not check.is_finished:
        yield f"The check is unfinished: {check.position:,} of {len(check.items):,} items are rated."


def _format_fit(counts: tuple[int, int, int], noun: str, population: int | None = None) -> str:
    """Return a phrase with the percentage of fit items, its confidence interval, and the number of judged items.

    Args:
        counts: The numbers of fit, unfit and unknown items.
        noun: What to call an item.
        population: The number of items from which they were drawn without replacement, if that applies.
    """
    fit, unfit, _ = counts
    low, high = (round(100 * bound, 6) for bound in compute_confidence_interval(*counts, population))
    # Rounding must neither narrow the interval nor hide a fault.
    interval = "" if low == high else f" ({math.floor(low)} to {math.ceil(high)} %)"
    percent = min(round(100 * fit / (fit + unfit)), 99 if unfit else 100)
    return f"{percent} % usable{interval}, based on {pluralize(fit + unfit, noun, grouped=True)}"
