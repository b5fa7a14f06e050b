"""The samples that a run leaves out. They are settled when it begins, so that a review changes no run that is under way."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._reading.files import DatasetFiles, find_earlier, load_records
from faceloom.shards._reading.gaps import TakedownGaps
from faceloom.shards._reading.skipped import LEFT_OUT_KEY, SkippedSamples, read_current_left_out
from faceloom.shards.cache import shared_cache
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names
from faceloom.storage.location import is_remote
from faceloom.training.job import Job
from faceloom.training.run_folder import RECORD, read_record


@dataclass(frozen=True)
class LeftOutSamples:
    """Of the training ``data`` and of the ``held_out`` dataset. A ``note`` says that a new run would leave out more."""

    data: SkippedSamples
    held_out: SkippedSamples
    note: str | None = None

    @classmethod
    def from_job(cls, job: Job) -> "LeftOutSamples":
        """What the run in ``job.out`` has stored, or else what its datasets say now. Raises :class:`UserError`."""
        held_out = [] if job.held_out is None else [job.held_out]
        if not job.resume or RECORD not in file_names(job.out):
            return cls(_now(job, job.data), _now(job, held_out))
        stored = read_record(job.out).get(LEFT_OUT_KEY, {})
        data = stored.get("data", {})
        held = stored.get("held_out", {})
        # A run may go on with another held-out dataset.
        records = (load_records(str(root))[0] for root in held_out)
        is_same = all(each.checksum in held or find_earlier(each, held) for each in records)
        return cls(data, held if is_same else _now(job, held_out), _note(job, data))

    def to_record(self) -> dict[str, dict[str, SkippedSamples]]:
        """Its part of ``run.json``."""
        return {LEFT_OUT_KEY: {"data": self.data, "held_out": self.held_out}}


def _now(job: Job, roots: Sequence[Path]) -> SkippedSamples:
    found: SkippedSamples = {}
    for root in roots:
        DatasetRecord.load(root)  # says best what is wrong with a folder
        cache = shared_cache(job.config.data.cache, job.config.data.cache_mib) if is_remote(root) else None
        found |= read_current_left_out(DatasetFiles(root, cache))
    return found


def _note(job: Job, begun: SkippedSamples) -> str | None:
    try:
        now = _now(job, job.data) if begun else {}
        since = 0
        has_grown = False
        for record in map(DatasetRecord.load, job.data if begun else ()):
            then = find_earlier(record, begun) or record.checksum
            blocks = record.grown_from.get(then, record.manifest.blocks)
            later = _ids(now.get(record.checksum, {}), blocks) - _ids(begun.get(then, {}), blocks)
            since += len(later) - sum(map(TakedownGaps.find(record, then).is_removed, later))
            has_grown |= blocks < record.manifest.blocks
    except UserError:  # the run needs none of these files
        return None
    notes = ["note: the run does not get the samples that were added since it began"] if has_grown else []
    if since:
        notes.append(
            f"note: the run keeps {pluralize(since, 'sample', grouped=True)} that the data has left out since it began; "
            "to train without them, start a new run"
        )
    return "\n".join(notes) or None


def _ids(by_part: dict[str, str], blocks: int) -> set[str]:
    return {clip for part, clips in by_part.items() if int(part) < blocks for clip in clips.split()}
