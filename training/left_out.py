"""Determine which samples a training run excludes.

A dataset *leaves out* some of its stored samples, such as those that a reviewer dropped. A run saves this list in its
``run.json`` when it begins, so that a later review does not change a run that is under way.

Samples are listed by the checksum of their dataset, and then by *part*: the files of one *block*, which is a group of
clips that were curated together. A part is named by the number of its block. A *takedown* permanently removes footage
from a dataset.

A dataset's checksum changes when it grows by further blocks or has a takedown, so a saved list may be filed under an
earlier checksum. :func:`find_earlier` returns that one, or None if the list has the current checksum or does not belong
to the dataset. A run keeps reading only the blocks that existed when it began.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.cache import shared_cache
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.files import DatasetFiles, find_earlier, load_records
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.shards.reading.skipped import LEFT_OUT_KEY, SkippedSamples, read_current_left_out
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names
from faceloom.training.job import Job
from faceloom.training.run_folder import RECORD, read_record


@dataclass(frozen=True)
class LeftOutSamples:
    """The samples that a run skips.

    Attributes:
        data: The samples that training skips.
        held_out: The samples that validation skips.
        note: A message for the user if the training data has gained or excluded samples since the run began.
    """

    data: SkippedSamples
    held_out: SkippedSamples
    note: str | None = None

    @classmethod
    def from_job(cls, job: Job) -> "LeftOutSamples":
        """Return the lists that a resumed run has saved, or read the datasets' current lists for a new run.

        Raises:
            UserError: If a dataset or the run's record cannot be read.
        """
        held_out_roots = [] if job.held_out is None else [job.held_out]

        # `resume` may be set although the folder holds no run yet, and the run is then new.
        if not job.resume or RECORD not in file_names(job.out):
            return cls(_read_current_lists(job, job.data), _read_current_lists(job, held_out_roots))

        stored_lists = read_record(job.out).get(LEFT_OUT_KEY, {})
        train_skipped = stored_lists.get("data", {})
        val_skipped = stored_lists.get("held_out", {})
        # A run may be resumed with another held-out dataset, to which the saved list does not apply.
        records = (load_records(str(root))[0] for root in held_out_roots)
        is_same_held_out = all(
            record.checksum in val_skipped or find_earlier(record, val_skipped) for record in records
        )
        return cls(
            train_skipped,
            val_skipped if is_same_held_out else _read_current_lists(job, held_out_roots),
            _describe_data_changes(job, train_skipped),
        )

    def to_record(self) -> dict[str, dict[str, SkippedSamples]]:
        """Return the entry that stores these lists in ``run.json``."""
        return {LEFT_OUT_KEY: {"data": self.data, "held_out": self.held_out}}


def _read_current_lists(job: Job, roots: Sequence[Path]) -> SkippedSamples:
    """Return the samples that a new run would leave out of the datasets at ``roots``."""
    left_out: SkippedSamples = {}
    for root in roots:
        # This is called only because it gives the clearest error for a folder that is not a dataset.
        DatasetRecord.load(root)
        cache = shared_cache(job.config.data.cache, job.config.data.cache_mib) if is_remote(root) else None
        left_out |= read_current_left_out(DatasetFiles(root, cache))
    return left_out


def _describe_data_changes(job: Job, initial_lists: SkippedSamples) -> str | None:
    """Return a note if samples were added to the training data, or left out of it, since the run began.

    Args:
        initial_lists: The left-out samples that the run saved when it began.

    Returns:
        None if there is nothing to report, or if the datasets cannot be read.
    """
    try:
        # A record without saved lists gives nothing to compare with, so no dataset is read.
        current_lists = _read_current_lists(job, job.data) if initial_lists else {}
        num_newly_left_out = 0
        has_grown = False
        for record in map(DatasetRecord.load, job.data if initial_lists else ()):
            initial_checksum = find_earlier(record, initial_lists) or record.checksum

            # `grown_from` maps earlier checksums to the number of blocks that the dataset had then. Only these blocks
            # are compared, because the run reads no others.
            num_initial_blocks = record.grown_from.get(initial_checksum, record.manifest.blocks)
            newly_left_out = _collect_clip_ids(
                current_lists.get(record.checksum, {}), num_initial_blocks
            ) - _collect_clip_ids(initial_lists.get(initial_checksum, {}), num_initial_blocks)

            # Samples that were taken down do not count, because the run no longer gets them either.
            num_newly_left_out += len(newly_left_out) - sum(
                map(TakedownGaps.find(record, initial_checksum).is_removed, newly_left_out)
            )
            has_grown |= num_initial_blocks < record.manifest.blocks
    except UserError:  # The files are read only for this note, so the run can continue without them.
        return None
    notes = ["note: this run does not use the samples that were added after it started"] if has_grown else []
    if num_newly_left_out:
        notes.append(
            f"note: this run still uses {pluralize(num_newly_left_out, 'sample', grouped=True)} that the dataset has "
            "excluded since the run started; to train without them, start a new run"
        )
    return "\n".join(notes) or None


def _collect_clip_ids(clip_ids_by_part: dict[str, str], num_blocks: int) -> set[str]:
    """Return the clip ids listed for the first ``num_blocks`` parts. Each part has one space-separated string of ids."""
    return {
        clip_id for part, clip_ids in clip_ids_by_part.items() if int(part) < num_blocks for clip_id in clip_ids.split()
    }
