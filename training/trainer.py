"""Carry out a training run on one rank, from its configuration to its last checkpoint.

A run is a sequence of stages, each with its own trained parameters, optimizer and parallel strategy. Each stage builds
its model anew and loads the checkpoint that ended the stage before it. An uninterrupted run and a resumed one thus
follow the same path. ``run_setup.py`` checks the run before the first stage.

Each rank tells its *heartbeat* what it is doing, and a watchdog ends the run if a phase takes longer than it may.
"""

import gc
import itertools
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist

from faceloom.errors import UserError
from faceloom.host.gpu.device import gpu_fault
from faceloom.host.gpu.errors import is_gpu_full
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.host.messages.advice import format_next
from faceloom.lineage.uses import RUN_RECORD_FILE
from faceloom.shards.format.leases import refuse_during_takedown
from faceloom.shards.loader import resume
from faceloom.storage.whole_files import file_names, remove_folder
from faceloom.training import rehearsal
from faceloom.training.batches.datasets import Batches, TrainingData
from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.checkpoint_files import Checkpoint
from faceloom.training.checkpoints.disk_space import SAVE_TIMEOUT_S, CheckpointSaver, check_disk_space
from faceloom.training.checkpoints.store import INTERIM
from faceloom.training.compilation import prepare_compiler
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.collective_errors import run_on_rank_zero
from faceloom.training.distributed.failure_watch import FailureWatch
from faceloom.training.distributed.gpus import GpuSpec, find_limiting_gpu
from faceloom.training.distributed.heartbeat import Heartbeat
from faceloom.training.distributed.parallel import World, finish, lift_group_timeout, start
from faceloom.training.distributed.rank_counts import check_batch
from faceloom.training.distributed.ranks import check_ranks
from faceloom.training.distributed.relay import RelayedDisplay
from faceloom.training.distributed.stop import Stop
from faceloom.training.estimates.activations import (
    ActivationChoice,
    choose_activations,
    release_memory,
    suggest_memory_override,
)
from faceloom.training.estimates.fit import check_stages_fit, resolve_train_config
from faceloom.training.estimates.flops import count_model_flops, peak_flops
from faceloom.training.estimates.on_cpus import warn_if_large_for_cpu
from faceloom.training.job import Job
from faceloom.training.networks.guider import PictureEncoder
from faceloom.training.networks.model import load_schedule_config
from faceloom.training.position import Position
from faceloom.training.reports.metrics import CONTINUED, Metrics
from faceloom.training.reports.uploads import growing_files
from faceloom.training.run_folder import CHECKPOINTS, HEARTBEATS, METRICS
from faceloom.training.run_setup import RunSetup
from faceloom.training.runs.state import RunStateWriter
from faceloom.training.runs.status import suggest_export, suggest_resume
from faceloom.training.stage import Stage
from faceloom.training.stage_validator import StageValidator
from faceloom.training.step_report import Reporter
from faceloom.training.validation.cadence import list_validation_steps
from faceloom.usable.samples import refuse_unfit_dataset


def train(job: Job) -> bool:
    """Run the training job together with all other ranks.

    A rehearsal first deletes the checkpoints, metrics and record that an earlier rehearsal left in the run's folder.

    If one of several ranks fails, all end with its message. A rank that is stuck in a collective call exits its process.
    After an error, the process group of several ranks is left as it is.

    Returns:
        True if the run is complete, or False if a signal stopped it.

    Raises:
        UserError: For bad input, if the GPU runs out of memory, or if a signal ends the wait for disk space.
        CheckFailed: If the gradients are not finite in too many consecutive steps, or if another rank was lost or had an
            unexpected error.
    """
    with _explain_full_gpu():
        world = start(job.config.parallel)
    try:
        is_complete = _train_in_group(job, world)
    except BaseException:
        # With NCCL, disconnecting waits for the other ranks, which are waiting for this one in a collective call.
        if world.world == 1:
            finish()
        raise
    finish()
    return is_complete


@contextmanager
def _explain_full_gpu() -> Iterator[None]:
    """Turn a GPU out-of-memory error into a :class:`UserError`, where no setting is known to help."""
    try:
        yield
    except RuntimeError as error:
        if not is_gpu_full(error):
            raise
        raise UserError(
            f"the GPU of {socket.gethostname()} (rank {os.environ.get('RANK', 0)}) ran out of memory outside the "
            "training steps; stop other programs on the GPU, or use larger GPUs"
        ) from error


def _train_in_group(job: Job, world: World) -> bool:
    """Check the job and run it, once the ranks are connected. Return whether the run is complete."""
    # Only `ray_launch.py` sets a job's launcher. Other launchers are detected later, from the environment.
    is_on_ray = job.launcher is not None
    with ExitStack() as cleanup:
        state_writer = RunStateWriter(job.out, is_leader=world.is_rank_zero)
        # On Ray, the launching process records the run's state instead, because it knows whether a failure is final.
        if not is_on_ray:
            cleanup.enter_context(state_writer.recording(job.resume))
        failure_watch = cleanup.enter_context(FailureWatch(world, state_writer, is_on_ray))
        cleanup.enter_context(_explain_full_gpu())

        # Do not fall back to CPUs silently for a pretrained model if the machine has a GPU that torch cannot use.
        if world.device.type == "cpu" and job.config.model.init != "scratch" and (fault := gpu_fault()):
            raise UserError(f"{fault}; or, to train on CPUs anyway, set CUDA_VISIBLE_DEVICES=''")
        check_batch(job.config, world.world)  # Check the real batch size, before a rehearsal reduces it.
        if world.device.type == "cpu" and world.rank == 0 and not is_on_ray:  # On Ray, the launching process warns.
            warn_if_large_for_cpu(job.config)
        if job.rehearsal:
            job = rehearsal.shorten_job(job, world.world)
            run_on_rank_zero(world, partial(rehearsal.clear_rehearsal, job.out))

        # Check that all ranks have the same code, and can use the run's folders.
        check_ranks(job, world, cleanup)
        failure_watch.connect()
        for root in filter(None, [*job.data, job.held_out]):
            run_on_rank_zero(world, partial(_refuse_unusable_data, job, root))

        run = _TrainingRun(RunSetup(_fit_to_gpus(_fit_to_compilers(job, world), world), world), failure_watch)
        state_writer.renew()  # Write the state again, because a new run's folder has only just been created.
        return run.run_stages()


def _refuse_unusable_data(job: Job, root: Path) -> None:
    """Raise :class:`UserError` if a resumed run's dataset has missed a takedown, or a new run would begin during one."""
    # With `resume`, a run that has not begun yet starts afresh.
    if job.resume and RUN_RECORD_FILE in file_names(job.out):
        refuse_unfit_dataset(root, "resumed", searches_buckets=True)
    else:
        refuse_during_takedown(root)


class _TrainingRun:
    """One rank's part in the training loop of a run.

    Args:
        failure_watch: Is told of the run's step, and of a hang.
    """

    def __init__(self, setup: RunSetup, failure_watch: FailureWatch) -> None:
        self._setup = setup
        self._job = setup.job
        self._config = setup.config
        self._world = setup.world
        self._checkpoints = setup.checkpoints
        self._launcher = setup.launcher
        self._failure_watch = failure_watch
        self._upload_metrics: Callable[[], None] = lambda: None

    def run_stages(self) -> bool:
        """Train the remaining stages. Return True if the run is complete, or False if a signal stopped it."""
        # Only rank 0 writes the metrics, which need a local folder and periodic uploads if the run's folder is remote.
        if not self._world.is_rank_zero:
            return self._train(self._job.out)
        with growing_files(self._job.out, CONTINUED) as (folder, self._upload_metrics):
            return self._train(folder)

    def _train(self, metrics_folder: Path) -> bool:
        """Resume from the latest checkpoint, print the run's notes, and train stage after stage.

        A run without a checkpoint of its own may start from another run's. A rehearsal that passes deletes its
        checkpoints.

        Args:
            metrics_folder: Where metrics are written. On rank 0, it is a local folder if the run's own is remote.

        Returns:
            True if the run is complete, or False if a signal stopped it.

        Raises:
            UserError: If the disk has no room for the next checkpoint, or if one that was just saved is damaged.
        """
        setup = self._setup
        config = self._config
        world = self._world
        out = self._job.out
        total_steps = sum(stage.steps for stage in config.stages)
        self._checkpoints.stage_ends = setup.course.stage_ends
        checkpoint = self._checkpoints.find_resumable() or setup.course.start
        position = Position() if checkpoint is None else Position.of(checkpoint.facts)
        check_disk_space(self._checkpoints, config, setup.checkpoint_bytes, position, world)

        metrics = Metrics(
            config.metrics,
            metrics_folder,
            rank=world.rank,
            world=world.world,
            peak=peak_flops(_get_device_name(world), config.dtype),
            resumed_at=position.step,
            run_config=config.model_dump(mode="json"),
            display=RelayedDisplay() if self._job.launcher else None,
        )
        with (
            metrics,
            Heartbeat(
                out / HEARTBEATS, world.rank, config.parallel.step_timeout_s, on_hang=self._failure_watch.end_hung_run
            ) as heartbeat,
            Stop() as stop,
        ):
            lift_group_timeout(None)
            lift_group_timeout(self._checkpoints.group)

            # Both checkpoints are None if the run starts from the initial weights.
            is_fresh_start = checkpoint is setup.course.start
            for line in setup.iter_notes(has_steps_left=position.step < total_steps, is_fresh_start=is_fresh_start):
                metrics.print_line(line)
            if position.step == total_steps:
                metrics.print_line(f"nothing to do: all {total_steps} steps of {out} are done")

            # Each pass trains one stage. In a rehearsal it takes only one step, so that resuming is tested too.
            while position.step < total_steps:
                if position.stage_step == config.stages[position.stage].steps:
                    position = position.next_stage()
                position, was_stopped = self._train_stage(position, checkpoint, metrics, heartbeat, stop)
                # The old model has reference cycles, and would share the GPU with the next one until Python collects
                # them.
                gc.collect()
                if was_stopped and position.step < total_steps:
                    metrics.print_line(f"stopped by a signal after step {position.step}; {self._describe_resume()}")
                    return False

                # The next pass starts from the checkpoint that was just saved.
                checkpoint = self._checkpoints.latest()
                if checkpoint is None or checkpoint.step != position.step:
                    raise UserError(f"the checkpoint of step {position.step} is damaged; {self._describe_resume()}")

            if self._job.rehearsal:
                dist.barrier()
                run_on_rank_zero(world, partial(remove_folder, out / CHECKPOINTS))
                metrics.print_line(
                    f"{rehearsal.REHEARSAL_PASSED_MESSAGE}; the peak memory of each step is in {out / METRICS}"
                )
            elif checkpoint is not None:
                metrics.print_line(format_next(suggest_export(checkpoint.path, config.lora.rank > 0)))
        return True

    def _describe_resume(self) -> str:
        """Return the end of a message that tells the user how to continue an interrupted run."""
        if self._job.rehearsal:
            return "rehearse again"
        command = suggest_resume(self._job.out, launcher=self._launcher)
        return f"continue with{self._launcher.describe_where_to_run()}: {command}"

    def _train_stage(
        self, position: Position, checkpoint: Checkpoint | None, metrics: Metrics, heartbeat: Heartbeat, stop: Stop
    ) -> tuple[Position, bool]:
        """Build the current stage, and train it until it ends or a signal arrives. A rehearsal takes only one step.

        Checkpoints are saved and the model is validated along the way. The last step is always saved, which blocks until
        the storage accepts it. After a signal, validation is skipped.

        Args:
            checkpoint: The checkpoint to load first, or None to start from the initial weights.

        Returns:
            The new position, and whether a signal has asked the run to stop.
        """
        config = self._config
        world = self._world
        stage_config = config.stages[position.stage]
        self._failure_watch.step = position.step
        heartbeat.begin(position.step, f"building stage {stage_config.name}")
        data = self._setup.open_stage_data(position.stage)

        # Check that the data plan is the one that the checkpoint followed. `consumed` is 0 if the checkpoint comes from
        # a run with another plan, and the samples then start from the beginning.
        if checkpoint is not None and position.consumed:
            resume(checkpoint.facts["data"], data.plan)

        schedule_config = load_schedule_config(config.model)
        activation_choice = choose_activations(config, position.stage, world)
        stage = self._build_stage(position, data, schedule_config, metrics, activation_choice)
        if checkpoint is not None:
            stage.load(self._checkpoints, checkpoint)
        validator = StageValidator(self._setup, stage, data.recipe, schedule_config, metrics, heartbeat)
        validation_steps = list_validation_steps(config.validation, stage_config, position.step - position.stage_step)
        reporter = Reporter(metrics, config.metrics.every, world, config.metrics.every_s)
        saver = CheckpointSaver(self._checkpoints, world, heartbeat, stop, retry=not self._job.rehearsal)

        with (
            self._explain_out_of_memory(position.stage, activation_choice),
            data.batches(config.batch.micro, world.rank, world.world, position.consumed) as batches,
        ):
            with reporter.paused():
                if position.step == 0:
                    validator.validate(position)

            should_stop = False
            stop_step = position.stage_step + 1 if self._job.rehearsal else stage_config.steps
            while position.stage_step < stop_step and not should_stop:
                timed_batches = self._iter_timed_batches(batches, reporter, metrics, heartbeat, position.step)
                result = stage.step(timed_batches, position.stage_step)
                position = position.after_step(config.batch.size)
                self._failure_watch.step = position.step

                is_stage_end = position.stage_step == stage_config.steps
                is_save_overdue = self._checkpoints.overdue()

                # The ranks agree here on whether to stop, and on whether a save is overdue (`reporter.saving`).
                # `batches.replaced` counts the damaged samples.
                should_stop = reporter.step(
                    position, result, batches.replaced, stop.requested, is_stage_end, is_save_overdue
                )

                # Saving and validating do not count as training time.
                with reporter.paused():
                    is_last_step = position.stage_step == stop_step
                    is_save_due = is_last_step or self._checkpoints.due(position.step)
                    if is_save_due or should_stop or reporter.saving:
                        heartbeat.beat(position.step, "uploading metrics", SAVE_TIMEOUT_S)
                        should_stop |= self._save_checkpoint(
                            saver, stage, data, position, is_due=is_save_due, is_last=should_stop or is_last_step
                        )

                    # Log a background save that has failed in the meantime.
                    self._checkpoints.poll()
                    if not should_stop and position.stage_step in validation_steps:
                        validator.validate(position)
        return position, should_stop

    def _save_checkpoint(
        self,
        saver: CheckpointSaver,
        stage: Stage,
        data: TrainingData,
        position: Position,
        *,
        is_due: bool,
        is_last: bool,
    ) -> bool:
        """Upload the metrics, and save a checkpoint of the current step. A collective call.

        Args:
            is_due: Whether the schedule of steps asks for this checkpoint. Otherwise it is marked as interim.
            is_last: Whether the model is discarded after this save, which therefore blocks until it has succeeded.

        Returns:
            Whether the save had to be retried and a signal has asked the run to stop.
        """
        facts = {
            **position.facts(),
            "data": _make_loader_state(data, position),
            "ema_updates": stage.ema_updates,
            **({} if is_due else {INTERIM: True}),
        }
        # Upload the metrics first, because a run that resumes from this checkpoint must find those of the steps before
        # it.
        self._upload_metrics()
        release_memory(self._world.device)
        return saver.save(position.step, stage.state(), facts, is_last)

    @contextmanager
    def _explain_out_of_memory(self, stage_index: int, activation_choice: ActivationChoice | None) -> Iterator[None]:
        """Turn a GPU out-of-memory error in this context into a :class:`UserError` that says how to use less memory."""
        try:
            yield
        except RuntimeError as error:
            if not is_gpu_full(error):
                raise
            rank_label = f"{socket.gethostname()} (rank {self._world.rank})"
            problem = f"the GPU of {rank_label} ran out of memory in stage {self._config.stages[stage_index].name}"
            override = suggest_memory_override(self._config, stage_index, activation_choice)
            if override is None:
                remedy = "it already recomputes all activations, so stop other programs on the GPU, or use larger GPUs"
            elif self._job.rehearsal:
                remedy = f"add --set {override} to the rehearsal and to the run"
            else:
                command = suggest_resume(self._job.out, override, launcher=self._launcher)
                remedy = (
                    f"resume with settings that need less memory{self._launcher.describe_where_to_run()}: {command}"
                )
            raise UserError(f"{problem}; {remedy}") from error

    def _iter_timed_batches(
        self, batches: Batches, reporter: Reporter, metrics: Metrics, heartbeat: Heartbeat, step: int
    ) -> Iterator[PreparedBatch]:
        """Yield the micro-batches of one step, while timing the wait for each and reporting progress."""
        for num_done_samples in itertools.count(0, self._config.batch.micro * self._world.world):
            metrics.advance(step, num_done_samples, self._config.batch.size)
            heartbeat.beat(step, "waiting for data")
            with reporter.waiting():
                batch = next(batches)
            heartbeat.beat(step, "computing")
            yield batch

    def _build_stage(
        self,
        position: Position,
        data: TrainingData,
        schedule_config: Mapping[str, Any],
        metrics: Metrics,
        activation_choice: ActivationChoice | None,
    ) -> Stage:
        """Build the model and the optimizer of the current stage, and begin the stage in the metrics.

        Args:
            activation_choice: The activations that fit into GPU memory, or None to follow the configuration.
        """
        config = self._config
        world = self._world
        stage_config = config.stages[position.stage]
        model = self._setup.build_model(position.stage, data.sample_grid)
        flops = count_model_flops(model, config.data.shrink, guided=stage_config.landmarks == "rendered")
        metrics.begin_stage(
            stage_config.name,
            position.step - position.stage_step,
            stage_config.steps,
            flops.training(stage_config.trains),
            flops.tokens,
        )

        # The reference image needs an encoder if it is noised, or is not the frame whose latents the dataset stores.
        encoder = None
        if config.reference.noise or config.reference.frame != "stored":
            encoder = PictureEncoder(config.codec).to(world.device)
        kept_activations = None if activation_choice is None else activation_choice.planned.kept
        return Stage(
            config,
            position.stage,
            model,
            NoiseSchedule(schedule_config, world.device),
            encoder,
            world,
            kept_activations,
        )


def _fit_to_compilers(job: Job, world: World) -> Job:
    """Return the job without ``parallel.compile`` if any rank cannot compile. A collective call.

    The ranks must agree, because compiled blocks need less memory, and all ranks follow one plan.
    """
    can_compile = torch.tensor(int(job.config.parallel.compile and prepare_compiler(world.device)))
    dist.all_reduce(can_compile, dist.ReduceOp.MIN)
    if can_compile or not job.config.parallel.compile:
        return job
    parallel = job.config.parallel.model_copy(update={"compile": False})
    return replace(job, config=job.config.model_copy(update={"parallel": parallel}))


def _fit_to_gpus(job: Job, world: World) -> Job:
    """Return the job in a precision that suits all ranks' GPUs, after checking that its stages fit. A collective call."""
    gpu_specs: list[Any] = [None] * world.world
    dist.all_gather_object(gpu_specs, _read_gpu_spec(world.device))
    limiting_gpu = find_limiting_gpu(gpu_specs)
    resolved_config = run_on_rank_zero(world, partial(resolve_train_config, job, limiting_gpu))
    # Take only the dtypes from rank 0, because ranks may differ in other settings, such as the folder of their cache.
    codec = job.config.codec.model_copy(update={"dtype": resolved_config.codec.dtype})
    config = job.config.model_copy(update={"dtype": resolved_config.dtype, "codec": codec})
    run_on_rank_zero(world, partial(check_stages_fit, job, resolved_config, world.world, limiting_gpu))
    return replace(job, config=config)


def _read_gpu_spec(device: torch.device) -> GpuSpec | None:
    """Return the name and memory of a GPU and whether it is an old model, or None if the device is not a GPU."""
    if device.type != "cuda":
        return None
    properties = torch.cuda.get_device_properties(device)
    return GpuSpec(properties.name, properties.total_memory, is_old_gpu(device))


def _make_loader_state(data: TrainingData, position: Position) -> dict[str, Any]:
    """Return the data loader's state for a checkpoint, in the form that :func:`faceloom.shards.loader.resume` takes."""
    return {"digest": data.plan.digest, "seed": data.plan.seed, "consumed": position.consumed}


def _get_device_name(world: World) -> str:
    """Return the name of this rank's GPU, or ``"cpu"``."""
    return torch.cuda.get_device_name(world.device) if world.device.type == "cuda" else "cpu"
