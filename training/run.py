"""Carry out a training run on one rank, from its configuration to its last checkpoint.

A run is a sequence of *stages*, each with its own trained parameters, optimizer and parallel strategy. Each stage
builds its model anew and loads the checkpoint that ended the stage before it. An uninterrupted run and a resumed one
thus follow the same path.

Terms used here:

- The *data plan* is the deterministic order of the samples, and its *digest* is a hash that identifies it.
- The run's *record* is its ``run.json``. A checkpoint's *facts* are its JSON metadata.
- *Held-out* clips are the validation data. A *split* takes them from a training dataset. *Left-out* samples are stored
  but skipped.
- *Drawings* are images of facial landmarks, which the model's *guider* encodes. A *tower* is the SigLIP model that made
  the face tokens.
- A *rehearsal* is a trial run with two steps per stage. The *preview* is a small model for CPUs.
- All ranks must make a *collective call* together. :func:`run_on_rank_zero` and :func:`run_on_all_ranks` are such
  calls, which raise a rank's :class:`UserError` on all of them. The former gives every rank the result of rank 0.
- Each rank tells its *heartbeat* what it is doing. A watchdog ends the run if a phase takes longer than it may.
"""

import gc
import itertools
import logging
import os
import socket
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, Literal

import torch
import torch.distributed as dist

from faceloom.errors import UserError
from faceloom.host.gpu.device import gpu_fault
from faceloom.host.gpu.errors import is_gpu_full
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.host.launchers import detect_launcher
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import format_command
from faceloom.lineage.outdated import refuse_missed_takedowns
from faceloom.lineage.recording import record_run
from faceloom.shards.cache import shared_cache
from faceloom.shards.loader import resume
from faceloom.splits.sample_people import find_first_samples
from faceloom.storage.whole_files import file_names, remove_folder, resolve
from faceloom.training import rehearsal
from faceloom.training.batches.datasets import Batches, HeldOut, TrainingData
from faceloom.training.batches.prepared import Prepared, Recipe
from faceloom.training.batches.shuffled import ShuffledHeldOut
from faceloom.training.batches.towers import serialise_towers
from faceloom.training.checkpoints.files import INTERIM, Checkpoint, Checkpoints
from faceloom.training.checkpoints.release_drawings import drawings_note
from faceloom.training.checkpoints.saving import (
    SAVE_TIMEOUT_S,
    CheckpointSaver,
    check_disk_space,
    count_checkpoint_bytes,
)
from faceloom.training.config import TrainConfig
from faceloom.training.course import (
    STARTED_FROM_KEY,
    claim_run_folder,
    find_start_checkpoint,
    resolve_loss_weight,
    restore_activation_settings,
)
from faceloom.training.cpu_models.preview import get_preview_note
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.dividing import check_batch
from faceloom.training.distributed.failing import FailureWatch
from faceloom.training.distributed.gpus import GpuSpec, find_limiting_gpu
from faceloom.training.distributed.heartbeat import Heartbeat
from faceloom.training.distributed.parallel import World, finish, lift_group_timeout, start
from faceloom.training.distributed.ranks import check_ranks
from faceloom.training.distributed.relay import RelayedDisplay
from faceloom.training.distributed.stop import Stop
from faceloom.training.distributed.together import raise_on_all_ranks, run_on_all_ranks, run_on_rank_zero
from faceloom.training.estimates.fit import check_stages_fit, resolve_train_config
from faceloom.training.estimates.flops import count_model_flops, peak_flops
from faceloom.training.estimates.keeping import (
    ActivationChoice,
    choose_activations,
    release_memory,
    suggest_memory_override,
)
from faceloom.training.estimates.on_cpus import warn_if_large_for_cpu
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.lora.base import (
    describe_drawing_mismatch,
    describe_mode_problem,
    find_base_model,
    hash_base_model,
)
from faceloom.training.lora.layers import add_adapter, check_trainable
from faceloom.training.networks.guider import PictureEncoder
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.networks.pretrained import fetch_pipeline
from faceloom.training.position import Position
from faceloom.training.reports.metrics import CONTINUED, Metrics
from faceloom.training.reports.uploads import growing_files
from faceloom.training.run_folder import BASE, CHECKPOINTS, HEARTBEATS, METRICS, RECORD, read_record
from faceloom.training.runs.known import find_run_record
from faceloom.training.runs.split import resolve_run_split
from faceloom.training.runs.state import RunStateWriter
from faceloom.training.runs.status import LAUNCHER_KEY, suggest_export, suggest_resume
from faceloom.training.runs.towers import check_towers
from faceloom.training.stage import Stage, check_patterns
from faceloom.training.step_report import Reporter
from faceloom.training.validation.cadence import count_verdict_samples, find_first_verdict_step, list_validation_steps
from faceloom.training.validation.guard import ValidationGuard
from faceloom.training.validation.headcount import Headcount
from faceloom.training.validation.leakage import list_lineage_notes, refuse_learned_validation_footage
from faceloom.training.validation.people import count_run_people
from faceloom.training.validation.run import Validation
from faceloom.training.validation.strangers import pair_with_other_people
from faceloom.training.validation.uses import conclude_preview, describe_unused_inputs, list_trained_inputs

logger = logging.getLogger(__name__)

_VALIDATION_TIMEOUT_S = 7200.0
"""Seconds that a rank may spend on a validation before the run is ended."""

_SAMPLE_MISMATCH_MESSAGE = (
    "finds different samples in --data than rank 0; use the same settings and the whole dataset on all nodes"
)
_NO_VALIDATION_NOTE = (
    "note: this run has no validation data, so it cannot check whether the model learns to use its inputs; to validate, "
    "start a run with --hold-out-people 0.1"
)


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
    is_on_ray = job.launcher is not None
    with ExitStack() as cleanup:
        state_writer = RunStateWriter(job.out, leads=world.first)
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
            run_on_rank_zero(world, partial(refuse_missed_takedowns, root))

        run = _TrainingRun(_fit_to_gpus(job, world), world, failure_watch)
        state_writer.renew()  # Write the state again, because a new run's folder has only just been created.
        return run.run_stages()


class _TrainingRun:
    """One rank's part in a training run.

    The constructor checks the settings and the data, and claims the run's folder. It also writes to the datasets: it
    registers the run with them and, except in a rehearsal, stores a new split. It is a collective call.

    Args:
        failure_watch: Is told of the run's step, and of a hang.
    """

    def __init__(self, job: Job, world: World, failure_watch: FailureWatch) -> None:
        self._failure_watch = failure_watch

        # Decide on the validation split, and keep the settings with which a resumed run began. With a split, one of the
        # training datasets is also the held-out one, and each side leaves out the samples of the other.
        self._split = split = run_on_rank_zero(world, partial(resolve_run_split, job))
        self._job = job = replace(job, held_out=job.data[split.dataset]) if split else job
        weight_config = run_on_rank_zero(world, partial(resolve_loss_weight, job))
        record = run_on_rank_zero(world, partial(find_run_record, job.out)) if job.resume else {}
        parallel_config = restore_activation_settings(job.config.parallel, record)
        self._config = job.config.model_copy(update={"weight": weight_config, "parallel": parallel_config})
        self._world = world
        self._launcher = job.launcher or detect_launcher(world.world)

        # Rank 0 decides for all which samples are left out, because a reviewer may drop a clip while the ranks start.
        # `drawn` is set only if the split was just made. A resumed run's saved lists already include its split.
        new_split = split.drawn if split else None
        self._left_out = run_on_rank_zero(world, partial(LeftOutSamples.from_job, job, new_split))

        # Check all stages, and that every rank sees the same samples.
        self._resumed_digest = run_on_rank_zero(world, partial(_read_resumed_digest, job))
        self._base = run_on_all_ranks(world, partial(find_base_model, job.config)) if job.config.lora.rank else None
        """The folder of the base model if the run trains a LoRA adapter, and otherwise None."""
        self._checkpoint_bytes: list[int] = []
        data = run_on_all_ranks(world, self._check_stages)
        has_same_plan = run_on_rank_zero(world, lambda: data.plan.digest) == data.plan.digest
        raise_on_all_ranks(world, None if has_same_plan else _SAMPLE_MISMATCH_MESSAGE)

        # Adopt the frame layout (`data.layout`) with which the datasets' latents were encoded.
        self._config = self._config.model_copy(update={"data": data.recipe.data})
        self._digest = data.plan.digest
        self._drawings = data.drawings
        self._tokens = run_on_rank_zero(world, partial(check_towers, job))
        """The SigLIP models that made the data's face tokens, with notes on any mismatch."""

        self._headcount = run_on_rank_zero(world, self._count_people)
        """How many people the run has, or None if it cannot give a verdict whatever their number."""

        run_on_rank_zero(world, self._check_start_has_not_seen_held_out)

        # Claim the run's folder, and record which datasets the run uses.
        self._course = run_on_rank_zero(world, lambda: claim_run_folder(job, self._build_record(), data.plan))
        """The checkpoint of another run to start from, if any, and notes on the start and on changed stages."""
        # Register the run with its datasets, so that a later removal of somebody's footage can find it.
        run_on_rank_zero(world, partial(record_run, job.out, job.data, is_new=job.rehearsal or not job.resume))
        self._split_notes = new_split.notes if new_split else ()
        if new_split and job.held_out and not job.rehearsal:
            self._split_notes += run_on_rank_zero(world, partial(new_split.split.store, job.held_out, "train"))
        get_cache = partial(shared_cache, job.config.data.cache, job.config.data.cache_mib)
        self._checkpoints = Checkpoints(job.out / CHECKPOINTS, job.config.checkpoint, get_cache)
        self._sharding_note = _describe_sharding(job.config, world)
        self._upload_metrics: Callable[[], None] = lambda: None

    def run_stages(self) -> bool:
        """Train the remaining stages. Return True if the run is complete, or False if a signal stopped it."""
        # Only rank 0 writes the metrics, which need a local folder and periodic uploads if the run's folder is remote.
        if not self._world.first:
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
        config = self._config
        world = self._world
        out = self._job.out
        total_steps = sum(stage.steps for stage in config.stages)
        self._checkpoints.stage_ends = self._course.stage_ends
        checkpoint = self._checkpoints.find_resumable() or self._course.start
        position = Position() if checkpoint is None else Position.of(checkpoint.facts)
        check_disk_space(self._checkpoints, config, self._checkpoint_bytes, position, world)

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

            # Print the run's notes. Most of them matter only if steps are left to train.
            if config.model.scratch.preview:
                metrics.say(f"note: {get_preview_note(config.model.scratch.warp)}")
            for line in self._split_notes:
                metrics.say(line)
            if world.rank == 0 and position.step < total_steps:
                for note in list_lineage_notes(out, self._job.data, self._job.held_out):
                    metrics.say(note)
            if self._job.held_out is None and position.step < total_steps and not config.model.scratch.warp:
                metrics.say(_NO_VALIDATION_NOTE)
            headcount_note = self._headcount and self._headcount.describe(self._split.share if self._split else None)
            if headcount_note and position.step < total_steps:
                metrics.say(f"note: {headcount_note}")
            if self._job.held_out is not None and config.validation.videos and position.step < total_steps:
                metrics.say(f"validation videos: {out / 'validation'}")
            if self._left_out.note is not None and position.step < total_steps:
                metrics.say(self._left_out.note)
            if config.weight.variant != self._job.config.weight.variant and position.step < total_steps:
                metrics.say(f"note: this run keeps weight.variant={config.weight.variant}, with which it was started")

            # This holds if the run has no checkpoint of its own yet. Both are None if it starts from the initial
            # weights.
            is_fresh_start = checkpoint is self._course.start
            drawing_notes = self._describe_drawings() if is_fresh_start else ()
            for note in filter(None, [*self._course.notes, *self._tokens.notes, self._sharding_note, *drawing_notes]):
                metrics.say(f"note: {note}")
            if position.step == total_steps:
                metrics.say(f"nothing to do: all {total_steps} steps of {out} are done")

            # Each pass trains one stage. In a rehearsal it takes only one step, so that resuming is tested too.
            while position.step < total_steps:
                if position.stage_step == config.stages[position.stage].steps:
                    position = position.next_stage()
                position, was_stopped = self._train_stage(position, checkpoint, metrics, heartbeat, stop)
                # The old model has reference cycles, and would share the GPU with the next one until Python collects
                # them.
                gc.collect()
                if was_stopped and position.step < total_steps:
                    metrics.say(f"stopped by a signal after step {position.step}; {self._describe_resume()}")
                    return False

                # The next pass starts from the checkpoint that was just saved.
                checkpoint = self._checkpoints.latest()
                if checkpoint is None or checkpoint.step != position.step:
                    raise UserError(f"the checkpoint of step {position.step} is damaged; {self._describe_resume()}")

            if self._job.rehearsal:
                dist.barrier()
                run_on_rank_zero(world, partial(remove_folder, out / CHECKPOINTS))
                metrics.say(f"{rehearsal.REHEARSAL_PASSED_MESSAGE}; the peak memory of each step is in {out / METRICS}")
            elif checkpoint is not None:
                metrics.say(format_next(suggest_export(checkpoint.path, config.lora.rank > 0)))
        return True

    def _count_people(self) -> Headcount | None:
        """Count the run's people. Return None if their tables cannot be read, because training does not need them."""
        split_unit = self._split.by if self._split else None
        try:
            return count_run_people(self._job, self._left_out.data, self._left_out.held_out, split_unit)
        except UserError as error:
            logger.warning("the people cannot be counted, so this run will not judge the uses_* ratios: %s", error)
            return None

    def _describe_resume(self) -> str:
        """Return the end of a message that tells the user how to continue an interrupted run."""
        if self._job.rehearsal:
            return "rehearse again"
        command = suggest_resume(self._job.out, launcher=self._launcher)
        return f"continue with{self._launcher.describe_where_to_run()}: {command}"

    def _describe_drawings(self) -> list[str | None]:
        """Return notes on how the run's landmark drawings differ from what an adapter's base or SkyReels-A1's code
        expects.

        An entry is None if its check found nothing.
        """
        drawings = {**self._drawings, "layout": self._config.data.layout}
        if self._base is not None:
            return [describe_drawing_mismatch(self._base, drawings), describe_mode_problem(drawings["mode"])]

        # Only a model that uses the VAE can be exported for SkyReels-A1's code.
        return [drawings_note(drawings)] if self._config.codec.codec == "vae" else []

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
        data = self._open_stage_data(position.stage)

        # Check that the data plan is the one that the checkpoint followed. `consumed` is 0 if the checkpoint comes from
        # a run with another plan, and the samples then start from the beginning.
        if checkpoint is not None and position.consumed:
            resume(checkpoint.facts["data"], data.plan)

        schedule_config = load_schedule_config(config.model)
        activation_choice = choose_activations(config, position.stage, world)
        stage = self._build_stage(position, data, schedule_config, metrics, activation_choice)
        if checkpoint is not None:
            stage.load(self._checkpoints, checkpoint)
        validate = self._make_validator(stage, data, schedule_config, metrics, heartbeat)
        validation_steps = list_validation_steps(config.validation, stage_config, position.step - position.stage_step)
        reporter = Reporter(metrics, config.metrics.every, world, config.metrics.every_s)
        saver = CheckpointSaver(self._checkpoints, world, heartbeat, stop, waits=not self._job.rehearsal)

        with (
            self._explain_out_of_memory(position.stage, activation_choice),
            data.batches(config.batch.micro, world.rank, world.world, position.consumed) as batches,
        ):
            with reporter.paused():
                if position.step == 0:
                    validate(position)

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
                        validate(position)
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
    ) -> Iterator[Prepared]:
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
        model = self._build_model(position.stage, data.sample_grid)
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

    def _make_validator(
        self,
        stage: Stage,
        data: TrainingData,
        schedule_config: Mapping[str, Any],
        metrics: Metrics,
        heartbeat: Heartbeat,
    ) -> Callable[[Position], None]:
        """Return a function that validates the stage's model and logs the results, or does nothing without held-out
        clips.

        If the run has enough people, the function also prints its verdict on the model's use of the inputs.
        """
        if self._job.held_out is None:
            return lambda _: None
        config = self._config.validation
        root = self._job.held_out
        guard = ValidationGuard(self._world, strict=self._job.rehearsal)
        trained_inputs = list_trained_inputs(stage.config, stage.trained)
        has_verdict = self._headcount is not None and self._headcount.is_enough and not self._job.rehearsal
        cached_validation: tuple[Validation, list[int], dict[int, int]] | None = None

        def choose_clips(held_out: HeldOut) -> tuple[list[int], dict[int, int]]:
            """Choose the clips for the ratios, and map the index of each to a clip of another person, if it has one."""
            indices = [*range(min(config.samples, len(held_out)))]
            if has_verdict:
                sample_ids = map(held_out.read_id, range(len(held_out)))
                indices = [*find_first_samples(root, sample_ids, count_verdict_samples(config)).values()]
            return indices, pair_with_other_people(root, held_out, indices)

        def open_clips() -> tuple[Validation, list[int], dict[int, int]]:
            """Open the held-out clips, and return their validator, followed by the results of ``choose_clips``."""
            # Shuffle a split, because validation takes the first clips, which would all come from one video.
            held_out = (ShuffledHeldOut if self._split else HeldOut)(root, data.recipe, self._left_out.held_out)
            local_choice = choose_clips(held_out) if self._world.first else ([], {})

            # All ranks give up here if one has failed, instead of waiting for it in the collective call that follows.
            guard.sync_failures()
            uses_clips, other_person_clips = run_on_rank_zero(self._world, lambda: local_choice)
            if "face" in trained_inputs and not other_person_clips:
                metrics.say("note: the held-out data seems to show one person, so uses_face cannot be measured")
            validation = Validation(config, held_out, schedule_config, self._world, stage.dtype, self._job.out, guard)
            return validation, uses_clips, other_person_clips

        def validate(position: Position) -> None:
            """Validate the model, with its averaged weights if it has any.

            The clips are opened on first use. If that fails, this validation is skipped with a warning, and the next
            one tries again. A rehearsal raises the error instead.
            """
            nonlocal cached_validation
            heartbeat.beat(position.step, "validating", _VALIDATION_TIMEOUT_S)
            if not (
                cached_validation := cached_validation
                or guard.attempt(f"the validation of step {position.step}", open_clips)
            ):
                return
            validation, uses_clips, other_person_clips = cached_validation
            averaged_weights = nullcontext() if stage.ema is None else stage.ema.swapped(stage.model)
            release_memory(self._world.device)
            with averaged_weights:
                values = validation.measure_all(stage.model, position.step, uses_clips, other_person_clips)
            release_memory(self._world.device)
            metrics.log_validation(position.step, values)

            # The run may read fewer people than the tables list, because of damage or of footage that was added later.
            has_people = has_verdict and Headcount(None, len(uses_clips)).is_enough

            # Judge the use of the inputs only once the stage has had enough steps to teach it.
            if has_people and position.stage_step >= find_first_verdict_step(stage.config):
                for line in self._iter_verdict_lines(values, trained_inputs, position, len(uses_clips)):
                    metrics.say(line)

        return validate

    def _iter_verdict_lines(
        self, values: Mapping[str, float], trained_inputs: list[str], position: Position, num_people: int
    ) -> Iterator[str]:
        """Yield a warning for each trained input that the model ignores, or else the preview's conclusion."""
        stage_config = self._config.stages[position.stage]
        is_final = position.stage_step == stage_config.steps
        is_preview = self._config.model.scratch.preview
        if is_preview:  # Its head moves by a 2D warp, which is not learned.
            trained_inputs = [name for name in trained_inputs if name == "lips"]
        where = (
            "in the validation videos"
            if self._config.validation.videos
            else f"in the landmark overlay of: {format_command('review', self._job.data[0])}"
        )
        progress_phrase = f"after {position.stage_step} of {stage_config.steps} steps of stage {stage_config.name}"
        warnings = [*describe_unused_inputs(values, trained_inputs, where, is_final)]
        for sentence in warnings:
            yield f"warning: {progress_phrase}, {sentence}"
        if is_preview and is_final and trained_inputs and not warnings and "uses_lips/low" in values:
            yield f"conclusion: {conclude_preview(values, num_people)}"

    def _check_stages(self) -> TrainingData:
        """Check the settings of every stage, so that a mistake is found before the run starts, and not days later.

        This also records the size of each stage's checkpoints, and downloads the initial model if necessary.

        Returns:
            The data of the last stage. Its plan, its frame layout and its drawing settings are the same in all stages.
        """
        for stage_index, stage in enumerate(self._config.stages):
            data = self._open_stage_data(stage_index)
            # Only a new run checks its held-out data here. A resumed run continues even if it cannot validate.
            if self._job.held_out is not None and self._resumed_digest is None:
                HeldOut(self._job.held_out, data.recipe, self._left_out.held_out)
            model = self._build_model(stage_index, data.sample_grid, "meta")
            self._checkpoint_bytes.append(count_checkpoint_bytes(self._config, stage_index, model))
            parameter_names = [name for name, _ in model.named_parameters()]
            check_patterns(stage, parameter_names)
            if self._config.lora.rank:
                check_trainable(stage, parameter_names)
        # Download last, so that a mistake in the settings costs no download.
        fetch_pipeline(self._config.model.init, "model.init")
        load_schedule_config(self._config.model)
        return data

    def _build_model(
        self, stage_index: int, grid: tuple[int, int], device: Literal["cpu", "meta"] = "cpu"
    ) -> PortraitModel:
        """Build a stage's model with its initial weights and any LoRA adapter, for latents of size ``grid`` (h, w).

        The model has a landmark guider if this stage or an earlier one draws its landmarks during training.
        """
        config = self._config
        has_guider = any(stage.landmarks == "rendered" for stage in config.stages[: stage_index + 1])
        model = build_model(config.model, config.codec, grid, guider=has_guider, device=device)
        return add_adapter(model, config.lora, config.model.seed)

    def _open_stage_data(self, stage_index: int) -> TrainingData:
        """Open the training datasets with one stage's settings for landmarks and dropout."""
        config = self._config
        stage = self._config.stages[stage_index]
        recipe = Recipe(
            data=config.data,
            codec=config.codec,
            reference=config.reference,
            weight=config.weight,
            landmarks=stage.landmarks,
            face_dropout=stage.face_dropout,
            landmark_dropout=stage.landmark_dropout,
            seed=config.seed,
        )
        data = TrainingData(self._job.data, recipe, self._left_out.data)

        # The plan has two ways of shuffling, and a resumed run must keep the one with which it began.
        data.plan.adopt_window_mode(self._resumed_digest)
        return data

    def _check_start_has_not_seen_held_out(self) -> None:
        """Raise :class:`UserError` if the checkpoint of ``--from`` was trained on the validation footage."""
        job = self._job
        if job.held_out is not None and job.start is not None and find_start_checkpoint(job):
            record = self._build_record() | {STARTED_FROM_KEY: str(resolve(job.start))}
            refuse_learned_validation_footage(record, job.data, job.held_out)

    def _build_record(self) -> dict[str, Any]:
        """Return the contents of ``run.json``, in the form that :func:`faceloom.training.run_folder.claim` takes."""
        job = self._job
        config = self._config
        base_entry = {} if self._base is None else {BASE: hash_base_model(self._base)}

        # `deciding` holds what determines the trained weights, and is compared when the run resumes. For a LoRA
        # adapter, that includes a hash of the base model.
        return {
            "config": config.model_dump(mode="json"),
            "deciding": {**config.deciding, "samples": self._digest, **base_entry},
            "drawings": self._drawings,
            **serialise_towers(self._tokens.towers),
            LAUNCHER_KEY: asdict(self._launcher),
            "data": [str(root.absolute()) for root in job.data],
            "held_out": None if job.held_out is None else str(job.held_out.absolute()),
            **self._left_out.to_record(),
            **(self._split.to_record() if self._split else {}),
            **({rehearsal.MARK: True} if job.rehearsal else {}),
        }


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


def _read_resumed_digest(job: Job) -> str | None:
    """Return the digest of the data plan of the run that ``job`` resumes, or None if there is no such run."""
    if not job.resume or RECORD not in file_names(job.out):
        return None
    return str(read_record(job.out)["deciding"].get("samples"))


def _make_loader_state(data: TrainingData, position: Position) -> dict[str, Any]:
    """Return the data loader's state for a checkpoint, in the form that :func:`faceloom.shards.loader.resume` takes."""
    return {"digest": data.plan.digest, "seed": data.plan.seed, "consumed": position.consumed}


def _describe_sharding(config: TrainConfig, world: World) -> str | None:
    """Return a note if a stage would shard the model across nodes only because that is the default. A collective call.

    There is no note if the ranks cannot be divided evenly among the nodes.
    """
    sharded_stages = [stage.name for stage in config.stages if stage.strategy == "fsdp"]
    if not sharded_stages or config.parallel.replicas > 1 or "replicas" in config.parallel.model_fields_set:
        return None

    # Count the nodes, each of which has exactly one local rank 0.
    first_rank_count = torch.tensor(int(world.local_rank == 0), device=world.device)
    dist.all_reduce(first_rank_count)
    num_nodes = int(first_rank_count)
    if num_nodes < 2 or world.world % num_nodes:
        return None
    return (
        f"stage {sharded_stages[0]} sends the weights between {num_nodes} nodes for every micro-batch; "
        f"if --plan shows that it fits, shard within each node with --set parallel.replicas={num_nodes}"
    )


def _get_device_name(world: World) -> str:
    """Return the name of this rank's GPU, or ``"cpu"``."""
    return torch.cuda.get_device_name(world.device) if world.device.type == "cuda" else "cpu"
