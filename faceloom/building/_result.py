"""What went into a build, and what came out."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._request import Request
from faceloom.curation._time.account import account_of
from faceloom.curation._time.reading import stretch_batches
from faceloom.curation._time.words import clock, reason
from faceloom.curation.config import recorded_config
from faceloom.curation.ledger import manifest_rows, read_fragments, read_ledger
from faceloom.curation.notes import why_not_kept
from faceloom.shards.dataset import DatasetRecord, ledger_path

_COLUMNS = ["of_clip", "source_key", "path", "outcome", "error", "message"]


@dataclass(frozen=True)
class Reason:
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
    reasons: tuple[Reason, ...]
    """The one that costs most footage comes first."""
    videos: int = 0
    """The sources. A long one is several ``clips``."""
    person_seconds_out: float = 0.0
    """Like ``seconds_out``, but a second counts once for each person who is kept."""
    estimated: bool = False
    """Whether the seconds are estimates, which needs many clips in which only the best windows were tried."""

    @property
    def ledger(self) -> pa.Table:
        """Outcome and statistics of every clip and further window, read from the dataset."""
        return read_ledger(self.dataset)


def result_of(request: Request, exported: int | None) -> BuildResult:
    """Count the complete dataset of ``request``, one ledger fragment at a time."""
    root = request.dataset
    record = DatasetRecord.load_complete(root)
    config = recorded_config(record.config)
    outcomes: Counter[str] = Counter()
    failures: dict[str, str] = {}
    for fragment in read_fragments([ledger_path(root, part) for part in range(record.manifest.blocks)], _COLUMNS):
        outcomes.update(manifest_rows(fragment)["outcome"].to_pylist())
        for row in fragment.filter(pc.equal(fragment["outcome"], "failed")).to_pylist():
            failures.setdefault(row["error"], f"{row['source_key']}: {why_not_kept(row, config)}")
    account = account_of(stretch_batches(root))
    reasons = []
    for cost in account.costs:
        if cost.outcome != "kept":
            stretch = cost.longest
            when = f" at {clock(stretch['t0_s'])}" if stretch["t0_s"] else ""
            example = failures.get(cost.rule) or f"{stretch['source_key']}{when}: {reason(stretch, config)}"
            reasons.append(Reason(cost.outcome, cost.rule, cost.clips, cost.seconds, example, cost.sources))
    return BuildResult(
        manifest=request.manifest,
        dataset=root,
        audit=request.audit,
        export=None if exported is None else request.export,
        clips=outcomes.total(),
        kept=outcomes["kept"],
        rejected=outcomes["rejected"],
        failed=outcomes["failed"],
        samples=sum(shard.samples for shard in record.shards),
        exported=exported,
        seconds_in=account.seconds,
        seconds_out=account.kept_seconds,
        reasons=tuple(reasons),
        videos=account.sources,
        person_seconds_out=sum((cost.person_seconds for cost in account.costs if cost.outcome == "kept"), 0.0),
        estimated=account.estimated > 0,
    )
