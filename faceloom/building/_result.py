"""What went into a build, and what came out."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from faceloom.building._request import Request
from faceloom.curation.config import recorded_config
from faceloom.curation.ledger import manifest_rows, read_fragments, read_ledger
from faceloom.curation.notes import why_not_kept
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field

MEASURED_SAMPLES = 2000
"""With more samples than this, the time that they show is estimated from about as many."""
_COLUMNS = ["of_clip", "source_key", "path", "outcome", "rule", "value", "threshold", "error", "message", "duration_s"]


@dataclass(frozen=True)
class Reason:
    """The clips that one rule rejected, or that failed with one error."""

    outcome: str
    """``rejected`` or ``failed``."""
    name: str
    """The rule, or the class of the error."""
    clips: int
    seconds: float
    example: str
    """The first of these clips, and what is wrong with it."""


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
    """The duration of all clips that could be opened."""
    seconds_out: float
    """How much of that the samples show. Where they overlap, it counts once. An estimate above 2000 samples."""
    reasons: tuple[Reason, ...]
    """The one that costs most footage comes first."""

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
    reasons: dict[str, Reason] = {}
    seconds_in = 0.0
    for fragment in read_fragments([ledger_path(root, part) for part in range(record.manifest.blocks)], _COLUMNS):
        for row in manifest_rows(fragment).to_pylist():
            outcome, name, seconds = row["outcome"], row["rule"] or row["error"], row["duration_s"] or 0.0
            outcomes[outcome] += 1
            seconds_in += seconds
            if name:
                so_far = reasons.get(name) or Reason(
                    outcome, name, 0, 0.0, f"{row['source_key']}: {why_not_kept(row, config)}"
                )
                reasons[name] = Reason(outcome, name, so_far.clips + 1, so_far.seconds + seconds, so_far.example)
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
        seconds_in=seconds_in,
        seconds_out=_seconds_shown(root, record),
        reasons=tuple(sorted(reasons.values(), key=lambda reason: (-reason.seconds, -reason.clips))),
    )


def _seconds_shown(root: Path, record: DatasetRecord) -> float:
    shards = [shard for shard in record.shards if shard.samples]
    samples = sum(shard.samples for shard in shards)
    if not samples:
        return 0.0
    clip_s = recorded_config(record.config).export.seconds
    spans = sorted(
        span for shard in shards[:: -(-samples // MEASURED_SAMPLES)] for span in _spans(root, shard.part, clip_s)
    )
    seconds = 0.0
    reached: dict[str, float] = {}
    for source, start_s, end_s in spans:
        start_s = max(start_s, reached.get(source, start_s))
        reached[source] = max(start_s, end_s)
        seconds += reached[source] - start_s
    return seconds * samples / len(spans)


def _spans(root: Path, part: int, clip_s: float) -> Iterator[tuple[str, float, float]]:
    """The source of each sample of a part, and when it begins and ends there. An exported clip lasts ``clip_s``."""
    try:
        index = read_index(index_path(root, part))
        for key in index.keys:
            meta = decode_field("meta.json", read_field(tar_path(root, part), index.entry(key, "meta.json")))
            start_s, end_s = meta["pts_s"][0], meta["pts_s"][-1]
            yield f"{meta['dataset']}/{meta['source_key']}", start_s, start_s + clip_s if clip_s else end_s
    except DamageError as error:
        raise UserError(f"{error}; find all damage with: faceloom verify {root}") from None
