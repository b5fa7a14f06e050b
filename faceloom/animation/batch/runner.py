"""Animate many pairs of a portrait and a driving video on a Ray cluster, with one pool of workers.

A worker writes a pair's video atomically. The process that runs the command (the *driver*) then adds the pair's row to
the table of results. The table is therefore correct at any moment, and an interrupted batch can be resumed.

:mod:`faceloom.runtime.engine` makes the calls to the workers, and handles lost workers and deadlines. Each pair is
committed as a block of its own. A worker is *lost* if it dies, misses its deadline or raises an error, such as running
out of memory. The engine then retries the pair, and *gives it up* after repeated losses.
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
from faceloom.animation.batch.pairs import Row
from faceloom.animation.batch.results import Outcome, is_result_valid, read_results, read_settings, write_results
from faceloom.animation.batch.worker import AnimateWorker
from faceloom.animation.checkpoint import checkpoint_digest, find_checkpoint
from faceloom.animation.out_of_memory import OutOfMemoryError
from faceloom.evaluation.held_out.folder import is_sample_file
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, Loss, make_write_error
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.pools.workers import pool_size, refuse_unreserved_gpu
from faceloom.runtime.progress import Progress
from faceloom.runtime.runner import SinglePoolRunner
from faceloom.shards.reading.local_copy import local_model
from faceloom.storage.location import AnyPath, location
from faceloom.storage.overwrite_guard import refuse_foreign
from faceloom.storage.whole_files import make_folder, remove_temporaries
from faceloom.video.mp4 import is_video

LEASE = "driver.animate.json"
"""The name of the lock file in the output folder, which keeps a second driver out."""
_REMEDIES = {
    "DeadlineExceeded": "raise batch.deadline_s, or use a shorter driving video",
    "WorkerDied": "it may have run out of memory: lower batch.workers, set load.tiling=true, or re-encode the pair's files",
    "": "fix the machine and run the same command again",
}
"""Advice for the user, keyed by the way in which a worker was lost. The empty key covers all other errors."""


@dataclass(frozen=True)
class BatchPlan:
    """A batch that is ready to start: the requested pairs, and those that an earlier run has finished.

    Attributes:
        rows: All requested pairs.
        folder: The output folder.
    """

    checkpoint: str
    config: AnimateConfig
    rows: tuple[Row, ...]
    folder: Path
    run: Mapping[str, str]
    """What determines the videos apart from their inputs: the code's revision, the checkpoint's digest and the settings."""
    done: Mapping[str, Mapping[str, Any]]
    """The rows of an earlier table of results that are still valid, keyed by the pair's name."""

    @property
    def remaining(self) -> tuple[Row, ...]:
        """The pairs that still have to be animated."""
        return tuple(row for row in self.rows if row.name not in self.done)


def plan_batch(checkpoint: AnyPath, config: AnimateConfig, rows: list[Row], folder: AnyPath) -> BatchPlan:
    """Create the output folder, and work out which pairs still have to be animated.

    A pair is done if the folder's table of results lists it as animated with the same input paths and seed, and its
    video exists and is no older than its inputs.

    Raises:
        UserError: If the device is ``cuda`` but workers reserve no GPU, if the folder cannot be created, if its table
            cannot be read, if its videos were made with other code, weights or settings, or if a file that would be
            overwritten is an input or was not made by Faceloom.
    """
    checkpoint = location(checkpoint)
    folder = location(folder)
    refuse_unreserved_gpu(config.load.device, config.batch.gpus, device_key="load.device", gpus_key="batch.gpus")
    folder = folder.absolute()
    try:
        make_folder(folder)
    except OSError as error:
        raise make_write_error(folder, error, "choose another --out") from None

    config = _restore_keep_look(config, folder)
    output_settings = _collect_output_settings(checkpoint, config)
    config = _make_model_paths_absolute(config)

    sample_flags = [is_sample_file(row.portrait) and is_sample_file(row.driving) for row in rows]
    # Evaluation samples from a held-out dataset, which are recognised by their paths, get the timing of training: the
    # portrait takes the place of driving frame 0 instead of preceding it (see `faceloom.animation.windows`). A new
    # batch records `timed_as_samples` if it has any such pair. A batch that has begun follows its recorded settings
    # instead, so that its evaluation scores do not mix both timings.
    if (read_settings(folder) or {"timed_as_samples": any(sample_flags)}).get("timed_as_samples"):
        output_settings["timed_as_samples"] = True
        rows = [replace(row, is_sample=is_sample) for row, is_sample in zip(rows, sample_flags, strict=True)]

    run = {
        "faceloom": revisions.ANIMATION,
        "checkpoint": checkpoint_digest(checkpoint),
        "config": json.dumps(output_settings, sort_keys=True),
    }
    valid_results = _read_valid_results(folder, run, rows)
    plan = BatchPlan(str(checkpoint.absolute()), config, tuple(rows), folder, run, valid_results)
    _check_overwrites(plan)
    return plan


def _restore_keep_look(config: AnimateConfig, folder: Path) -> AnimateConfig:
    """Return the settings with the ``keep_look`` of the batch that has begun in the folder, unless the user has set it.

    ``portrait.keep_look`` changes how a portrait is cropped and blended, so all videos of a batch must agree on it. It
    is on by default, but is recorded only if it is on, so recorded settings without it mean False.
    """
    saved_portrait_settings = read_settings(folder).get("portrait")
    if not saved_portrait_settings or "keep_look" in config.portrait.model_fields_set:
        return config
    portrait_config = config.portrait.model_copy(update={"keep_look": saved_portrait_settings.get("keep_look", False)})
    return config.model_copy(update={"portrait": portrait_config})


def _collect_output_settings(checkpoint: Path, config: AnimateConfig) -> dict[str, Any]:
    """Return the settings that affect the videos, which must match those of an earlier run in the same folder.

    The seed is left out because each row records its own. An adapter is represented by its digest, for which a remote
    one is downloaded.
    """
    output_settings = config.model_dump(
        mode="json",
        exclude={
            "batch": {"workers", "cpus", "gpus", "deadline_s", "wait_s"},
            "load": {"device", "compile"},
            "seed": True,
            "app": True,
        },
    )
    load_settings = output_settings["load"]
    for name in ("offload", "tiling"):
        # The table of results records `auto` as False, so a batch can be resumed with either.
        if load_settings[name] in ("auto", False):
            load_settings[name] = False

    adapter = config.load.adapter
    if (
        config.fps is not None
        and config.fps > find_checkpoint(checkpoint, config.load.siglip_model, adapter).trained_on.fps
    ):
        # Frames above the model's rate are interpolated. A table without this entry lists videos whose frames were all
        # generated, and is refused so that no batch has both kinds.
        output_settings["interpolated"] = True
    if adapter:
        load_settings["adapter"] = checkpoint_digest(Path(local_model(adapter)))
    return output_settings


def _make_model_paths_absolute(config: AnimateConfig) -> AnimateConfig:
    """Return the settings with absolute paths to a local adapter and SigLIP model.

    Workers need these, because they have another working directory.
    """
    adapter = config.load.adapter
    if adapter and "://" not in adapter:
        load_config = config.load.model_copy(update={"adapter": str(Path(adapter).absolute())})
        config = config.model_copy(update={"load": load_config})
    siglip_model = config.load.siglip_model
    if siglip_model and Path(siglip_model).is_dir():
        load_config = config.load.model_copy(update={"siglip_model": str(Path(siglip_model).absolute())})
        config = config.model_copy(update={"load": load_config})
    return config


def _read_valid_results(folder: Path, run: Mapping[str, str], rows: list[Row]) -> dict[str, dict[str, Any]]:
    """Return the rows of the folder's table of results that are still valid for the requested pairs, keyed by name.

    Raises:
        UserError: If the table cannot be read, or if its videos were made with other code, weights or settings.
    """
    earlier_results = read_results(folder, run)
    return {
        row.name: earlier_results[row.name]
        for row in rows
        if row.name in earlier_results and is_result_valid(earlier_results[row.name], row, folder)
    }


def _check_overwrites(plan: BatchPlan) -> None:
    """Raise :class:`UserError` if a remaining pair's video would replace an input, or a non-empty file that Faceloom did
    not write.
    """
    input_paths = {path.resolve() for row in plan.rows for path in (row.portrait, row.driving)}
    for row in plan.remaining:
        out = row.pair(plan.folder).out

        # ``refuse_foreign`` compares the output with each of ``inputs`` on disk. The set has already answered that
        # question, so pass the output itself if it is an input, which raises the right error.
        refuse_foreign(out, is_video, inputs=[out] if out.resolve() in input_paths else ())


class BatchRunner(SinglePoolRunner[Row, Outcome]):
    """Runs a :class:`BatchPlan` on the Ray cluster that this process is connected to.

    The engine calls :meth:`identity` and :meth:`given_up`, and through the base class :meth:`commit`. The base class
    also provides ``watch``, a context manager that holds the lock file and supervises the run, and counts successful
    pairs under ``label``.

    Args:
        workers: The initial number of workers.
        report: Called to display the progress.
    """

    label = "animated"

    def __init__(self, plan: BatchPlan, workers: int, report: Callable[[Progress], None]) -> None:
        super().__init__("animate", plan.folder / LEASE, plan.folder, report, Progress(len(plan.rows), len(plan.done)))
        self._plan = plan
        self._workers = workers
        self._result_rows: dict[str, Mapping[str, Any]] = dict(plan.done)

    def run(self) -> list[Mapping[str, Any]]:
        """Animate the remaining pairs, and return the rows of the table of results, in the order of the batch.

        Temporary files that killed writers left in the output folder are deleted before and after the work.

        Raises:
            UserError: If another driver is using the folder, workers cannot start, or the table cannot be written.
                Finished videos are kept, and the same command resumes the batch.
        """
        with self.watch:
            remove_temporaries(self._plan.folder)
            try:
                self._engine().run()
            finally:
                # Workers that died while writing may have left temporary files. It is safe to delete them, because no
                # worker is writing any more.
                remove_temporaries(self._plan.folder)
        return self._list_result_rows()

    def identity(self, row: Row) -> str:
        """Return the pair's name, which is unique within the batch."""
        return row.name

    def given_up(self, row: Row, _outcome: Outcome | None, loss: Loss) -> Outcome:
        """Return the failed outcome of a pair that the engine has given up because workers were lost on it."""
        remedies = dict(_REMEDIES)

        # ``loss.error`` names how the last worker was lost, and ``loss.last_error`` is its message. An out-of-memory message
        # ends with its own advice, such as settings that need less memory.
        if loss.error == OutOfMemoryError.__name__:
            remedies[loss.error] = OutOfMemoryError(loss.last_error).remedy
        return self.make_failed_result(row, Failure("worker", loss.error, loss.message("pair", remedies)))

    def make_failed_result(self, row: Row, failure: Failure) -> Outcome:
        """Create the outcome of a pair that failed."""
        return Outcome(row, None, failure, 0.0)

    def commit(self, _block: int, outcomes: list[Outcome], _payloads: list[ray.ObjectRef]) -> None:
        """Record the outcomes of finished pairs, and rewrite the table of results."""
        self._result_rows |= {outcome.row.name: outcome.cells() for outcome in outcomes}
        write_results(self._plan.folder, self._list_result_rows(), self._plan.run)

    def _list_result_rows(self) -> list[Mapping[str, Any]]:
        """Return the result rows of the pairs that have an outcome so far, in the order of the batch."""
        return [self._result_rows[row.name] for row in self._plan.rows if row.name in self._result_rows]

    def _engine(self) -> Engine[Row, Outcome]:
        """Create the engine that sends each remaining pair to an animation worker."""
        plan = self._plan
        batch_config = self._plan.config.batch
        checkpoint = plan.checkpoint
        config_ref = ray.put(plan.config)
        folder = str(plan.folder)
        blocks = ((block_index, [row]) for block_index, row in enumerate(plan.remaining))
        get_pool_size = partial(batch_pool_size, plan.config)

        # ``animation`` is the name of the pool, and ``animate`` the method of a worker that is called with each pair.
        # ``files`` lists the files that a worker opens for a pair.
        return self.make_single_pool_engine(
            "animation",
            blocks,
            lambda: apply_placement(AnimateWorker, num_cpus=batch_config.cpus, num_gpus=batch_config.gpus).remote(
                checkpoint, config_ref, folder
            ),
            "animate",
            batch_config,
            get_pool_size,
            wait_s=batch_config.wait_s,
            workers=self._workers,
            files=lambda row: [str(row.portrait), str(row.driving)],
        )


def batch_pool_size(config: AnimateConfig, resources: Mapping[str, float]) -> int:
    """Return how many workers fit into a cluster with these Ray resources, by the rules of :func:`pool_size`."""
    return pool_size(config.batch, resources, worker="an animation worker", section="batch")
