"""Resolve ``--hold-out-people``, which splits validation samples off a training dataset without copying it.

The split is fixed when a run begins, and runs that start from its checkpoints continue it. In the run's record,
``held_out`` is then one of ``data``, and ``left_out`` lists the samples that training and validation each skip.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.skipped import LEFT_OUT_KEY
from faceloom.splits.in_place import InPlaceSplit, split_in_place
from faceloom.training.job import Job
from faceloom.training.runs.known_settings import SPLIT_KEY, find_run_record, find_start_record


@dataclass(frozen=True)
class RunSplit:
    """How a run divides one of its datasets into training and validation samples.

    Attributes:
        share: The approximate fraction that is held out.
        by: What is kept together on one side: ``people``, ``sources`` (videos) or ``stretches`` (time spans of a
            video).
        dataset: The index of the split dataset among the run's training data.
        drawn: The samples on each side, if the split was just made for a new run.
    """

    share: float
    by: str
    dataset: int
    drawn: InPlaceSplit | None = None

    def to_record(self) -> dict[str, Any]:
        """Return the split's entry in ``run.json``."""
        return {SPLIT_KEY: {"share": self.share, "by": self.by, "dataset": self.dataset}}


def resolve_run_split(job: Job) -> RunSplit | None:
    """Return the split of a resumed run, or make the one that a new run requests or inherits. Return None if there is
    none.

    Raises:
        UserError: If the options contradict each other or the resumed run, or if the dataset cannot be split.
    """
    if job.hold_out_people and job.held_out is not None:
        raise UserError("--hold-out-people and --held-out both choose the validation data; pass only one of them")
    if job.resume and (resumed_record := find_run_record(job.out)):
        return _restore_split(job, resumed_record)

    # `job.start` is the checkpoint that `--from` names. Unless an option says what to validate on, the new run inherits
    # the fraction of that checkpoint's run, if it trains on the dataset which that run has split.
    parent_record = find_start_record(job.start)
    dataset_index = _find_split_dataset(job.data, parent_record)
    fraction = job.hold_out_people
    if fraction is None and job.held_out is None and dataset_index is not None:
        fraction = parent_record[SPLIT_KEY]["share"]
    if not fraction:
        return None

    # Pass on what the earlier run's training and validation skipped, so that no sample changes to the other side.
    # Without such a run, the first dataset is split.
    parent_skipped = (
        ({}, {})
        if dataset_index is None
        else (parent_record[LEFT_OUT_KEY]["data"], parent_record[LEFT_OUT_KEY]["held_out"])
    )

    # People stay on the side that they had in an earlier split with this fraction. `split_in_place` also looks for such
    # splits among the datasets next to the folder that it is given, so a rehearsal, whose folder lies inside the run's,
    # passes the run's. Nothing is written there.
    new_split = split_in_place(
        job.data[dataset_index or 0], job.out.parent if job.rehearsal else job.out, fraction, parent_skipped
    )
    return RunSplit(fraction, new_split.split.by, dataset_index or 0, new_split)


def refuse_validating_on_data(job: Job) -> None:
    """Raise :class:`UserError` if ``--held-out`` is one of the training datasets, unless a resumed run began that way."""
    run_record = find_run_record(job.out) if job.resume else {}
    if job.held_out is None or SPLIT_KEY in run_record or run_record.get("held_out") == str(job.held_out.absolute()):
        return
    checksum = DatasetRecord.load(job.held_out).checksum
    for root in job.data:
        if DatasetRecord.load(root).checksum == checksum:
            raise UserError(
                f"--held-out {job.held_out} is the same dataset as --data {root}; to validate on a part of it, pass "
                "--hold-out-people 0.1 instead"
            )


def _restore_split(job: Job, record: Mapping[str, Any]) -> RunSplit | None:
    """Return the split in a resumed run's record, if any. Raise :class:`UserError` if the job's options contradict it."""
    split = RunSplit(**record[SPLIT_KEY]) if SPLIT_KEY in record else None
    if split is None:
        if job.hold_out_people:
            raise UserError(
                f"{job.out} was started without --hold-out-people; remove that option, or choose another --out"
            )
    elif job.hold_out_people not in (None, split.share) or job.held_out or len(job.data) != len(record["data"]):
        raise UserError(
            f"{job.out} was started with --hold-out-people {split.share}, and keeps that split; remove --data, --held-out "
            "and --hold-out-people, or choose another --out"
        )
    return split


def _find_split_dataset(data: Sequence[Path], run_record: Mapping[str, Any]) -> int | None:
    """Return the index in ``data`` of the dataset that an earlier run has split, or None if it is not among them.

    The run's skip lists are keyed by checksum. A dataset's checksum changes when videos are added or taken down, and
    ``continues`` lists its earlier ones.
    """
    for dataset_index, dataset_record in enumerate(map(DatasetRecord.load, data if SPLIT_KEY in run_record else ())):
        if run_record[LEFT_OUT_KEY]["held_out"].keys() & {dataset_record.checksum, *dataset_record.continues}:
            return dataset_index
    return None
