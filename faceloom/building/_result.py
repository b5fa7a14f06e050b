"""What went into a build, and what came out."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._remembering import memoise_in_catalogue
from faceloom.building._request import BuildRequest
from faceloom.curation._blame import is_defect
from faceloom.curation._time.account import OutcomeTime, TimeBreakdown, compute_time_breakdown
from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.curation._time.words import CUT_TIMES_KEY, SHORT_SHOT_RULE, describe_stretch_outcome, format_video_time
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.notes import why_not_kept
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._format.photos import are_photos
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards.dataset import DatasetRecord

_COLUMNS = ["of_clip", "source_key", "path", "outcome", "rule", "value", "threshold", "error", "message"]


@dataclass(frozen=True)
class LossReason:
    """The footage that one rule rejected, that failed with one error, or that is unused for one reason."""

    outcome: str
    """``rejected``, ``failed`` or ``unused``."""
    name: str
    """The rule, or the class of the error."""
    clips: int
    """The clips of the manifest that lost some time to it, kept ones included."""
    seconds: float
    """A second that is lost for several reasons at once is split between them."""
    example: str
    """The longest such stretch or the first failure, and what is wrong with it."""
    videos: int = 0
    """The sources of these clips."""
    full_seconds: float = 0.0
    """Like ``seconds``, but each person's time counts in full, also while somebody else is kept."""


@dataclass(frozen=True)
class BuildResult:
    """The paths and counts of a build, including what earlier runs did in the same folder."""

    manifest: Path
    dataset: Path
    audit: Path
    export: Path | None
    clips: int
    kept: int
    rejected: int
    failed: int
    samples: int
    """A kept clip may give several."""
    exported: int | None
    seconds_in: float
    """The duration of the footage, as far as it is known: ``seconds_out`` plus the seconds of all ``reasons``."""
    seconds_out: float
    """How much of that the samples show. A second counts once, however many samples show it."""
    reasons: tuple[LossReason, ...]
    """The one that costs most footage comes first."""
    videos: int = 0
    """The sources. A long one is several ``clips``."""
    person_seconds_out: float = 0.0
    """Like ``seconds_out``, but a second counts once for each person who is kept."""
    estimated: bool = False
    """Whether the seconds are estimates, which needs many clips in which only the best windows were tried."""
    photos: int = 0
    """They count as ``clips`` that are ``rejected`` or have ``failed``, since they give no sample, but not as ``videos``."""
    photo_reasons: tuple[LossReason, ...] = ()
    """Why photos were not even tried as stills: they cannot be read, are copies, or show no face."""
    stills: int = 0
    """The pictures in the export."""
    clips_of_unknown_length: int = 0
    """They add nothing to ``seconds_in``, usually because they could not be read."""

    @property
    def ledger(self) -> pa.Table:
        """Outcome and statistics of every clip and further window, read from the dataset."""
        return ClipTable(self.dataset).read()


def describe_failure(result: BuildResult) -> str | None:
    """Why the build as a whole has failed: every clip did, or a defect in the code left it without a sample. Else None."""
    reasons = [*result.reasons, *result.photo_reasons]
    failures = [reason for reason in reasons if reason.outcome == "failed"]
    if result.samples or result.stills or not failures:
        return None
    if kept_out(result.dataset):  # what had worked may have been taken down
        return None
    if defect := next((reason for reason in failures if is_defect(reason.name)), None):
        return (
            f"there is no sample, and the cause may lie in Faceloom, a library or a measure: {defect.example}; "
            "run `faceloom doctor`, fix the cause, and run the same command again"
        )
    if result.rejected > sum(reason.clips for reason in reasons if reason.name == "duplicate"):
        return None
    remedy = "; fix the cause, and add --retry-failed" if may_retry(result) else ""
    return f"every clip has failed, such as {failures[0].example}{remedy}"


def may_retry(result: BuildResult) -> bool:
    """Whether a failed clip might pass with the same file. A build notices by itself that a file was replaced."""
    errors = {reason.name for reason in (*result.reasons, *result.photo_reasons) if reason.outcome == "failed"}
    return bool(result.failed) and not (errors and errors <= {"LfsPointerError", "NotFootageError"})


def cache_time_breakdown(root: Path, ledger: Sequence[str], account: TimeBreakdown) -> None:
    """Spare :func:`compute_build_result` the ``account`` of the blocks with the checksums ``ledger``."""
    memoise_in_catalogue(root, "time", lambda: asdict(account), ledger)


def _count_outcomes(root: Path) -> dict[str, Any]:
    """The ``clips`` by outcome, and the first of the ``failures`` with each error, in words.

    ``photos`` has their number by rule or error, and ``examples`` the outcome and the words of the first.
    """
    photos = Counter[str]()
    examples = dict[str, tuple[str, str]]()
    clips = Counter[str]()
    failures = dict[str, str]()
    for batch in ClipTable(root).iter_batches(_COLUMNS):
        counts = pc.value_counts(manifest_rows(batch)["outcome"]).to_pylist()
        clips.update({each["values"]: each["counts"] for each in counts})
        of_photos = pc.and_(are_photos(batch["path"]), pc.not_equal(batch["outcome"], "kept"))
        for row in batch.filter(of_photos).to_pylist():
            photos[name := row["rule"] or row["error"]] += 1
            if name not in examples and (row["error"] or name in ("duplicate", "no_face")):
                examples[name] = row["outcome"], f"{row['source_key']}: {why_not_kept(row)}"
        failed = batch.filter(pc.and_not(pc.equal(batch["outcome"], "failed"), of_photos))
        for row in failed.take(pc.index_in(pc.unique(failed["error"]), failed["error"])).to_pylist():
            failures.setdefault(row["error"], f"{row['source_key']}: {why_not_kept(row)}")
    return {"clips": clips, "failures": failures, "photos": photos, "examples": examples}


def _with_cuts(root: Path, config: CurationConfig, stretch: dict[str, Any]) -> dict[str, Any]:
    from faceloom.audit._cuts import look_up_cut_times  # slow to import

    return stretch | {
        CUT_TIMES_KEY: memoise_in_catalogue(
            root, "cuts", lambda: look_up_cut_times(root, config, stretch).get(CUT_TIMES_KEY)
        )
    }


def compute_build_result(request: BuildRequest, exported: int | None) -> BuildResult:
    """Count the complete dataset of ``request``."""
    root = request.dataset
    record = DatasetRecord.load_complete(root)
    config = recorded_config(record.config)
    counts = memoise_in_catalogue(root, "outcomes", lambda: _count_outcomes(root))
    outcomes = Counter[str](counts["clips"])
    failures = counts["failures"]
    time = memoise_in_catalogue(
        root, "time", lambda: asdict(compute_time_breakdown(iter_stretch_batches(root))), record.ledger
    )
    time["costs"] = tuple(OutcomeTime(**cost) for cost in time["costs"])
    account = TimeBreakdown(**time)
    reasons = []
    for cost in account.costs:
        if cost.outcome != "kept":
            stretch = _with_cuts(root, config, cost.longest) if cost.rule == SHORT_SHOT_RULE else cost.longest
            when = f" at {format_video_time(stretch['t0_s'])}" if stretch["t0_s"] else ""
            example = (
                failures.get(cost.rule) or f"{stretch['source_key']}{when}: {describe_stretch_outcome(stretch, config)}"
            )
            reasons.append(
                LossReason(cost.outcome, cost.rule, cost.clips, cost.seconds, example, cost.sources, cost.full_seconds)
            )
    return BuildResult(
        manifest=request.manifest,
        dataset=root,
        audit=request.audit,
        export=None if exported is None else request.export,
        clips=outcomes.total(),
        kept=outcomes["kept"],
        rejected=outcomes["rejected"],
        failed=outcomes["failed"],
        samples=sum(shard.samples for shard in record.shards) - len(ReplacedRows(root, record).read_samples()),
        exported=exported,
        seconds_in=account.seconds,
        seconds_out=account.kept_seconds,
        reasons=tuple(sorted(reasons, key=lambda each: -each.seconds)),
        videos=account.sources,
        person_seconds_out=sum((cost.person_seconds for cost in account.costs if cost.outcome == "kept"), 0.0),
        estimated=account.estimated > 0,
        clips_of_unknown_length=account.unmeasured,
        photos=sum(counts["photos"].values()),
        photo_reasons=tuple(
            LossReason(outcome, name, counts["photos"][name], 0.0, example)
            for name, (outcome, example) in counts["examples"].items()
        ),
    )
