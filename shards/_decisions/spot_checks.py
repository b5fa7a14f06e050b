"""The spot checks among a dataset's decisions, and what they say about the whole dataset."""

import hashlib
import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import pyarrow as pa

from faceloom.host._plural import pluralize
from faceloom.shards._decisions.decisions import (
    ReviewDecision,
    SpotCheckAnswer,
    SpotCheckDraw,
    SpotCheckMark,
    SpotCheckQuestion,
    list_active_decisions,
)
from faceloom.shards.dataset import DatasetRecord

_TAIL = 0.025
_RULES_NAMED = 5


@dataclass(frozen=True)
class SpotCheckItem:
    """A kept clip or a rejected moment: its ``line`` of the decisions, and its ``marks`` by the ids of theirs.

    The first mark is made on the footage, blind. Unless that is unfit, a clip gets a second one, as it is cropped.
    """

    line: ReviewDecision
    question: SpotCheckQuestion
    marks: dict[str, SpotCheckMark]

    @property
    def is_clip(self) -> bool:
        """Whether it was kept."""
        return self.line.of == "clip"

    @property
    def mark(self) -> SpotCheckMark | None:
        """The mark that counts; None until it is made."""
        marks = list(self.marks.values())
        return marks[-1] if len(marks) >= (2 if self.is_clip else 1) or "unfit" in marks else None


@dataclass(frozen=True)
class SpotCheck:
    """A ``draw`` with its ``items``, which are marked in this random order. So the marked ones are a random sample, too."""

    draw: SpotCheckDraw
    items: list[SpotCheckItem]

    @property
    def position(self) -> int:
        """That of the first item without a mark, or the number of items."""
        return next((at for at, item in enumerate(self.items) if item.mark is None), len(self.items))

    @property
    def is_finished(self) -> bool:
        """Whether all items are marked."""
        return self.position == len(self.items)

    def count_marks(self, *, of_clips: bool) -> tuple[int, int, int]:
        """How many are fit, unfit and unknown. What was skipped, or removed by a takedown, is unknown."""
        marks = Counter(item.mark for item in self.items if item.is_clip == of_clips)
        removed = max(0, (self.draw.clips if of_clips else self.draw.moments) - marks.total())
        return marks["fit"], marks["unfit"], marks["skip"] + removed


def list_spot_check_items(decisions: Sequence[ReviewDecision]) -> list[SpotCheckItem]:
    """The items of all draws, also of those that a build has inherited."""
    lines = list_active_decisions(decisions, of_checks=True)
    marks = defaultdict[str, dict[str, SpotCheckMark]](dict)
    for line in lines:
        if isinstance(line.check, SpotCheckAnswer):
            marks[line.check.question][line.id] = line.check.mark
    return [
        SpotCheckItem(line, line.check, marks[line.id]) for line in lines if isinstance(line.check, SpotCheckQuestion)
    ]


def list_spot_checks(decisions: Sequence[ReviewDecision]) -> list[SpotCheck]:
    """The spot checks, oldest first."""
    items = list_spot_check_items(decisions)
    return [
        SpotCheck(line.check, [item for item in items if item.question.draw == line.id])
        for line in list_active_decisions(decisions, of_checks=True)
        if isinstance(line.check, SpotCheckDraw)
    ]


def hash_left_out(left_out: pa.Table) -> str:
    """Hash the samples that training does not get. The dataset's checksum does not cover them."""
    ids = left_out["clip_id"].unique().sort()
    return hashlib.sha256(ids.buffers()[2] if len(ids) else b"").hexdigest()[:16]


def compute_confidence_interval(
    fit: int, unfit: int, unknown: int, population: int | None = None
) -> tuple[float, float]:
    """The exact 95 % interval of the fit share, whether the ``unknown`` items are all fit or all unfit.

    They were drawn without replacement from a ``population``, or else independently. Each is drawn by itself, and not with
    its source, so faults that cluster do not widen the interval.
    """
    from scipy.stats import beta, hypergeom  # takes a second

    drawn = fit + unfit + unknown

    def bound_below(hits: int) -> float:
        if population is None:
            return float(beta.ppf(_TAIL, hits, drawn - hits + 1)) if hits else 0.0
        least = bisect_left(range(population), _TAIL, key=lambda good: hypergeom.sf(hits - 1, population, good, drawn))
        return least / population

    return bound_below(fit), 1 - bound_below(unfit)


def describe_latest_checks(
    checks: Sequence[SpotCheck], record: DatasetRecord, left_out: pa.Table, name_rule: Callable[[str], str]
) -> list[list[str]]:
    """Sentences on the newest finished check, and on the newest one that was begun since. The first has the figure."""
    begun = [check for check in checks if any(item.mark for item in check.items)]
    finished = [check for check in begun if check.is_finished]
    told = []
    for number, check in enumerate(begun, 1):
        if check not in (*finished[-1:], begun[-1]):
            continue
        lines = list(describe_spot_check(check, name_rule))
        if len(begun) > 1:  # whoever draws until the figure is good must not go unnoticed
            lines.append(f"This is spot check {number} of {len(begun)}.")
        if (check.draw.dataset, check.draw.left_out) != (record.checksum, hash_left_out(left_out)):
            lines.append("The dataset has changed since the draw; the figures describe it as it was.")
        told.append(lines)
    return told


def describe_spot_check(check: SpotCheck, name_rule: Callable[[str], str]) -> Iterator[str]:
    """Say how many of the clips are fit, and how much of the rejected footage."""
    draw = check.draw
    clips = check.count_marks(of_clips=True)
    moments = check.count_marks(of_clips=False)
    if any(clips[:2]):
        yield f"{_tell_share(clips, 'clip', draw.of_clips)} drawn at random from the {draw.of_clips:,} for training."
    else:
        yield "No kept clip was judged."
    if judged := sum(moments[:2]):
        yield f"Rejected footage ({_tell_time(draw.of_seconds)}): {_tell_share(moments, 'random moment')}."
        lost = Counter(str(item.line.rule) for item in check.items if not item.is_clip and item.mark == "fit")
        named = [f"{name_rule(rule)} ({count} of {lost.total()})" for rule, count in lost.most_common(_RULES_NAMED)]
        if lost:
            lost_s = draw.of_seconds * lost.total() / judged
            yield f"So about {_tell_time(lost_s)} of good footage is lost, to: {'; '.join(named)}."
    if unknown := clips[2] + moments[2]:
        yield f"{pluralize(unknown, 'other was', 'others were')} skipped or removed; the ranges allow for either answer."
    if not check.is_finished:
        yield f"The check is unfinished: {check.position:,} of {len(check.items):,} are marked."


def _tell_share(marks: tuple[int, int, int], noun: str, population: int | None = None) -> str:
    fit, unfit, _ = marks
    low, high = (round(100 * share, 6) for share in compute_confidence_interval(*marks, population))
    # Rounding must neither narrow the interval nor hide a fault.
    interval = "" if low == high else f" ({math.floor(low)} to {math.ceil(high)} %)"
    share = min(round(100 * fit / (fit + unfit)), 99 if unfit else 100)
    return f"{share} % fit{interval}, from {pluralize(fit + unfit, noun, grouped=True)}"


def _tell_time(seconds: float) -> str:
    if seconds >= 3 * 3600:
        return f"{seconds / 3600:,.0f} h"
    return f"{seconds / 60:.0f} min" if seconds >= 180 else f"{seconds:.0f} s"
