"""Calibrate the thresholds of a dataset's rules, for ``faceloom calibrate``.

A calibration shows the distribution of each statistic, scores the rules against a person's reviews, and proposes other
thresholds. A *cutoff* is a proposed value for a limit. The *noise* of a statistic is how much it moves on a motionless
face.

Each video of the manifest counts once, with the window that its own row describes. Its further windows are left out,
because the ledger has only those that passed, which would bias the distribution. In a repacked dataset, however, every
row counts.

An older dataset may have grown by rows of a later version, which have a value in the column ``made_by``. If the older
rows measure head angles differently, their angles are then left out.
"""

import difflib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Floats
from faceloom.audit.marks.proposals import describe_mark_caveats, propose_limits_from_marks
from faceloom.audit.marks.review_marks import ReviewMark, merge_spot_check_marks, read_marks
from faceloom.audit.migrations import describe_omitted_angles, mask_former_angles
from faceloom.audit.thresholds.limits import Limit, limits_under
from faceloom.audit.thresholds.proposals import MIN_CORRECTED, propose_from_noise
from faceloom.audit.thresholds.reviews import Review, RuleScore, score
from faceloom.audit.what_if import HEAD_ANGLES, rows_of_manifest
from faceloom.config import set_leaf
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.statistics import Statistic, list_statistics
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.storage.location import AnyPath, location

PERCENTILES = (1, 5, 10, 25, 50, 75, 90, 95, 99)
"""The percentiles that are reported for each statistic."""
_MIN_RELIABLE_VIDEOS = 100
"""With fewer videos than this, a note warns that the outer percentiles are single values."""
_FAILURE_CAUSE = "a failure"
_STALE_CAUSE = "changed settings"
_NO_VARIATION_MESSAGE = "these statistics have no active thresholds, or do not vary between videos"
_REVIEWS_AGREE_MESSAGE = "no other threshold agrees better with the marks"
_NO_REVIEWS_MESSAGE = (
    "no minimum is within the noise level, and percentiles alone cannot identify good footage; "
    "mark samples in `faceloom review`, or mark examples on the audit page and pass the saved table with --labels"
)
_QUANTILE_REASON = "the requested quantile, regardless of quality"


Judged = tuple[str, str | None, Review]
"""The outcome of a reviewed row or stretch, the rule that rejected it, and its review."""


@dataclass(frozen=True)
class StatisticDistribution:
    """The distribution of one statistic, and the limits on it.

    Attributes:
        clips: The number of videos for which the statistic is known.
        percentiles: Its value at each of the :data:`PERCENTILES`. It is empty if no video has the statistic.
    """

    statistic: Statistic
    clips: int
    percentiles: Mapping[int, float]
    limits: tuple[tuple[Limit, float, float | None], ...]
    """Each limit, the fraction of videos that currently pass it, and the threshold at the requested quantile, if any."""


@dataclass(frozen=True)
class Calibration:
    """The result of :func:`calibrate`.

    Attributes:
        clips: The number of processed videos on which it is based.
        cutoffs: The proposed values, by the dotted names of their settings.
        config: The configuration with which the dataset was curated.
        notes: Caveats and hints for the user.
        reasons: The reason for each proposed value, by the name of its setting.
        scores: How well each rule agrees with the reviews.
        reviewed: The outcome, the rejecting rule and the review of each reviewed row or stretch.
    """

    clips: int
    statistics: tuple[StatisticDistribution, ...]
    cutoffs: Mapping[str, float]
    config: CurationConfig
    notes: tuple[str, ...]
    reasons: Mapping[str, str] = field(default_factory=dict)
    scores: tuple[RuleScore, ...] = ()
    reviewed: tuple[Judged, ...] = ()
    empty_message: str = ""
    """The explanation to show if ``cutoffs`` is empty."""
    num_without_rule: int = 0
    """The number of samples that a table of reviews calls wrongly kept, without naming the rule that should reject them."""

    def fragment(self) -> dict[str, Any]:
        """Return the proposed settings, nested as in a configuration file."""
        tree: dict[str, Any] = {}
        for path, value in self.cutoffs.items():
            set_leaf(tree, path, value)
        return {"curate": tree}


def calibrate(
    dataset: AnyPath, names: Sequence[str] = (), quantile: float | None = None, labels: AnyPath | None = None
) -> Calibration:
    """Compute the percentiles of a dataset's statistics, and propose other thresholds where there is a reason.

    There are two such reasons: noise alone may reach a lower limit, or another limit agrees better with the reviews.
    The reviews come from the dataset's stored decisions and from ``labels``.

    Args:
        names: The statistics to calibrate. If empty, all of them.
        quantile: Propose thresholds by this quantile instead. Lower limits then reject this fraction of the videos, but
            are never below ``NOISE_MARGIN`` times the noise. Upper limits reject a tenth of this fraction.
        labels: A table of reviews, as the audit page saves it.

    Raises:
        UserError: If a statistic is unknown, if ``quantile`` is not between 0 and 0.5, if the dataset has no processed
            videos, or if the labels cannot be used.
    """
    dataset = find_dataset(dataset)
    labels = None if labels is None else location(labels)
    record = DatasetRecord.load(dataset)
    config = recorded_config(record.config)
    known_statistics = list_statistics(config)
    unknown_names = [name for name in names if name not in known_statistics]
    if unknown_names:
        nearest_names = difflib.get_close_matches(unknown_names[0], known_statistics, n=1, cutoff=0.0)
        raise UserError(f"unknown statistic {unknown_names[0]!r}; the most similar name is {nearest_names[0]}")
    if quantile is not None and not 0 < quantile < 0.5:
        raise UserError(
            f"--quantile {quantile:g} must be between 0 and 0.5: it is the fraction of videos that a minimum rejects"
        )

    # Compute the distributions.
    statistics = [statistic for statistic in known_statistics.values() if not names or statistic.name in names]
    rows = LedgerTable(dataset).read(
        ["of_clip", "outcome", "rule", MADE_BY_COLUMN, *(statistic.name for statistic in statistics)]
    )
    is_counted = np.ones(len(rows), bool) if record.repacked else rows_of_manifest(rows)
    ledger = rows.filter(pa.array(is_counted))
    if not len(ledger):
        raise UserError(f"{dataset} has no results yet; try again when `faceloom curate` has processed some videos")
    statistics = [statistic for statistic in statistics if statistic.name in ledger.column_names]

    # The distributions use only the counted rows. Proposals from reviews also need the values of all kept samples.
    all_row_columns = {
        statistic.name: np.asarray(rows[statistic.name].to_numpy(), np.float64) for statistic in statistics
    }
    measured_columns = {name: column[is_counted] for name, column in all_row_columns.items()}
    is_older = mask_former_angles(rows, record)
    angle_names = HEAD_ANGLES & all_row_columns.keys() if is_older.any() else frozenset()
    all_row_columns |= {name: np.where(is_older, np.nan, all_row_columns[name]) for name in angle_names}
    columns = {name: column[is_counted] for name, column in all_row_columns.items()}
    limits = list(limits_under(config))
    calibrated = tuple(
        _calibrate_statistic(statistic, columns[statistic.name], limits, quantile) for statistic in statistics
    )
    notes = [*_iter_coverage_notes(ledger, calibrated, measured_columns)]
    if angle_names:
        notes.append(describe_omitted_angles(int(is_older[is_counted].sum()), len(ledger)))
    if quantile is not None:
        cutoffs = _collect_cutoffs(calibrated)
        reasons = dict.fromkeys(cutoffs, _QUANTILE_REASON)
        return Calibration(
            len(ledger), calibrated, cutoffs, config, tuple(notes), reasons, empty_message=_NO_VARIATION_MESSAGE
        )

    # Without a quantile, propose limits from the reviews and from the noise. In a spot check, a reviewer marks randomly
    # drawn samples and rejected moments, and those marks count as decisions to keep or drop.
    decisions = merge_spot_check_marks(read_decisions(dataset))
    is_kept = pc.equal(rows["outcome"], "kept").to_numpy()
    marks, missing_notes = read_marks(dataset, config, [labels] if labels else [], "--labels", decisions, columns)
    mark_proposals, proposal_notes = propose_limits_from_marks(
        [mark if mark.made_by else _omit_statistics(mark, angle_names, limits) for mark in marks],
        limits,
        {name: column[is_kept] for name, column in all_row_columns.items()},
    )
    notes += [*missing_notes, *describe_mark_caveats(marks, decisions, int(is_kept.sum())), *proposal_notes]

    # `num_corrected` is how many more reviewed samples a proposal would classify correctly. With too few, it is not
    # supported, and only gets a note.
    proposals = [*propose_from_noise([limit for limit in limits if limit.statistic in columns]), *mark_proposals]
    notes += [
        f"{proposal.setting}={proposal.value:g} is not proposed, because only {proposal.num_corrected} "
        f"{'mark supports' if proposal.num_corrected == 1 else 'marks support'} it; {MIN_CORRECTED} are needed"
        for proposal in proposals
        if not proposal.is_supported
    ]
    proposals = [proposal for proposal in proposals if proposal.is_supported]

    # A mark's `table` is None if it comes from the stored decisions rather than from `labels`.
    reviewed = tuple((mark.outcome, mark.rule, mark.review) for mark in marks)
    return Calibration(
        len(ledger),
        calibrated,
        {proposal.setting: proposal.value for proposal in proposals},
        config,
        tuple(notes),
        {proposal.setting: proposal.reason for proposal in proposals},
        tuple(score(reviewed, config)),
        reviewed,
        empty_message=_REVIEWS_AGREE_MESSAGE if reviewed else _NO_REVIEWS_MESSAGE,
        num_without_rule=sum(mark.table is not None and mark.lacks_rule for mark in marks),
    )


def _omit_statistics(mark: ReviewMark, names: Collection[str], limits: Sequence[Limit]) -> ReviewMark:
    """Return the mark without its values of the named statistics."""
    if mark.row is not None:
        return replace(mark, row={name: value for name, value in mark.row.items() if name not in names})

    # A rejected stretch has only the value that its rule measured.
    is_omitted = any(limit.rule == mark.rule and limit.statistic in names for limit in limits)
    return replace(mark, value=None) if is_omitted else mark


def _calibrate_statistic(
    statistic: Statistic, column: Floats, limits: Sequence[Limit], quantile: float | None
) -> StatisticDistribution:
    """Compute the percentiles of one statistic, and evaluate those of ``limits`` that apply to it.

    Args:
        column: The statistic's value for each video, NaN where it is unknown.
    """
    values = column[~np.isnan(column)]
    if not len(values):
        return StatisticDistribution(statistic, 0, {}, ())
    percentiles = np.percentile(values, PERCENTILES)
    # Remove duplicates, because a setting may appear more than once in a rule's expression.
    statistic_limits = dict.fromkeys(limit for limit in limits if limit.statistic == statistic.name)
    return StatisticDistribution(
        statistic,
        len(values),
        dict(zip(PERCENTILES, map(float, percentiles), strict=True)),
        tuple(
            (
                limit,
                limit.pass_share(values),
                limit.propose_cutoff(values, quantile) if limit.setting and quantile else None,
            )
            for limit in statistic_limits
        ),
    )


def _collect_cutoffs(calibrated: Sequence[StatisticDistribution]) -> dict[str, float]:
    """Return the proposed value of each setting. If a setting limits several statistics, take the most lenient value."""
    cutoffs: dict[str, float] = {}
    for row in calibrated:
        for limit, _, cutoff in row.limits:
            if limit.setting is not None and cutoff is not None:
                previous_cutoff = cutoffs.get(limit.setting, cutoff)
                cutoffs[limit.setting] = max(previous_cutoff, cutoff) if limit.at_most else min(previous_cutoff, cutoff)
    return cutoffs


def _iter_coverage_notes(
    ledger: pa.Table, calibrated: Sequence[StatisticDistribution], columns: Mapping[str, Floats]
) -> Iterator[str]:
    """Yield notes on statistics that are known for few videos, or that are missing for some videos, with the causes.

    Missing statistics are reported once per *scope*, which is the step that measures them. The scope ``flow`` is
    skipped, because optical flow is measured on samples only.

    Args:
        ledger: The rows that are counted, with their ``outcome`` and ``rule``.
        columns: The value of each statistic in these rows, NaN where it is unknown.
    """
    num_videos = len(ledger)
    min_videos = min(
        (row.clips for row in calibrated if row.clips and row.statistic.scope != "flow"), default=_MIN_RELIABLE_VIDEOS
    )
    if min_videos < _MIN_RELIABLE_VIDEOS:
        videos_text = pluralize(min_videos, "video")
        yield (
            f"some statistics are based on {videos_text}; "
            f"with fewer than {_MIN_RELIABLE_VIDEOS}, the outer percentiles are single values"
        )

    # A video lacks statistics if a rule rejected it before they were measured, if it failed, or if they became stale.
    causes = pc.if_else(pc.equal(ledger["outcome"], "failed"), _FAILURE_CAUSE, ledger["rule"])
    causes = pc.if_else(pc.equal(ledger["outcome"], "unknown"), _STALE_CAUSE, causes)
    # Kept videos were measured in full. The statistics that they lack, such as `identity_similarity` by default, were
    # not requested.
    ended_early = pc.is_valid(causes).to_numpy()
    cause_counts_by_scope: dict[str, dict[str, int]] = {}
    for row in calibrated:
        if (
            row.statistic.scope not in cause_counts_by_scope
            and row.clips < num_videos
            and row.statistic.scope != "flow"
        ):
            missing_causes = causes.filter(pa.array(np.isnan(columns[row.statistic.name]) & ended_early))
            counts = {entry["values"]: entry["counts"] for entry in missing_causes.value_counts().to_pylist()}
            if counts:
                cause_counts_by_scope[row.statistic.scope] = dict(sorted(counts.items(), key=lambda item: -item[1]))

    for scope, cause_counts in cause_counts_by_scope.items():
        causes_text = ", ".join(f"{rule} ({count})" for rule, count in cause_counts.items())
        num_known = num_videos - sum(cause_counts.values())
        yield (
            f"{scope} statistics are known for {num_known} of {num_videos} videos; "
            f"they are missing for the others because of {causes_text}"
        )
