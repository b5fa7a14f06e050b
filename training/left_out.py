"""Determine which samples a training run excludes.

A new run asks :func:`find_usable_samples`, and saves the answer in its ``run.json``, so that a later review does not
change a run that is under way.

Samples are listed by the checksum of their dataset, and then by the number of their block.

A dataset's checksum changes when it grows by further blocks or has a takedown, so a saved list may be filed under an
earlier checksum. :func:`find_earlier` returns that earlier checksum, or None if the list has the current checksum or
does not belong to the dataset. A run keeps reading only the blocks that existed when it began.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.reading.files import find_earlier, load_records
from faceloom.shards.reading.gaps import TakedownGaps
from faceloom.shards.reading.skipped import LEFT_OUT_KEY, SkippedSamples, serialise_skipped
from faceloom.splits.in_place import InPlaceSplit, list_skipped_ids
from faceloom.storage.whole_files import file_names
from faceloom.training.job import Job
from faceloom.training.run_folder import RECORD, read_record
from faceloom.usable.held_out import HeldOutSamples
from faceloom.usable.samples import UsableSamples, find_usable_samples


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
            return cls._for_new_run(job, new_split)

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
            val_skipped if is_same_held_out else _find_validation_skips(job, held_out_roots[0]),
            _describe_data_changes(job, train_skipped),
        )

    @classmethod
    def _for_new_run(cls, job: Job, split: InPlaceSplit | None) -> "LeftOutSamples":
        """Work out the lists of a new run. Those of a split apply in addition."""
        root = job.held_out if split is None else split.held_out_samples.table.root
        results = find_usable_samples(
            _open_distinct(job.data),
            held_out=None if root is None else HeldOutSamples(root, job.data, split),
            others=[] if split or root is None else [root],
            is_thorough=True,
        )
        train_skipped: SkippedSamples = {}
        notes = []
        for usable in results:
            train_skipped |= (skipped := _list_skipped(usable, split.data if split else {}))
            table = usable.table
            if usable.exclusions and len(list_skipped_ids(skipped, table.record)) == table.count("stored"):
                raise UserError(
                    f"{table.root} has nothing to train on but {' and '.join(usable.exclusions)}; train without one of "
                    "these datasets"
                )
            notes += [f"excluded from {table.root}: {phrase}" for phrase in usable.exclusions]
        val_skipped = {} if root is None else _find_validation_skips(job, root, split)
        return cls(train_skipped, val_skipped, "\n".join(notes) or None)

    def to_record(self) -> dict[str, dict[str, SkippedSamples]]:
        """Return the entry that stores these lists in ``run.json``."""
        return {LEFT_OUT_KEY: {"data": self.data, "held_out": self.held_out}}


def _open_distinct(roots: Sequence[Path]) -> list[SampleTable]:
    """Open the tables of complete datasets. One that is listed twice is opened once, as it is not a copy of itself."""
    tables = (SampleTable(root, DatasetRecord.load_complete(root)) for root in roots)
    return list({table.record.checksum: table for table in tables}.values())


def _list_skipped(usable: UsableSamples, also_skipped: SkippedSamples) -> SkippedSamples:
    """Return the samples of a dataset that may not be used, together with those that ``also_skipped`` lists for it."""
    checksum = usable.table.record.checksum
    ids_by_block = group_ids_by_block(usable.left_out)
    for block, ids in also_skipped.get(checksum, {}).items():
        ids_by_block[int(block)] = " ".join(sorted({*ids.split(), *ids_by_block.get(int(block), "").split()}))
    return serialise_skipped(checksum, ids_by_block)


def _find_validation_skips(job: Job, root: Path, split: InPlaceSplit | None = None) -> SkippedSamples:
    """Return the samples that validation skips in the dataset ``root``, of which it may get only one side of a split."""
    others = [other for other in job.data if other != root]
    (usable,) = find_usable_samples(_open_distinct([root]), others=others, is_thorough=True)
    return _list_skipped(usable, split.held_out if split else {})


def _refuse_trained_footage(job: Job, held_out: Path, skipped: SkippedSamples) -> None:
    """Raise :class:`UserError` if a resumed run, whose samples are fixed, trains on what a validation dataset holds out."""
    held_out_samples = HeldOutSamples(held_out, job.data)
    for table in _open_distinct(job.data):
        rows, _ = held_out_samples.find_shared(table)
        if not pc.all(pc.is_in(rows["clip_id"], list_skipped_ids(skipped, table.record)), min_count=0).as_py():
            raise UserError(
                f"--held-out {held_out}: {job.out} trains on some of this footage or its people, in {table.root}; "
                "pass another dataset, or start a new run"
            )


def _describe_data_changes(job: Job, initial_lists: SkippedSamples) -> str | None:
    """Return a note if samples were added to the training data, or left out of it, since the run began.

    Args:
        initial_lists: The left-out samples that the run saved when it began.

    Returns:
        None if there is nothing to report, or if the datasets cannot be read.
    """
    try:
        # A record without saved lists gives nothing to compare with, so no dataset is read.
        current_lists: SkippedSamples = {}
        for usable in find_usable_samples(_open_distinct(job.data) if initial_lists else [], work="update"):
            current_lists |= _list_skipped(usable, {})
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
