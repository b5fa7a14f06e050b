"""Propose thresholds from reviewers' marks, and tell the user how far those marks can be trusted."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import numpy as np

from faceloom.array_types import Floats
from faceloom.audit.marks.blame import SIGNIFICANCE_LEVEL, find_explaining_limits, is_unexplained_drop
from faceloom.audit.marks.review_marks import ReviewMark, is_mark
from faceloom.audit.thresholds.limits import Limit
from faceloom.audit.thresholds.proposals import Proposal, group_limits_by_setting, propose_from_reviews
from faceloom.host.messages.plural import pluralize
from faceloom.shards.decisions.decisions import DECISIONS_NAME, ReviewDecision

_MIN_RELIABLE_MARKS = 30
"""With fewer marks than this, a note warns that the proposals are only hints."""


def propose_limits_from_marks(
    marks: Sequence[ReviewMark], limits: Sequence[Limit], sample_statistics: Mapping[str, Floats]
) -> tuple[list[Proposal], list[str]]:
    """Return the thresholds that would agree better with the marks, and notes on them for the user.

    Args:
        sample_statistics: The values of all kept samples, for each statistic that may be used.
    """
    columns = {
        name: np.array([_get_mark_value(mark, name, limits) for mark in marks], np.float64)
        for name in sample_statistics
    }
    reviews = {index: mark.review for index, mark in enumerate(marks)}
    notes = []
    num_unexplained = sum(map(is_unexplained_drop, marks))

    # Attribute the drops that name no rule to the limits that explain them.
    for limit, blamed_indices in find_explaining_limits(marks, limits, columns):
        reviews |= {index: replace(reviews[index], rule=limit.rule) for index in blamed_indices}
        num_unexplained -= len(blamed_indices)
        notes.append(
            f"{pluralize(len(blamed_indices), 'dropped sample is', 'dropped samples are')} attributed to the filter "
            f"{limit.rule}, because {limit.statistic} separates them from the good samples "
            f"(p ≤ {SIGNIFICANCE_LEVEL:g}); "
            "check that this is why they were dropped"
        )
    if num_unexplained:
        notes.append(
            f"no threshold explains {pluralize(num_unexplained, 'dropped sample')}; "
            "either more marks are needed, including on good samples, or no filter measures the problem"
        )

    # A proposal `is_supported` if it corrects enough of the marked samples.
    proposals = list(propose_from_reviews(limits, columns, reviews))
    if any(mark.table is None for mark in marks):
        notes += _describe_rejected_samples(
            [proposal for proposal in proposals if proposal.is_supported], limits, sample_statistics
        )
    return proposals, notes


def describe_mark_caveats(
    marks: Sequence[ReviewMark], decisions: Sequence[ReviewDecision], num_samples: int
) -> Iterator[str]:
    """Yield notes on what the marks cannot show, for example because they are few or were not drawn at random.

    Most notes are given only if some marks come from the dataset's decisions.

    Args:
        num_samples: The number of kept samples in the dataset.
    """
    if num_other_drops := sum(decision.action == "drop" and not is_mark(decision) for decision in decisions):
        yield f"ignored {pluralize(num_other_drops, 'drop')} of a whole shot or person, which cannot calibrate a threshold"
    if not (num_from_decisions := sum(mark.table is None for mark in marks)):
        return

    sample_verdicts = [mark.review.keep for mark in marks if mark.outcome == "kept"]
    yield f"{pluralize(num_from_decisions, 'mark is', 'marks are')} from {DECISIONS_NAME}"

    # A decision's `places` are the time spans and faces that it is about. Only those of spot checks have a `check`.
    spot_check_places = {decision.places for decision in decisions if decision.check}
    if num_from_decisions == len(marks) and all(
        decision.places in spot_check_places for decision in decisions if is_mark(decision)
    ):
        yield "all marks are from random spot checks; the dataset card lists the results with their confidence intervals"
    elif len(sample_verdicts) < num_samples:
        yield (
            f"marks cover {len(sample_verdicts)} of {pluralize(num_samples, 'sample')}, and not all were drawn at random; "
            "the figures below describe only the marked footage, not the whole dataset"
        )
    if len(marks) < _MIN_RELIABLE_MARKS:
        yield f"with fewer than {_MIN_RELIABLE_MARKS} marks, a single mark can change the result; treat it as a rough guide"
    if sample_verdicts and not any(sample_verdicts):
        yield "no sample is marked as good, so a stricter threshold always looks better; mark good samples too"
    if num_stretch_marks := sum(mark.row is None for mark in marks):
        yield (
            f"{pluralize(num_stretch_marks, 'mark is', 'marks are')} on rejected footage, "
            "for which only the value of the rejecting filter is stored; "
            "with a looser threshold, another filter may still reject it"
        )


def _get_mark_value(mark: ReviewMark, statistic: str, limits: Sequence[Limit]) -> float | None:
    """Return the value of a statistic for the footage that a mark is about, or None if it is unknown."""
    if mark.row is not None:
        return mark.row.get(statistic)
    # A stretch has only the value of the rule that rejected it. For a rule with several limits, such as `motion`, that
    # is a ratio and none of their statistics.
    return mark.value if [limit.statistic for limit in limits if limit.rule == mark.rule] == [statistic] else None


def _describe_rejected_samples(
    proposals: Sequence[Proposal], limits: Sequence[Limit], sample_statistics: Mapping[str, Floats]
) -> Iterator[str]:
    """Yield a note for each proposal that would reject kept samples, since the reviewer may have seen only a few of them."""
    proposed_values = {proposal.setting: proposal.value for proposal in proposals}

    # The sign is 1 for a maximum and -1 for a minimum. The badness is each sample's statistic times the sign, so larger
    # is always worse.
    for setting_limits, sign, badness in group_limits_by_setting(
        [limit for limit in limits if limit.setting in proposed_values], sample_statistics
    ):
        setting = str(setting_limits[0].setting)
        if num_rejected := int(np.sum(badness > sign * proposed_values[setting])):
            yield (
                f"{setting}={proposed_values[setting]:g} would reject {num_rejected} "
                f"of {pluralize(len(badness), 'sample')}, including unmarked ones"
            )
