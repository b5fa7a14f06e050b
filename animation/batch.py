"""Animates many pairs on a Ray cluster, with one pool of workers and a table of results that is correct at any moment.

For the engine, each pair is a block. A worker writes the pair's video, whole or not at all; then the driver writes its row.
:mod:`faceloom.runtime.engine` handles calls, lost workers and deadlines.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import ray

from faceloom import revisions
from faceloom.animation.animate_config import AnimateConfig
from faceloom.animation.checkpoint import checkpoint_digest, find_checkpoint
from faceloom.animation.out_of_memory import OutOfMemoryError
from faceloom.animation.pairs import Row
from faceloom.animation.results import Outcome, _read_settings, read_results, still_holds, write_results
from faceloom.animation.worker import AnimateWorker
from faceloom.curation.footage.mp4 import is_video
from faceloom.errors import UserError
from faceloom.evaluation._held_out.folder import is_sample_file
from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime._runner import SinglePoolRunner
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, Loss
from faceloom.runtime.progress import Progress
from faceloom.runtime.workers import pool_size, refuse_unreserved_gpu
from faceloom.shards._reading.local_copy import local_model
from faceloom.storage._whole_files import make_folder, remove_temporaries
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwriting import refuse_foreign

LEASE = "driver.animate.json"
_REMEDIES = {
    "DeadlineExceeded": "raise batch.deadline_s, or use a shorter driving video",
    "WorkerDied": "it may have run out of memory: lower batch.workers, set load.tiling=true, or re-encode the pair's files",
    "": "fix the machine and run the same command again",
}


@dataclass(frozen=True)
class BatchPlan:
    """A batch that is ready to start: the requested pairs, and those that an earlier run has finished."""

    checkpoint: str
    config: AnimateConfig
    rows: tuple[Row, ...]
    folder: Path
    run: Mapping[str, str]
    """What determines the videos apart from their pairs: revision of the code, checkpoint, settings."""
    done: Mapping[str, Mapping[str, Any]]
    """Rows of earlier results that are still valid, by name."""

    @property
    def left(self) -> tuple[Row, ...]:
        """The pairs that still have to be animated."""
        return tuple(row for row in self.rows if row.name not in self.done)


def plan_batch(checkpoint: AnyPath, config: AnimateConfig, rows: list[Row], folder: AnyPath) -> BatchPlan:
    """Plan a batch. A pair is done if ``folder`` has its complete video and the video is newer than its files.

    Raises :class:`UserError` if the folder cannot be created, if its videos were made differently, or if a file in the way
    was not made by Faceloom.
    """
    checkpoint = location(checkpoint)
    folder = location(folder)
    refuse_unreserved_gpu(config.load.device, config.batch.gpus, device_key="load.device", gpus_key="batch.gpus")
    folder = folder.absolute()
    try:
        make_folder(folder)
    except OSError as error:
        raise UserError(f"cannot create {folder}: {error.strerror}; choose another --out") from None
    if (begun := _read_settings(folder).get("portrait")) and "keep_look" not in config.portrait.model_fields_set:
        portrait = config.portrait.model_copy(update={"keep_look": begun.get("keep_look", False)})
        config = config.model_copy(update={"portrait": portrait})
    deciding = config.model_dump(
        mode="json",
        exclude={
            "batch": {"workers", "cpus", "gpus", "deadline_s", "wait_s"},
            "load": {"device"},
            "seed": True,
            "app": True,
        },
    )
    for name in ("offload", "tiling"):
        # `auto` is recorded as the former default, so that a batch of the first release can be resumed.
        deciding["load"][name] = deciding["load"][name] not in ("auto", False) and deciding["load"][name]
    siglip = config.load.siglip_model
    if config.fps is not None and config.fps > find_checkpoint(checkpoint, siglip, config.load.adapter).trained_on.fps:
        deciding["interpolated"] = True  # the first release had the model make these frames, too
    if adapter := config.load.adapter:
        deciding["load"]["adapter"] = checkpoint_digest(Path(local_model(adapter)))
        if "://" not in adapter:  # workers have another working directory
            load = config.load.model_copy(update={"adapter": str(Path(adapter).absolute())})
            config = config.model_copy(update={"load": load})
    if siglip and Path(siglip).is_dir():
        load = config.load.model_copy(update={"siglip_model": str(Path(siglip).absolute())})
        config = config.model_copy(update={"load": load})
    samples = [is_sample_file(row.portrait) and is_sample_file(row.driving) for row in rows]
    # A begun batch keeps its timing, so that its scores are not a mix of two.
    if (_read_settings(folder) or {"timed_as_samples": any(samples)}).get("timed_as_samples"):
        deciding["timed_as_samples"] = True
        rows = [replace(row, _is_sample=is_sample) for row, is_sample in zip(rows, samples, strict=True)]
    run = {
        "faceloom": revisions.ANIMATION,
        "checkpoint": checkpoint_digest(checkpoint),
        "config": json.dumps(deciding, sort_keys=True),
    }
    earlier = read_results(folder, run)
    done = {
        row.name: earlier[row.name]
        for row in rows
        if row.name in earlier and still_holds(earlier[row.name], row, folder)
    }
    plan = BatchPlan(str(checkpoint.absolute()), config, tuple(rows), folder, run, done)
    given = {path.resolve() for row in rows for path in (row.portrait, row.driving)}
    for row in plan.left:
        out = row.pair(folder).out
        refuse_foreign(out, is_video, inputs=[out] if out.resolve() in given else ())
    return plan


class BatchRunner(SinglePoolRunner[Row, Outcome]):
    """Runs a :class:`BatchPlan` on the Ray cluster that this process is connected to."""

    _label = "animated"

    def __init__(self, plan: BatchPlan, workers: int, report: Callable[[Progress], None]) -> None:
        super().__init__("animate", plan.folder / LEASE, plan.folder, report, Progress(len(plan.rows), len(plan.done)))
        self._plan = plan
        self._workers = workers
        self._cells: dict[str, Mapping[str, Any]] = dict(plan.done)

    def run(self) -> list[Mapping[str, Any]]:
        """Animate every pair that is left; returns the rows of the table, in the order of the batch.

        Raises :class:`UserError` if another driver is using the folder, if workers cannot start, or if the table cannot be
        written. Finished videos are kept, and the same command resumes the batch.
        """
        with self._watch:
            remove_temporaries(self._plan.folder)
            try:
                self._engine().run()
            finally:
                # Workers that died while writing may have left temporary files. Nobody writes any more.
                remove_temporaries(self._plan.folder)
        return self._rows()

    def identity(self, row: Row) -> str:
        """The pair's name, which is unique."""
        return row.name

    def given_up(self, row: Row, _outcome: Outcome | None, loss: Loss) -> Outcome:
        """The ``failed`` outcome of a pair that the engine gave up."""
        remedies = dict(_REMEDIES)
        if loss.error == OutOfMemoryError.__name__:
            remedies[loss.error] = OutOfMemoryError(loss.told).remedy
        return self._make_failed_result(row, Failure("worker", loss.error, loss.message("pair", remedies)))

    def _make_failed_result(self, row: Row, failure: Failure) -> Outcome:
        return Outcome(row, None, failure, 0.0)

    def _commit(self, _block: int, outcomes: list[Outcome], _payloads: list[ray.ObjectRef]) -> None:
        self._cells |= {outcome.row.name: outcome.cells() for outcome in outcomes}
        write_results(self._plan.folder, self._rows(), self._plan.run)

    def _rows(self) -> list[Mapping[str, Any]]:
        return [self._cells[row.name] for row in self._plan.rows if row.name in self._cells]

    def _engine(self) -> Engine[Row, Outcome]:
        plan = self._plan
        batch = self._plan.config.batch
        arguments = plan.checkpoint, ray.put(plan.config), str(plan.folder)
        blocks = ((number, [row]) for number, row in enumerate(plan.left))
        size = partial(batch_pool_size, plan.config)
        return self._make_single_pool_engine(
            "animation",
            blocks,
            lambda: apply_placement(AnimateWorker, num_cpus=batch.cpus, num_gpus=batch.gpus).remote(*arguments),
            "animate",
            batch,
            size,
            wait_s=batch.wait_s,
            workers=self._workers,
            files=lambda row: [str(row.portrait), str(row.driving)],
        )


def batch_pool_size(config: AnimateConfig, resources: Mapping[str, float]) -> int:
    """How many workers fit into a cluster with ``resources``; see :func:`faceloom.runtime.workers.pool_size`."""
    return pool_size(config.batch, resources, worker="an animation worker", section="batch")
