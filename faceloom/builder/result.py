"""Count what went into a build and what came out, and why the rest of the footage was lost.

The counts come from the ledger. They are cached in the dataset's catalogue, so that an unchanged dataset is not read again.

A *time breakdown* divides the footage among outcomes. It has one *cost* for each outcome and reason, which holds the
total time and the row of the ``longest`` stretch. Photos in the footage can only become stills.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.request import BuildRequest
from faceloom.builder.summary.cache import memoise
from faceloom.curation.accounting.account import OutcomeTime, TimeBreakdown, compute_time_breakdown
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.accounting.words import CUT_TIMES_KEY, SHORT_SHOT_RULE, describe_stretch_outcome
from faceloom.curation.blame import is_defect
from faceloom.curation.config import CurationConfig
from faceloom.curation.ledger import manifest_rows
from faceloom.curation.planning.notes import why_not_kept
from faceloom.curation.stored_settings import recorded_config
from faceloom.shards.contents.ledger_table import ROW_COLUMN, LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.format.photos import are_photos
from faceloom.shards.format.source_identity import format_video_time
from faceloom.shards.side_tables.receipts import read_takedown_keys

_OUTCOME_COLUMNS = [
    "of_clip",
    "dataset",
    "source_key",
    "path",
    "outcome",
    "rule",
    "value",
    "threshold",
    "error",
    "message",
]
"""The columns of the ledger that :func:`_count_outcomes` reads."""


@dataclass(frozen=True)
class LossReason:
    """The footage that one rule rejected, that failed with one error, or that is unused for one reason."""

    outcome: str
    """``rejected``, ``failed`` or ``unused``."""
    name: str
    """The name of the rule or other reason, or the class of the error."""
    clips: int
    """The number of manifest entries that lost some time to this reason, including entries that were kept."""
    seconds: float
    """The duration of the lost footage. A second that is lost for several reasons at once is split between them."""
    example: str
    """The longest time span with this reason, or the first failure, and what is wrong with it."""
    videos: int = 0
    """The number of sources that these entries come from."""
    full_seconds: float = 0.0
    """The lost duration if each person's time counts in full, even while somebody else is kept."""


@dataclass(frozen=True)
class BuildResult:
    """The paths and counts of a build, including what earlier runs did in the same folder.

    Attributes:
        export: The folder of the exported clips, or None without a target.
        clips: The number of processed manifest entries, which is the sum of ``kept``, ``rejected`` and ``failed``.
        exported: The number of exported clips, or None without a target.
    """

    manifest: Path
    dataset: Path
    audit: Path
    export: Path | None
    clips: int
    kept: int
    rejected: int
    failed: int
    samples: int
    """The number of samples. A kept entry may give several."""
    exported: int | None
    seconds_in: float
    """The duration of the footage, as far as it is known: ``seconds_out`` plus the seconds of all ``reasons``."""
    seconds_out: float
    """The duration of the footage that the samples show. A second counts once, however many samples show it."""
    reasons: tuple[LossReason, ...]
    """Why footage was lost. The reason that costs the most comes first."""
    videos: int = 0
    """The number of source videos. A long one is split into several entries."""
    person_seconds_out: float = 0.0
    """The duration of the kept footage, with a second counted once for each person who is kept."""
    estimated: bool = False
    """Whether the durations are estimates, because the position of some samples within their entry is only a guess.

    These samples count as if they overlapped no other.
    """
    photos: int = 0
    """The number of photos. Since they give no sample, they count as rejected or failed ``clips``, but not as ``videos``.
    """
    photo_reasons: tuple[LossReason, ...] = ()
    """Why photos were not even tried as stills: they cannot be read, are copies, or show no face."""
    stills: int = 0
    """The number of still images in the export."""
    clips_of_unknown_length: int = 0
    """The number of entries that add nothing to ``seconds_in``, usually because they could not be read."""

    @property
    def ledger(self) -> pa.Table:
        """The outcome and statistics of every entry and every further sample. Each access reads them from the dataset."""
        return LedgerTable(self.dataset).read()


@dataclass(frozen=True)
class ExportSummary:
    """The result of the export step.

    Attributes:
        clips: The number of exported clips, or None without ``--for``.
        report: The lines to print about the export.
        left_out: The number of samples that the export left out.
        failed: The number of clips whose export failed.
    """

    clips: int | None
    report: Sequence[str]
    left_out: int = 0
    failed: int = 0


@dataclass(frozen=True)
class StillsSummary:
    """The result of the step that updates the stills.

    Attributes:
        count: The number of stills that exports get.
        lines: The summary's lines on them.
    """

    count: int = 0
    lines: Sequence[str] = ()


def describe_failure(result: BuildResult) -> str | None:
    """Return why the build as a whole has failed, or None if it has not.

    A build has failed if it has no samples or stills, and either a defect in the code occurred or every entry failed
    (apart from duplicates). A dataset from which footage was taken down never counts as failed.
    """
    reasons = [*result.reasons, *result.photo_reasons]
    failures = [reason for reason in reasons if reason.outcome == "failed"]
    if result.samples or result.stills or not failures:
        return None
    if read_takedown_keys(result.dataset):  # The entries that worked may have been taken down.
        return None
    if defect := next((reason for reason in failures if is_defect(reason.name)), None):
        return (
            f"no samples were made, possibly because of a bug in Faceloom, a library or a measure: {defect.example}; "
            "run `faceloom doctor`, fix the cause, and run the same command again"
        )

    # An entry that a real filter has rejected was processed successfully. A duplicate is rejected without being processed.
    if result.rejected > sum(reason.clips for reason in reasons if reason.name == "duplicate"):
        return None
    remedy = "; fix the cause, and run the same command with --retry-failed" if may_retry(result) else ""
    return f"every video failed, e.g. {failures[0].example}{remedy}"


def may_retry(result: BuildResult) -> bool:
    """Return whether ``--retry-failed`` could help, because a failed entry might pass with the same file.

    Files that are Git LFS pointers or no footage must be replaced instead, and a build notices that by itself.
    """
    errors = {reason.name for reason in (*result.reasons, *result.photo_reasons) if reason.outcome == "failed"}
    return bool(result.failed) and not (errors and errors <= {"LfsPointerError", "NotFootageError"})


def cache_time_breakdown(root: Path, ledger: Sequence[str], breakdown: TimeBreakdown) -> None:
    """Cache a time breakdown that was computed elsewhere, so that :func:`compute_build_result` need not compute it again.

    Args:
        root: The dataset.
        ledger: The checksums of the ledger fragments from which it was computed.
    """
    memoise(root, "time", lambda: asdict(breakdown), ledger)


def _count_outcomes(root: Path) -> dict[str, Any]:
    """Count the outcomes in the ledger of the dataset ``root``.

    Returns:
        A dictionary with four keys. ``clips`` counts the entries by outcome. ``failures`` describes the first failed
        video with each error. ``photos`` counts the photos by rule or error. ``examples`` has the outcome and a
        description of the first photo with each error, of the first duplicate, and of the first without a face.
    """
    photo_counts = Counter[str]()
    photo_rows = dict[str, dict[str, Any]]()
    clip_counts = Counter[str]()
    failure_rows = dict[str, dict[str, Any]]()
    ledger = LedgerTable(root)
    for batch in ledger.iter_batches(_OUTCOME_COLUMNS):
        # `manifest_rows` omits the rows of further samples, so that each entry counts once.
        counts = pc.value_counts(manifest_rows(batch)["outcome"]).to_pylist()
        clip_counts.update({entry["values"]: entry["counts"] for entry in counts})
        is_unkept_photo = pc.and_(are_photos(batch["path"]), pc.not_equal(batch["outcome"], "kept"))
        for row in batch.filter(is_unkept_photo).to_pylist():
            photo_counts[name := row["rule"] or row["error"]] += 1
            if name not in photo_rows and (row["error"] or name in ("duplicate", "no_face")):
                photo_rows[name] = row
        failed_rows = batch.filter(pc.and_not(pc.equal(batch["outcome"], "failed"), is_unkept_photo))

        # Take the first row with each distinct error.
        for row in failed_rows.take(pc.index_in(pc.unique(failed_rows["error"]), failed_rows["error"])).to_pylist():
            failure_rows.setdefault(row["error"], row)

    example_rows = [*failure_rows.values(), *photo_rows.values()]
    examples = {
        row[ROW_COLUMN]: f"{source}: {why_not_kept(row)}"
        for row, source in zip(example_rows, name_sources(ledger.root, example_rows), strict=True)
    }
    failures = {error: examples[row[ROW_COLUMN]] for error, row in failure_rows.items()}
    photo_examples = {name: (row["outcome"], examples[row[ROW_COLUMN]]) for name, row in photo_rows.items()}
    return {"clips": clip_counts, "failures": failures, "photos": photo_counts, "examples": photo_examples}


def _add_cut_times(root: Path, config: CurationConfig, stretch: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of ``stretch`` with the times of the cuts that made its shot too short.

    The dataset caches only one such result, whichever stretch it was computed for. So pass only the dataset's longest
    stretch that was rejected because its shot is too short.
    """
    from faceloom.audit.cuts import look_up_cut_times  # slow to import

    return stretch | {
        CUT_TIMES_KEY: memoise(root, "cuts", lambda: look_up_cut_times(root, config, stretch).get(CUT_TIMES_KEY))
    }


def compute_build_result(request: BuildRequest, exported: int | None) -> BuildResult:
    """Count the outcomes and durations in the complete dataset of ``request``.

    Args:
        exported: The number of exported clips, or None without a target.
    """
    root = request.dataset
    record = DatasetRecord.load_complete(root)
    config = recorded_config(record.config)
    counts = memoise(root, "outcomes", lambda: _count_outcomes(root))
    outcomes = Counter[str](counts["clips"])
    failures = counts["failures"]
    breakdown_fields = memoise(
        root, "time", lambda: asdict(compute_time_breakdown(iter_stretch_batches(root))), record.ledger
    )

    # The cache holds JSON, so turn its dictionaries back into objects.
    breakdown_fields["costs"] = tuple(OutcomeTime(**cost) for cost in breakdown_fields["costs"])
    breakdown = TimeBreakdown(**breakdown_fields)

    reasons = []

    # Give each reason an example: the first failure if it is an error, or else its longest stretch.
    losses = [cost for cost in breakdown.costs if cost.outcome != "kept"]
    for cost, source in zip(losses, name_sources(root, (cost.longest for cost in losses)), strict=True):
        stretch = _add_cut_times(root, config, cost.longest) if cost.rule == SHORT_SHOT_RULE else cost.longest
        time_text = f" at {format_video_time(stretch['t0_s'])}" if stretch["t0_s"] else ""
        example = failures.get(cost.rule) or f"{source}{time_text}: {describe_stretch_outcome(stretch, config)}"
        reasons.append(
            LossReason(cost.outcome, cost.rule, cost.clips, cost.seconds, example, cost.sources, cost.full_seconds)
        )

    # The samples of an entry that was processed again or is no longer listed stay in the tars, but are *replaced* and
    # do not count. `breakdown.estimated` is the number of samples whose position in their entry was not read.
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
        seconds_in=breakdown.seconds,
        seconds_out=breakdown.kept_seconds,
        reasons=tuple(sorted(reasons, key=lambda reason: -reason.seconds)),
        videos=breakdown.sources,
        person_seconds_out=sum((cost.person_seconds for cost in breakdown.costs if cost.outcome == "kept"), 0.0),
        estimated=breakdown.estimated > 0,
        clips_of_unknown_length=breakdown.unmeasured,
        photos=sum(counts["photos"].values()),
        photo_reasons=tuple(
            LossReason(outcome, name, counts["photos"][name], 0.0, example)
            for name, (outcome, example) in counts["examples"].items()
        ),
    )
