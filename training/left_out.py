"""Determine which samples a training run excludes.

A dataset leaves out some of its stored samples, such as those that a reviewer dropped. A run saves this list in its
``run.json`` when it begins, so that a later review does not change a run that is under way. The run also adds to the
list the samples whose footage is in its validation data, those that duplicate footage which it reads from another of
its datasets, and those whose footage a reviewer has dropped in another of its datasets.

Samples are listed by the checksum of their dataset, and then by the number of their block.

A dataset's checksum changes when it grows by further blocks or has a takedown, so a saved list may be filed under an
earlier checksum. :func:`find_earlier` returns that earlier checksum, or None if the list has the current checksum or
does not belong to the dataset. A run keeps reading only the blocks that existed when it began.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.reading.mix.copies import find_cross_dataset_copies
from faceloom.shards.cache import shared_cache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.format.unfinished import refuse_unfinished_build
from faceloom.shards.reading.files import DatasetFiles, find_earlier, load_records
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.shards.reading.skipped import LEFT_OUT_KEY, SkippedSamples, read_current_left_out, serialise_skipped
from faceloom.splits.earlier_sides import HELD_OUT_SUFFIX
from faceloom.splits.in_place import InPlaceSplit, list_skipped_ids
from faceloom.splits.overlap import SampleSet, mask_shared_footage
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
        note: A message for the user. For a new run, it says what was excluded because of other datasets. For a resumed
            one, it says whether the training data has gained or excluded samples since the run began.
    """

    data: SkippedSamples
    held_out: SkippedSamples
    note: str | None = None

    @classmethod
    def from_job(cls, job: Job, new_split: InPlaceSplit | None = None) -> "LeftOutSamples":
        """Return the lists that a resumed run has saved, or work them out for a new run.

        Args:
            new_split: The split that ``--hold-out-people`` has just made, if any.

        Raises:
            UserError: If a dataset or the run's record cannot be read, if a new run's build is unfinished, if nothing is
                left of a training dataset, or if a resumed run trains on the footage of its new validation data.
        """
        held_out_roots = [] if job.held_out is None else [job.held_out]

        # `resume` may be set although the folder holds no run yet, and the run is then new.
        if not job.resume or RECORD not in file_names(job.out):
            for root in dict.fromkeys([*job.data, *held_out_roots]):
                refuse_unfinished_build(root, DatasetRecord.load_complete(root).checksum)
            if new_split:
                train_skipped = dict(new_split.data)
                val_skipped = new_split.held_out
            else:
                train_skipped = _read_current_lists(job, job.data)
                val_skipped = _read_current_lists(job, held_out_roots)
            notes = []
            for table, rows, reason in _iter_shared_samples(job.data, None if new_split else job.held_out):
                notes.append(_skip_samples(train_skipped, table, rows, reason))
            return cls(train_skipped, val_skipped, "\n".join(filter(None, notes)) or None)

        run_record = read_record(job.out)
        stored_lists = run_record.get(LEFT_OUT_KEY, {})
        train_skipped = stored_lists.get("data", {})
        val_skipped = stored_lists.get("held_out", {})
        # A run may be resumed with another held-out dataset, to which the saved list does not apply.
        records = (load_records(str(root))[0] for root in held_out_roots)
        is_same_held_out = all(
            record.checksum in val_skipped or find_earlier(record, val_skipped) for record in records
        )
        if job.held_out and not is_same_held_out and str(job.held_out.absolute()) != run_record.get("held_out"):
            _refuse_trained_footage(job, job.held_out, train_skipped)
        return cls(
            train_skipped,
            val_skipped if is_same_held_out else _read_current_lists(job, held_out_roots),
            _describe_data_changes(job, train_skipped),
        )

    def to_record(self) -> dict[str, dict[str, SkippedSamples]]:
        """Return the entry that stores these lists in ``run.json``."""
        return {LEFT_OUT_KEY: {"data": self.data, "held_out": self.held_out}}


def _iter_shared_samples(data: Sequence[Path], held_out: Path | None) -> Iterator[tuple[SampleTable, pa.Table, str]]:
    """Yield the samples that training must skip because their footage is also in another dataset of the run.

    Each item has a training dataset's table, the rows of such samples in it, and the reason as a phrase.
    """
    if held_out is not None:
        for samples in _iter_held_out_samples(data, held_out):
            yield samples.table, samples.rows, f"whose footage is in the held-out set {held_out}"

    # A dataset that is listed twice is not a copy of itself.
    tables = list({table.record.checksum: table for table in map(SampleTable, data if len(data) > 1 else ())}.values())
    for index, copies in find_cross_dataset_copies(dict(enumerate(tables))).items():
        yield tables[index], copies.barred, "whose footage was dropped in another dataset"
        yield tables[index], copies.redundant, "whose footage another dataset supplies"


def _iter_held_out_samples(data: Sequence[Path], held_out: Path) -> Iterator[SampleSet]:
    """Yield, for each training dataset that needs comparing, its samples whose footage is in the validation dataset."""
    held_out_record = DatasetRecord.load(held_out)
    origin = held_out_record.config.get("repacked_from", {})
    held_out_samples = None
    for root in data:
        # Two cases need no comparison. If the validation dataset is this very dataset, the run has split it, and its
        # lists already separate the two sides. And `faceloom shards repack --hold-out-people` writes two datasets, NAME
        # and NAME-held-out, with the same `repacked_from`. These halves share no footage, and may be too large to
        # compare at every start.
        record = DatasetRecord.load(root)
        has_same_split = "hold_out_people" in origin and record.config.get("repacked_from") == origin
        is_other_half = has_same_split and held_out.name == root.name + HELD_OUT_SUFFIX
        if record.checksum == held_out_record.checksum or is_other_half:
            continue
        held_out_samples = held_out_samples or SampleSet.from_dataset(held_out)
        samples = SampleSet.from_dataset(root)
        yield samples.filter(mask_shared_footage(samples, held_out_samples))


def _skip_samples(skipped: SkippedSamples, table: SampleTable, rows: pa.Table, reason: str) -> str | None:
    """Add samples to a dataset's entry in ``skipped``, and return a line that reports those that were new, if any.

    Raises:
        UserError: If the dataset would have no sample left.
    """
    if not len(rows):
        return None
    stored_rows = table.read(["part", "clip_id"], "stored")
    was_skipped = np.asarray(pc.is_in(stored_rows["clip_id"], list_skipped_ids(skipped, table.record)), bool)
    is_skipped = was_skipped | np.asarray(pc.is_in(stored_rows["clip_id"], rows["clip_id"]), bool)
    if not (num_new := int(is_skipped.sum() - was_skipped.sum())):
        return None
    samples_text = f"{pluralize(num_new, 'sample', grouped=True)} {reason}"
    if is_skipped.all():
        raise UserError(f"{table.root} has nothing to train on but {samples_text}; train without one of these datasets")
    skipped |= serialise_skipped(table.record.checksum, group_ids_by_block(stored_rows.filter(is_skipped)))
    return f"excluded from {table.root}: {samples_text}"


def _refuse_trained_footage(job: Job, held_out: Path, skipped: SkippedSamples) -> None:
    """Raise :class:`UserError` if a resumed run, whose samples are fixed, trains on footage of a validation dataset."""
    for samples in _iter_held_out_samples(job.data, held_out):
        is_skipped = pc.is_in(samples.rows["clip_id"], list_skipped_ids(skipped, samples.table.record))
        if not pc.all(is_skipped, min_count=0).as_py():
            raise UserError(
                f"--held-out {held_out}: {job.out} trains on some of this footage, which is also in {samples.table.root}; "
                "pass another dataset, or start a new run"
            )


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


def _collect_clip_ids(clip_ids_by_block: dict[str, str], num_blocks: int) -> set[str]:
    """Return the sample ids listed for the first ``num_blocks`` blocks. Each block has one space-separated string of ids."""
    return {
        clip_id
        for block, clip_ids in clip_ids_by_block.items()
        if int(block) < num_blocks
        for clip_id in clip_ids.split()
    }
