"""Proposes limits from marks, and says how far those marks can be trusted."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from faceloom.audit._marking.blame import SIGNIFICANCE_LEVEL, find_explaining_limits, is_unexplained_drop
from faceloom.audit._marking.marked import ReviewMark, is_mark
from faceloom.audit.limits import Limit, Values
from faceloom.audit.proposals import Proposal, _group_limits_by_setting, from_reviews
from faceloom.host._plural import pluralize
from faceloom.shards._decisions.decisions import DECISIONS_NAME, ReviewDecision

_FEW = 30


def propose_limits_from_marks(
    marks: Sequence[ReviewMark], limits: Sequence[Limit], samples: Mapping[str, Values]
) -> tuple[list[Proposal], list[str]]:
    """The limits that ``marks`` ask for, and notes on them. ``samples`` has the statistics to use, of all kept samples."""
    columns = {name: np.array([_value(mark, name, limits) for mark in marks], np.float64) for name in samples}
    reviews = {at: mark.review for at, mark in enumerate(marks)}
    notes = []
    unexplained = sum(map(is_unexplained_drop, marks))
    for limit, blamed in find_explaining_limits(marks, limits, columns):
        reviews |= {at: replace(reviews[at], rule=limit.rule) for at in blamed}
        unexplained -= len(blamed)
        notes.append(
            f"{pluralize(len(blamed), 'dropped clip counts', 'dropped clips count')} against the rule {limit.rule}: "
            f"{limit.statistic} tells them from the good clips, as chance would in at most {SIGNIFICANCE_LEVEL:.0%} of reviews; "
            "check that this is what is wrong with them"
        )
    if unexplained:
        notes.append(
            f"no limit is known to explain {pluralize(unexplained, 'dropped clip')}; "
            "that takes more marks, of good clips too, or no rule measures their fault"
        )
    proposals = list(from_reviews(limits, columns, reviews))
    if any(mark.table is None for mark in marks):
        notes += _costs([each for each in proposals if each.is_supported], limits, samples)
    return proposals, notes


def describe_mark_caveats(
    marks: Sequence[ReviewMark], decisions: Sequence[ReviewDecision], samples: int
) -> Iterator[str]:
    """What the ``marks`` that come from these ``decisions`` cannot show about a dataset with so many ``samples``."""
    if others := sum(each.action == "drop" and not is_mark(each) for each in decisions):
        yield f"left out: {pluralize(others, 'drop')} of a shot or a person, which cannot judge a threshold"
    if not (decided := sum(mark.table is None for mark in marks)):
        return
    of_samples = [mark.review.keep for mark in marks if mark.outcome == "kept"]
    yield f"{pluralize(decided, 'mark is', 'marks are')} from {DECISIONS_NAME}"
    drawn = {each.places for each in decisions if each.check}
    if decided == len(marks) and all(each.places in drawn for each in decisions if is_mark(each)):
        yield "all marks are from spot checks, which draw at random; the dataset's card has the shares with their intervals"
    elif len(of_samples) < samples:
        yield (
            f"marks cover {len(of_samples)} of {pluralize(samples, 'sample')}, and not all were drawn at random; "
            "so the shares below describe the marked clips, not the dataset"
        )
    if len(marks) < _FEW:
        yield f"with fewer than {_FEW} marks, a single one changes much; take what follows as a hint"
    if of_samples and not any(of_samples):
        yield "no sample is marked as good, so nothing speaks against a stricter limit; mark good clips too"
    if stretches := sum(mark.row is None for mark in marks):
        yield (
            f"{pluralize(stretches, 'mark is', 'marks are')} on rejected stretches, of which the ledger has only the value "
            "that their rule measured; under a looser limit, another rule may reject them"
        )


def _value(mark: ReviewMark, statistic: str, limits: Sequence[Limit]) -> float | None:
    if mark.row is not None:
        return mark.row.get(statistic)
    # A rule with several limits, as motion, records a ratio that is none of their statistics.
    return mark.value if [limit.statistic for limit in limits if limit.rule == mark.rule] == [statistic] else None


def _costs(proposals: Sequence[Proposal], limits: Sequence[Limit], samples: Mapping[str, Values]) -> Iterator[str]:
    """What stricter limits do to all samples, of which the reviewer may have seen few."""
    values = {each.setting: each.value for each in proposals}
    for own, sign, worst in _group_limits_by_setting([limit for limit in limits if limit.setting in values], samples):
        setting = str(own[0].setting)
        if lost := int(np.sum(worst > sign * values[setting])):
            yield f"{setting}={values[setting]:g} would reject {lost} of {pluralize(len(worst), 'sample')}, marked or not"
