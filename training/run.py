"""A training run from its configuration to its last checkpoint, as every rank carries it out.

Each stage starts from the checkpoint that ends the stage before it. An uninterrupted run and a resumed one thus follow the
same path.
"""

import gc
import itertools
import logging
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
from faceloom.host._gpu_errors import is_gpu_full
from faceloom.host._launchers import detect_launcher
from faceloom.host._old_gpus import is_old_gpu
from faceloom.host.device import gpu_fault
from faceloom.managing._lineage.recording import record_run
from faceloom.shards.cache import shared_cache
from faceloom.shards.loader import resume
from faceloom.storage._whole_files import file_names, remove_folder
from faceloom.training import _rehearsal
from faceloom.training._dividing import check_batch
from faceloom.training._hosts.gpus import GpuSpec, find_limiting_gpu
from faceloom.training._hosts.ranks import check_ranks
from faceloom.training._left_out import LeftOutSamples
from faceloom.training._lora.base import (
    describe_drawing_mismatch,
    describe_mode_problem,
    find_base_model,
    hash_base_model,
)
from faceloom.training._lora.layers import add_adapter, check_trainable
from faceloom.training._saving import _SAVE_TIMEOUT_S, CheckpointSaver, check_disk_space, count_checkpoint_bytes
from faceloom.training._stand_ins.preview import PREVIEW_NOTE
from faceloom.training._steering.course import claim_run_folder, resolve_loss_weight, restore_activation_settings
from faceloom.training._steering.known import find_run_record
from faceloom.training._steering.split import resolve_run_split
from faceloom.training._steering.state import RunStateWriter
from faceloom.training._steering.status import LAUNCHER_KEY, suggest_export, suggest_resume
from faceloom.training._steering.towers import check_towers
from faceloom.training._validating.cadence import find_first_verdict_step, list_validation_steps
from faceloom.training._validating.guard import ValidationGuard
from faceloom.training._validating.strangers import pair_with_other_people
from faceloom.training._validating.uses import describe_unused_inputs, list_trained_inputs
from faceloom.training.batches._shuffled import ShuffledHeldOut
from faceloom.training.batches._towers import serialise_towers
from faceloom.training.batches.datasets import Batches, HeldOut, TrainingData
from faceloom.training.batches.prepared import Prepared, Recipe
from faceloom.training.checkpoint import INTERIM, Checkpoint, Checkpoints
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.estimates._fit import check_stages_fit, resolve_train_config
from faceloom.training.estimates._keeping import (
    ActivationChoice,
    choose_activations,
    release_memory,
    suggest_memory_override,
)
from faceloom.training.estimates._on_cpus import warn_if_large_for_cpu
from faceloom.training.estimates.flops import _count_model_flops, peak_flops
from faceloom.training.job import Job
from faceloom.training.metrics import CONTINUED, Metrics
from faceloom.training.networks.guider import PictureEncoder
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.networks.pretrained import fetch_pipeline
from faceloom.training.overlap import _list_lineage_notes
from faceloom.training.position import Position
from faceloom.training.ranks._together import T as T  # a released name
from faceloom.training.ranks._together import raise_on_all_ranks, run_on_all_ranks, run_on_rank_zero
from faceloom.training.ranks.heartbeat import Heartbeat
from faceloom.training.ranks.parallel import World, finish, start
from faceloom.training.ranks.stop import Stop
from faceloom.training.release_drawings import drawings_note
from faceloom.training.report import Reporter
from faceloom.training.run_folder import BASE, CHECKPOINTS, HEARTBEATS, RECORD, read_record
from faceloom.training.stage import Stage, check_patterns
from faceloom.training.uploads import growing_files
from faceloom.training.validation import Validation

logger = logging.getLogger(__name__)

_VALIDATING_S = 7200.0
"""Seconds that a rank may spend on a validation before the run is ended."""

_OTHER_SAMPLES = "finds other samples in --data than rank 0; give all nodes the same settings and the whole dataset"
_UNCHECKED = (
    "note: this run is unchecked: nothing tells whether the model learns to use its inputs; to validate, start a run with "
    "--hold-out-people 0.1"
)


def train(job: Job) -> bool:
    """Train together with all other ranks. Returns whether the run is complete; False means that a signal stopped it.

    Raises :class:`UserError` for bad input, or if a signal ends the wait for room, and :class:`CheckFailed` if the
    gradients are not finite in too many consecutive steps.
    """
    world = start(job.config.parallel)
    with ExitStack() as cleanup:
        cleanup.callback(finish)
        state = RunStateWriter(job.out, leads=world.first)
        if job._launcher is None:  # on Ray, the driver knows whether a failure is final
            cleanup.enter_context(state.recording(job.resume))
        if world.device.type == "cpu" and job.config.model.init != "scratch" and (fault := gpu_fault()):
            raise UserError(f"{fault}; or, to train on CPUs anyway, set CUDA_VISIBLE_DEVICES=''")
        check_batch(job.config, world.world)  # before a rehearsal shortens it
        if world.device.type == "cpu" and world.rank == 0:
            warn_if_large_for_cpu(job.config)
        if job.rehearsal:
            job = _rehearsal.shorten_job(job, world.world)
            run_on_rank_zero(world, partial(_rehearsal.clear_rehearsal, job.out))
        check_ranks(job, world, cleanup)
        run = _Run(_fit_to_gpus(job, world), world, state.record_failure)
        state.renew()  # a new run has its folder only now
        return run.run_stages()


class _Run:
    """One rank of a run."""

    def __init__(self, job: Job, world: World, on_hang: Callable[[str], None]) -> None:
        self._on_hang = on_hang
        self._split = split = run_on_rank_zero(world, partial(resolve_run_split, job))
        self._job = job = replace(job, held_out=job.data[split.dataset]) if split else job
        weight = run_on_rank_zero(world, partial(resolve_loss_weight, job))
        record = run_on_rank_zero(world, partial(find_run_record, job.out)) if job.resume else {}
        parallel = restore_activation_settings(job.config.parallel, record)
        self._config = job.config.model_copy(update={"weight": weight, "parallel": parallel})
        self._world = world
        self._launcher = job._launcher or detect_launcher(world.world)
        # One rank decides, since a reviewer may drop a clip while the ranks start.
        self._left_out = run_on_rank_zero(world, partial(LeftOutSamples.from_job, job))
        if drawn := split.drawn if split else None:
            self._left_out = replace(self._left_out, data=drawn.data, held_out=drawn.held_out)
        self._begun = run_on_rank_zero(world, partial(_find_begun_order, job))
        self._base = run_on_all_ranks(world, partial(find_base_model, job.config)) if job.config.lora.rank else None
        self._checkpoint_bytes: list[int] = []
        data = run_on_all_ranks(world, self._check_stages)
        is_same = run_on_rank_zero(world, lambda: data.plan.digest) == data.plan.digest
        raise_on_all_ranks(world, None if is_same else _OTHER_SAMPLES)
        self._config = self._config.model_copy(update={"data": data.recipe.data})
        self._digest = data.plan.digest
        self._drawings = data.drawings
        self._tokens = run_on_rank_zero(world, partial(check_towers, job))
        self._course = run_on_rank_zero(world, lambda: claim_run_folder(job, self._build_record(), data.plan))
        run_on_rank_zero(world, partial(record_run, job.out, job.data, is_new=job.rehearsal or not job.resume))
        self._split_notes = drawn.notes if drawn else ()
        if drawn and job.held_out and not job.rehearsal:
            self._split_notes += run_on_rank_zero(world, partial(drawn.split.store, job.held_out, "train"))
        copies = partial(shared_cache, job.config.data.cache, job.config.data.cache_mib)
        self._checkpoints = Checkpoints(job.out / CHECKPOINTS, job.config.checkpoint, copies)
        self._sharding_note = _describe_sharding(job.config, world)
        self._upload: Callable[[], None] = lambda: None

    def run_stages(self) -> bool:
        """Train the remaining stages. Returns whether the run is complete."""
        if not self._world.first:  # which alone writes files that grow
            return self._train(self._job.out)
        with growing_files(self._job.out, CONTINUED) as (folder, self._upload):
            return self._train(folder)

    def _train(self, folder: Path) -> bool:
        config = self._config
        world = self._world
        out = self._job.out
        steps = sum(stage.steps for stage in config.stages)
        checkpoint = self._checkpoints.find_resumable() or self._course.start
        position = Position() if checkpoint is None else Position.of(checkpoint.facts)
        check_disk_space(self._checkpoints, config, self._checkpoint_bytes, position, world)
        metrics = Metrics(
            config.metrics,
            folder,
            rank=world.rank,
            world=world.world,
            peak=peak_flops(_device_name(world), config.dtype),
            resumed_at=position.step,
            run_config=config.model_dump(mode="json"),
        )
        with (
            metrics,
            Heartbeat(
                out / HEARTBEATS, world.rank, config.parallel.step_timeout_s, _on_hang=self._on_hang
            ) as heartbeat,
            Stop() as stop,
        ):
            if config.model.scratch.preview:
                metrics.say(f"note: {PREVIEW_NOTE}")
            for line in self._split_notes:
                metrics.say(line)
            if world.rank == 0 and position.step < steps:
                for note in _list_lineage_notes(out, self._job.data, self._job.held_out):
                    metrics.say(note)
            if self._job.held_out is None and position.step < steps:
                metrics.say(_UNCHECKED)
            if self._job.held_out is not None and config.validation.videos and position.step < steps:
                metrics.say(f"validation videos: {out / 'validation'}")
            if self._left_out.note is not None and position.step < steps:
                metrics.say(self._left_out.note)
            if config.weight.variant != self._job.config.weight.variant and position.step < steps:
                metrics.say(f"note: this run keeps weight.variant={config.weight.variant}, with which it began")
            is_new = checkpoint is self._course.start
            drawings = self._describe_drawings() if is_new else ()
            for note in filter(None, [*self._course.notes, *self._tokens.notes, self._sharding_note, *drawings]):
                metrics.say(f"note: {note}")
            if position.step == steps:
                metrics.say(f"nothing to do: all {steps} steps of {out} are done")
            while position.step < steps:
                if position.stage_step == config.stages[position.stage].steps:
                    position = position.next_stage()
                position, stopped = self._take_stage(position, checkpoint, metrics, heartbeat, stop)
                # A model is in reference cycles, and would share the GPU with the next one until Python collects them.
                gc.collect()
                if stopped and position.step < steps:
                    metrics.say(f"stopped by a signal after step {position.step}; {self._describe_resume()}")
                    return False
                checkpoint = self._checkpoints.latest()
                if checkpoint is None or checkpoint.step != position.step:
                    raise UserError(f"the checkpoint of step {position.step} is damaged; {self._describe_resume()}")
            if self._job.rehearsal:
                dist.barrier()
                run_on_rank_zero(world, partial(remove_folder, out / CHECKPOINTS))
                metrics.say(_rehearsal.REHEARSAL_PASSED_MESSAGE)
            elif checkpoint is not None:
                metrics.say(f"next: {suggest_export(checkpoint.path, config.lora.rank > 0)}")
        return True

    def _describe_resume(self) -> str:
        if self._job.rehearsal:
            return "rehearse again"
        return f"continue with: {suggest_resume(self._job.out, launcher=self._launcher)}"

    def _describe_drawings(self) -> list[str | None]:
        drawings = {**self._drawings, "layout": self._config.data.layout}
        if self._base is not None:
            return [describe_drawing_mismatch(self._base, drawings), describe_mode_problem(drawings["mode"])]
        return [drawings_note(drawings)] if self._config.codec.codec == "vae" else []

    def _take_stage(
        self, position: Position, checkpoint: Checkpoint | None, metrics: Metrics, heartbeat: Heartbeat, stop: Stop
    ) -> tuple[Position, bool]:
        """Train to the end of the stage of ``position``, or until a signal. Returns the new position and whether one came."""
        config = self._config
        world = self._world
        at = config.stages[position.stage]
        heartbeat.begin(position.step, f"building stage {at.name}")
        data = self._stage_data(position.stage)
        if checkpoint is not None and position.consumed:
            resume(checkpoint.facts["data"], data.plan)
        schedule = load_schedule_config(config.model)
        choice = choose_activations(config, position.stage, world)
        stage = self._build_stage(position, data, schedule, metrics, choice)
        if checkpoint is not None:
            stage.load(self._checkpoints, checkpoint)
        validator = self._validator(stage, data, schedule, metrics, heartbeat)
        validated = list_validation_steps(config.validation, at, position.step - position.stage_step)
        reporter = Reporter(metrics, config.metrics.every, world, config.metrics.every_s)
        saver = CheckpointSaver(self._checkpoints, world, heartbeat, stop, waits=not self._job.rehearsal)
        with data.batches(config.batch.micro, world.rank, world.world, position.consumed) as batches:
            with reporter.paused():
                if position.step == 0:
                    validator(position)
            stopping = False
            until = position.stage_step + 1 if self._job.rehearsal else at.steps
            while position.stage_step < until and not stopping:
                watched = self._iter_timed_batches(batches, reporter, metrics, heartbeat, position.step)
                with self._telling_remedy(position.stage, choice):
                    result = stage.step(watched, position.stage_step)
                position = position.after_step(config.batch.size)
                last = position.stage_step == at.steps
                overdue = self._checkpoints.overdue()
                stopping = reporter.step(position, result, batches.replaced, stop.requested, last, overdue)
                with reporter.paused():
                    due = position.stage_step == until or self._checkpoints.due(position.step)
                    if due or stopping or reporter.saving:
                        heartbeat.beat(position.step, "uploading metrics", _SAVE_TIMEOUT_S)
                        facts = {
                            **position.facts(),
                            "data": _data_state(data, position),
                            "ema_updates": stage.ema_updates,
                            **({} if due else {INTERIM: True}),
                        }
                        # Whoever resumes from a checkpoint must find the metrics of the steps before it.
                        self._upload()
                        release_memory(world.device)
                        is_last = stopping or position.stage_step == until
                        stopping |= saver.save(position.step, stage.state(), facts, is_last)
                    self._checkpoints.poll()
                    if not stopping and position.stage_step in validated:
                        validator(position)
        return position, stopping

    @contextmanager
    def _telling_remedy(self, number: int, choice: ActivationChoice | None) -> Iterator[None]:
        """If the GPU runs out of memory in stage ``number``, raise :class:`UserError` with the command that needs less."""
        try:
            yield
        except RuntimeError as error:
            if not is_gpu_full(error):
                raise
            where = f"{socket.gethostname()} (rank {self._world.rank})"
            told = f"the GPU of {where} ran out of memory in stage {self._config.stages[number].name}"
            less = suggest_memory_override(self._config, number, choice)
            if less is None:
                remedy = "it keeps no activations, so end other programs on the GPU, or use larger GPUs"
            elif self._job.rehearsal:
                remedy = f"add --set {less} to the rehearsal and to the run"
            else:
                remedy = f"resume with less: {suggest_resume(self._job.out, less, launcher=self._launcher)}"
            raise UserError(f"{told}; {remedy}") from error

    def _iter_timed_batches(
        self, batches: Batches, reporter: Reporter, metrics: Metrics, heartbeat: Heartbeat, step: int
    ) -> Iterator[Prepared]:
        """Yields the ``batches`` of a step, measures how long each one is waited for, and reports progress."""
        for samples in itertools.count(0, self._config.batch.micro * self._world.world):
            metrics.advance(step, samples, self._config.batch.size)
            heartbeat.beat(step, "waiting for data")
            with reporter.waiting():
                batch = next(batches)
            heartbeat.beat(step, "computing")
            yield batch

    def _build_stage(
        self,
        position: Position,
        data: TrainingData,
        schedule: Mapping[str, Any],
        metrics: Metrics,
        choice: ActivationChoice | None,
    ) -> Stage:
        config = self._config
        world = self._world
        at = config.stages[position.stage]
        model = self._build_model(position.stage, data.sample_grid)
        flops = _count_model_flops(model, config.data.shrink, guided=at.landmarks == "rendered")
        metrics.begin_stage(
            at.name, position.step - position.stage_step, at.steps, flops.training(at.trains), flops.tokens
        )
        encoder = None
        if config.reference.noise or config.reference.frame != "stored":
            encoder = PictureEncoder(config.codec).to(world.device)
        kept = None if choice is None else choice.planned.kept
        return Stage(config, position.stage, model, NoiseSchedule(schedule, world.device), encoder, world, kept)

    def _validator(
        self, stage: Stage, data: TrainingData, schedule: Mapping[str, Any], metrics: Metrics, heartbeat: Heartbeat
    ) -> Callable[[Position], None]:
        """Returns a function that validates the model of ``stage``, or does nothing if there are no held-out clips."""
        if self._job.held_out is None:
            return lambda _: None
        config = self._config.validation
        root = self._job.held_out
        guard = ValidationGuard(self._world, strict=self._job.rehearsal)
        taught = list_trained_inputs(stage.config, stage.trained)
        opened: tuple[Validation, dict[int, int]] | None = None

        def open_clips() -> tuple[Validation, dict[int, int]]:
            held_out = (ShuffledHeldOut if self._split else HeldOut)(root, data.recipe, self._left_out.held_out)
            found = pair_with_other_people(root, held_out, config.samples) if self._world.first else {}
            guard.sync_failures()
            strangers = run_on_rank_zero(self._world, lambda: found)
            if "face" in taught and not strangers:
                metrics.say("note: the held-out data seems to show one person, so the use of face tokens is unchecked")
            return Validation(config, held_out, schedule, self._world, stage.dtype, self._job.out, guard), strangers

        def validate(position: Position) -> None:
            nonlocal opened
            heartbeat.beat(position.step, "validating", _VALIDATING_S)
            if not (opened := opened or guard.attempt(f"the validation of step {position.step}", open_clips)):
                return
            validation, strangers = opened
            average = nullcontext() if stage.ema is None else stage.ema.swapped(stage.model)
            release_memory(self._world.device)
            with average:
                values = validation._measure_all(stage.model, position.step, strangers)
            release_memory(self._world.device)
            metrics.log_validation(position.step, values)
            if position.stage_step >= find_first_verdict_step(stage.config) and not self._job.rehearsal:
                when = f"after {position.stage_step} of {stage.config.steps} steps of stage {stage.config.name}"
                for sentence in describe_unused_inputs(values, taught, position.stage_step == stage.config.steps):
                    metrics.say(f"warning: {when}, {sentence}")

        return validate

    def _check_stages(self) -> TrainingData:
        """Refuse settings that do not fit any one stage before the run's folder is created, not days later at that stage.

        Returns the data of the last stage. Their plan, their layout and their drawings are the same for all stages.
        """
        for number, stage in enumerate(self._config.stages):
            data = self._stage_data(number)
            if self._job.held_out is not None and self._begun is None:  # a begun run goes on without validation
                HeldOut(self._job.held_out, data.recipe, self._left_out.held_out)
            model = self._build_model(number, data.sample_grid, "meta")
            self._checkpoint_bytes.append(count_checkpoint_bytes(self._config, number, model))
            names = [name for name, _ in model.named_parameters()]
            check_patterns(stage, names)
            if self._config.lora.rank:
                check_trainable(stage, names)
        fetch_pipeline(self._config.model.init, "model.init")  # last, so that a mistake costs no download
        load_schedule_config(self._config.model)
        return data

    def _build_model(self, stage: int, grid: tuple[int, int], device: Literal["cpu", "meta"] = "cpu") -> PortraitModel:
        """The model of ``stage``; it has a landmark guider if this stage or an earlier one renders landmarks."""
        config = self._config
        guider = any(each.landmarks == "rendered" for each in config.stages[: stage + 1])
        model = build_model(config.model, config.codec, grid, guider=guider, device=device)
        return add_adapter(model, config.lora, config.model.seed)

    def _stage_data(self, number: int) -> TrainingData:
        config = self._config
        stage = self._config.stages[number]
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
        data.plan._adopt_window_mode(self._begun)
        return data

    def _build_record(self) -> dict[str, Any]:
        """The record that :func:`faceloom.training.run_folder.claim` takes."""
        job = self._job
        config = self._config
        base = {} if self._base is None else {BASE: hash_base_model(self._base)}
        return {
            "config": config.model_dump(mode="json"),
            "deciding": {**config.deciding, "samples": self._digest, **base},
            "drawings": self._drawings,
            **serialise_towers(self._tokens.towers),
            LAUNCHER_KEY: asdict(self._launcher),
            "data": [str(root.absolute()) for root in job.data],
            "held_out": None if job.held_out is None else str(job.held_out.absolute()),
            **self._left_out.to_record(),
            **(self._split.to_record() if self._split else {}),
            **({_rehearsal.MARK: True} if job.rehearsal else {}),
        }


def _fit_to_gpus(job: Job, world: World) -> Job:
    """``job`` in a precision that suits the GPUs of all ranks, once its stages are checked. A collective call."""
    found: list[Any] = [None] * world.world
    dist.all_gather_object(found, _read_gpu_spec(world.device))
    card = find_limiting_gpu(found)
    chosen = run_on_rank_zero(world, partial(resolve_train_config, job, card))
    # Ranks may differ in other settings, such as the folder of their cache.
    codec = job.config.codec.model_copy(update={"dtype": chosen.codec.dtype})
    config = job.config.model_copy(update={"dtype": chosen.dtype, "codec": codec})
    run_on_rank_zero(world, partial(check_stages_fit, job, chosen, world.world, card))
    return replace(job, config=config)


def _read_gpu_spec(device: torch.device) -> GpuSpec | None:
    if device.type != "cuda":
        return None
    properties = torch.cuda.get_device_properties(device)
    return GpuSpec(properties.name, properties.total_memory, is_old_gpu(device))


def _find_begun_order(job: Job) -> str | None:
    """The digest of the plan of the run that ``job`` resumes, if there is one."""
    if not job.resume or RECORD not in file_names(job.out):
        return None
    return str(read_record(job.out)["deciding"].get("samples"))


def _data_state(data: TrainingData, position: Position) -> dict[str, Any]:
    """The state that :func:`faceloom.shards.loader.resume` takes."""
    return {"digest": data.plan.digest, "seed": data.plan.seed, "consumed": position.consumed}


def _describe_sharding(config: TrainConfig, world: World) -> str | None:
    """A note if a stage would shard the model across nodes only because that is the default. A collective call."""
    sharded = [stage.name for stage in config.stages if stage.strategy == "fsdp"]
    if not sharded or config.parallel.replicas > 1 or "replicas" in config.parallel.model_fields_set:
        return None
    firsts = torch.tensor(int(world.local_rank == 0), device=world.device)
    dist.all_reduce(firsts)
    nodes = int(firsts)
    if nodes < 2 or world.world % nodes:
        return None
    return (
        f"stage {sharded[0]} sends the weights between {nodes} nodes for every micro-batch; if --plan says that it fits, "
        f"keep them inside each node with --set parallel.replicas={nodes}"
    )


def _device_name(world: World) -> str:
    return torch.cuda.get_device_name(world.device) if world.device.type == "cuda" else "cpu"
