"""Shows how the statistics of a corpus are spread, judges the rules by a person's reviews, and proposes other thresholds.

Each clip of the manifest counts once, with the window that was judged. Further windows are left out, because the ledger
has only those that passed.
"""

import difflib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit._marking.learning import describe_mark_caveats, propose_limits_from_marks
from faceloom.audit._marking.marked import merge_spot_check_marks, read_marks
from faceloom.audit.limits import Limit, Values, limits_under
from faceloom.audit.proposals import LEAST_CORRECTED, against_noise
from faceloom.audit.reviews import Review, RuleScore, score
from faceloom.audit.what_if import rows_of_manifest
from faceloom.config import set_leaf
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.rules.statistics import Statistic, statistics_under
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._format.finding import find_dataset
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.location import AnyPath, location

PERCENTILES = (1, 5, 10, 25, 50, 75, 90, 95, 99)
_FEW = 100
_FAILURE = "a failure"
_STALE = "changed settings"
_ALIKE = "these statistics have no limits that are on, or do not vary between clips"
_CONTENT = "the reviews do not ask for other limits"
_NO_REASON = (
    "no lower limit is within the noise, and percentiles do not say what good footage is; mark clips with `faceloom review`, "
    "or on the audit page and give the saved table with --labels"
)
_QUANTILE = "the requested quantile, regardless of quality"


Judged = tuple[str, str | None, Review]
"""The outcome of a reviewed clip or stretch, the rule that rejected it, and its review."""


@dataclass(frozen=True)
class Calibrated:
    """One statistic: for how many clips it is known, its percentiles, and its limits."""

    statistic: Statistic
    clips: int
    percentiles: Mapping[int, float]
    limits: tuple[tuple[Limit, float, float | None], ...]
    """Each limit with the share of clips that currently pass it, and the cut at the quantile that was asked for, if any."""


@dataclass(frozen=True)
class Calibration:
    """The result for ``clips`` decided clips of the manifest.

    ``cuts`` has the proposed settings by dotted name, and ``reasons`` says why. ``scores`` judge the rules by the
    ``reviewed`` clips.
    """

    clips: int
    statistics: tuple[Calibrated, ...]
    cuts: Mapping[str, float]
    config: CurationConfig
    notes: tuple[str, ...]
    reasons: Mapping[str, str] = field(default_factory=dict)
    scores: tuple[RuleScore, ...] = ()
    reviewed: tuple[Judged, ...] = ()
    nothing: str = ""
    """Why there are no ``cuts``, if there are none."""
    unnamed: int = 0
    """How many clips a table calls wrongly kept without naming a rule."""

    def fragment(self) -> dict[str, Any]:
        """The cuts in the structure of a configuration file."""
        tree: dict[str, Any] = {}
        for path, value in self.cuts.items():
            set_leaf(tree, path, value)
        return {"curate": tree}


def calibrate(
    dataset: AnyPath, names: Sequence[str] = (), quantile: float | None = None, labels: AnyPath | None = None
) -> Calibration:
    """Compute the percentiles of the statistics ``names``, or of all, and propose thresholds where there is a reason.

    A reason is noise that reaches a lower limit, or reviewed clips that another limit decides better: those of the
    dataset's decisions, and those of the table ``labels``.
    If ``quantile`` is given, it takes their place: lower limits then reject that share of the clips, but are never below
    ``NOISE_MARGIN`` times the noise, and upper limits reject a tenth of it. Raises :class:`UserError` for an unknown
    statistic, a ``quantile`` outside 0 to 0.5, a dataset without decided clips, or labels that cannot be used.
    """
    dataset = find_dataset(dataset)
    labels = None if labels is None else location(labels)
    record = DatasetRecord.load(dataset)
    config = recorded_config(record.config)
    known = statistics_under(config)
    unknown = [name for name in names if name not in known]
    if unknown:
        nearest = difflib.get_close_matches(unknown[0], known, n=1, cutoff=0.0)
        raise UserError(f"unknown statistic {unknown[0]!r}; the nearest is {nearest[0]}")
    if quantile is not None and not 0 < quantile < 0.5:
        raise UserError(
            f"--quantile {quantile:g} must be between 0 and 0.5: it is the share of clips that a lower limit rejects"
        )
    chosen = [statistic for statistic in known.values() if not names or statistic.name in names]
    rows = ClipTable(dataset).read(["of_clip", "outcome", "rule", *(statistic.name for statistic in chosen)])
    own = np.ones(len(rows), bool) if record.repacked else rows_of_manifest(rows)
    ledger = rows.filter(pa.array(own))
    if not len(ledger):
        raise UserError(f"{dataset} has no decided clips yet; try again when `faceloom curate` has decided some")
    chosen = [statistic for statistic in chosen if statistic.name in ledger.column_names]
    everywhere = {statistic.name: np.asarray(rows[statistic.name].to_numpy(), np.float64) for statistic in chosen}
    columns = {name: column[own] for name, column in everywhere.items()}
    limits = list(limits_under(config))
    calibrated = tuple(_calibrated(statistic, columns[statistic.name], limits, quantile) for statistic in chosen)
    notes = [*_notes(ledger, record, calibrated, columns)]
    if quantile is not None:
        cuts = _cuts(calibrated)
        reasons = dict.fromkeys(cuts, _QUANTILE)
        return Calibration(len(ledger), calibrated, cuts, config, tuple(notes), reasons, nothing=_ALIKE)
    decisions = merge_spot_check_marks(read_decisions(dataset))
    kept = pc.equal(rows["outcome"], "kept").to_numpy()
    marks, missing = read_marks(dataset, config, [labels] if labels else [], "--labels", decisions, columns)
    asked_for, learnt = propose_limits_from_marks(
        marks, limits, {name: column[kept] for name, column in everywhere.items()}
    )
    notes += [*missing, *describe_mark_caveats(marks, decisions, int(kept.sum())), *learnt]
    proposals = [*against_noise([limit for limit in limits if limit.statistic in columns]), *asked_for]
    notes += [
        f"{each.setting}={each.value:g} is not proposed, because only {each.corrects} reviewed "
        f"{'clip asks' if each.corrects == 1 else 'clips ask'} for it; {LEAST_CORRECTED} are needed"
        for each in proposals
        if not each.is_supported
    ]
    proposals = [each for each in proposals if each.is_supported]
    judged = tuple((mark.outcome, mark.rule, mark.review) for mark in marks)
    return Calibration(
        len(ledger),
        calibrated,
        {each.setting: each.value for each in proposals},
        config,
        tuple(notes),
        {each.setting: each.reason for each in proposals},
        tuple(score(judged, config)),
        judged,
        nothing=_CONTENT if judged else _NO_REASON,
        unnamed=sum(mark.table is not None and mark.lacks_rule for mark in marks),
    )


def _calibrated(statistic: Statistic, column: Values, limits: Sequence[Limit], quantile: float | None) -> Calibrated:
    values = column[~np.isnan(column)]
    if not len(values):
        return Calibrated(statistic, 0, {}, ())
    found = np.percentile(values, PERCENTILES)
    # Without duplicates: a setting may appear more than once in an expression.
    own = dict.fromkeys(limit for limit in limits if limit.statistic == statistic.name)
    return Calibrated(
        statistic,
        len(values),
        dict(zip(PERCENTILES, map(float, found), strict=True)),
        tuple(
            (limit, limit.pass_share(values), limit.cut(values, quantile) if limit.setting and quantile else None)
            for limit in own
        ),
    )


def _cuts(calibrated: Sequence[Calibrated]) -> dict[str, float]:
    """One value per setting. If a setting limits several statistics, the cut that rejects least."""
    cuts: dict[str, float] = {}
    for row in calibrated:
        for limit, _, cut in row.limits:
            if limit.setting is not None and cut is not None:
                before = cuts.get(limit.setting, cut)
                cuts[limit.setting] = max(before, cut) if limit.at_most else min(before, cut)
    return cuts


def _notes(
    ledger: pa.Table, record: DatasetRecord, calibrated: Sequence[Calibrated], columns: Mapping[str, Values]
) -> Iterator[str]:
    clips = len(ledger)
    fewest = min((row.clips for row in calibrated if row.clips and row.statistic.scope != "flow"), default=_FEW)
    if fewest < _FEW:
        some = pluralize(fewest, "clip")
        yield f"some statistics are based on {some}; with fewer than {_FEW}, the outer percentiles are single clips"
    measured_all = bool(record.config.get("run", {}).get("all_statistics"))
    because = pc.if_else(pc.equal(ledger["outcome"], "failed"), _FAILURE, ledger["rule"])
    because = pc.if_else(pc.equal(ledger["outcome"], "unknown"), _STALE, because)
    # Kept clips were measured in full. Statistics that they lack, such as identity_similarity by default, were not requested.
    ended_early = pc.is_valid(because).to_numpy()
    scopes: dict[str, dict[str, int]] = {}
    for row in calibrated:
        if row.statistic.scope not in scopes and row.clips < clips and row.statistic.scope != "flow":
            missing = because.filter(pa.array(np.isnan(columns[row.statistic.name]) & ended_early))
            counts = {each["values"]: each["counts"] for each in missing.value_counts().to_pylist()}
            if counts:
                scopes[row.statistic.scope] = dict(sorted(counts.items(), key=lambda item: -item[1]))
    for scope, ended in scopes.items():
        told = ", ".join(f"{rule} ({count})" for rule, count in ended.items())
        known = clips - sum(ended.values())
        note = f"{scope} statistics are known for {known} of {clips} clips; missing for the others because of {told}"
        if not measured_all and {*ended} - {_FAILURE, _STALE}:
            note += "; to measure rejected clips in full, curate with --all-statistics"
        yield note
