"""The split of ``--hold-out-people``. It is settled when a run begins, and its branches continue it.

In ``run.json``, ``held_out`` is then one of ``data``, and ``left_out`` lists for each side all samples that it lacks.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.managing._splitting.in_place import InPlaceSplit, split_in_place
from faceloom.shards._reading.skipped import LEFT_OUT_KEY
from faceloom.shards.dataset import DatasetRecord
from faceloom.training._steering.known import SPLIT_KEY, find_run_record, find_start_record
from faceloom.training.job import Job


@dataclass(frozen=True)
class RunSplit:
    """About ``share`` of ``data[dataset]`` is held out, ``by`` people, sources or stretches. A new run has ``drawn`` it."""

    share: float
    by: str
    dataset: int
    drawn: InPlaceSplit | None = None

    def to_record(self) -> dict[str, Any]:
        """Its part of ``run.json``."""
        return {SPLIT_KEY: {"share": self.share, "by": self.by, "dataset": self.dataset}}


def resolve_run_split(job: Job) -> RunSplit | None:
    """Find the split that the run has, or draw the one that it asks for. Raises :class:`UserError` if they differ."""
    if job.hold_out_people and job.held_out is not None:
        raise UserError("--hold-out-people and --held-out both say what to validate on; leave one out")
    if job.resume and (begun := find_run_record(job.out)):
        return _keep_begun(job, begun)
    parent = find_start_record(job.start)
    number = _find_split_dataset(job.data, parent)
    share = job.hold_out_people
    if share is None and job.held_out is None and number is not None:
        share = parent[SPLIT_KEY]["share"]
    if not share:
        return None
    before = ({}, {}) if number is None else (parent[LEFT_OUT_KEY]["data"], parent[LEFT_OUT_KEY]["held_out"])
    drawn = split_in_place(job.data[number or 0], job.data, job.out.parent if job.rehearsal else job.out, share, before)
    return RunSplit(share, drawn.split.by, number or 0, drawn)


def _keep_begun(job: Job, record: Mapping[str, Any]) -> RunSplit | None:
    split = RunSplit(**record[SPLIT_KEY]) if SPLIT_KEY in record else None
    if split is None:
        if job.hold_out_people:
            raise UserError(f"{job.out} began without --hold-out-people; leave it out, or choose another --out")
    elif job.hold_out_people not in (None, split.share) or job.held_out or len(job.data) != len(record["data"]):
        raise UserError(
            f"{job.out} began with --hold-out-people {split.share}, and keeps that split; leave out --data, --held-out and "
            "--hold-out-people, or choose another --out"
        )
    return split


def _find_split_dataset(data: Sequence[Path], run: Mapping[str, Any]) -> int | None:
    """The number of the dataset that ``run`` has split, if it is among ``data``."""
    for number, record in enumerate(map(DatasetRecord.load, data if SPLIT_KEY in run else ())):
        if run[LEFT_OUT_KEY]["held_out"].keys() & {record.checksum, *record.continues}:
            return number
    return None
