"""Prepare a training run on all ranks: check its settings and data, claim its folder, and compose its opening notes."""

import logging
from collections.abc import Iterator
from dataclasses import asdict, replace
from functools import partial
from typing import Any, Literal

import torch
import torch.distributed as dist

from faceloom.errors import UserError
from faceloom.host.launchers import detect_launcher
from faceloom.lineage.registration import record_run
from faceloom.shards.cache import shared_cache
from faceloom.storage.whole_files import file_names, resolve
from faceloom.training import rehearsal
from faceloom.training.batches.datasets import HeldOut, TrainingData
from faceloom.training.batches.prepared import Recipe
from faceloom.training.batches.towers import serialise_towers
from faceloom.training.checkpoints.disk_space import count_checkpoint_bytes
from faceloom.training.checkpoints.release_drawings import drawings_note
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.config import TrainConfig
from faceloom.training.course import (
    STARTED_FROM_KEY,
    claim_run_folder,
    find_start_checkpoint,
    restore_activation_settings,
)
from faceloom.training.cpu_models.preview import get_preview_note
from faceloom.training.distributed.collective_errors import raise_on_all_ranks, run_on_all_ranks, run_on_rank_zero
from faceloom.training.distributed.parallel import World
from faceloom.training.job import Job
from faceloom.training.left_out import LeftOutSamples
from faceloom.training.lora.base import (
    describe_drawing_mismatch,
    describe_mode_problem,
    find_base_model,
    hash_base_model,
)
from faceloom.training.lora.layers import add_adapter, check_trainable
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.networks.pretrained import fetch_pipeline
from faceloom.training.run_folder import BASE, CHECKPOINTS, RECORD, read_record
from faceloom.training.runs.known_settings import find_run_record
from faceloom.training.runs.migrations import resolve_loss_weight
from faceloom.training.runs.split import resolve_run_split
from faceloom.training.runs.status import LAUNCHER_KEY
from faceloom.training.runs.towers import check_towers
from faceloom.training.stage import check_patterns
from faceloom.training.validation.headcount import Headcount
from faceloom.training.validation.leakage import list_lineage_notes, refuse_learned_validation_footage
from faceloom.training.validation.people import count_run_people

logger = logging.getLogger(__name__)

_SAMPLE_MISMATCH_MESSAGE = (
    "finds different samples in --data than rank 0; use the same settings and the whole dataset on all nodes"
)
_NO_VALIDATION_NOTE = (
    "note: this run has no validation data, so it cannot check whether the model learns to use its inputs; to validate, "
    "start a run with --hold-out-people 0.1"
)


class RunSetup:
    """A training run whose settings and data have been checked, and whose folder has been claimed.

    The constructor is a collective call. It also writes to the datasets: it registers the run with them and, except in
    a rehearsal, stores a new split.

    Attributes:
        job: The user's job. With a split, its ``held_out`` is the training dataset that is split.
        config: The job's settings, adjusted to the datasets and to what a resumed run began with.
        checkpoint_bytes: The size of a checkpoint in each stage.
    """

    def __init__(self, job: Job, world: World) -> None:
        # Decide on the validation split, and keep the settings with which a resumed run began. With a split, one of the
        # training datasets is also the held-out one, and each side leaves out the samples of the other.
        self.split = split = run_on_rank_zero(world, partial(resolve_run_split, job))
        self.job = job = replace(job, held_out=job.data[split.dataset]) if split else job
        weight_config = run_on_rank_zero(world, partial(resolve_loss_weight, job))
        record = run_on_rank_zero(world, partial(find_run_record, job.out)) if job.resume else {}
        parallel_config = restore_activation_settings(job.config.parallel, record)
        self.config = job.config.model_copy(update={"weight": weight_config, "parallel": parallel_config})
        self.world = world
        self.launcher = job.launcher or detect_launcher(world.world)

        # Rank 0 decides for all which samples are left out, because a reviewer may drop a sample while the ranks start.
        # `split.drawn` lists the samples on each side, and is set only if the split was just made. A resumed run reads
        # these lists from its `run.json` instead.
        new_split = split.drawn if split else None
        self.left_out = run_on_rank_zero(world, partial(LeftOutSamples.from_job, job, new_split))

        # Check all stages, and that every rank sees the same samples.
        self._resumed_digest = run_on_rank_zero(world, partial(_read_resumed_digest, job))
        self._base = run_on_all_ranks(world, partial(find_base_model, job.config)) if job.config.lora.rank else None
        """The folder of the base model if the run trains a LoRA adapter, and otherwise None."""
        self.checkpoint_bytes: list[int] = []
        data = run_on_all_ranks(world, self._check_stages)
        has_same_plan = run_on_rank_zero(world, lambda: data.plan.digest) == data.plan.digest
        raise_on_all_ranks(world, None if has_same_plan else _SAMPLE_MISMATCH_MESSAGE)

        # Adopt the frame layout (`data.layout`) with which the datasets' latents were encoded.
        self.config = self.config.model_copy(update={"data": data.recipe.data})
        self._digest = data.plan.digest
        self._drawings = data.drawings
        self._tokens = run_on_rank_zero(world, partial(check_towers, job))
        """The SigLIP models that made the data's face tokens, with notes on any mismatch."""

        self.headcount = run_on_rank_zero(world, self._count_people)
        """How many people the run trains and validates on, which decides whether validation gives a verdict. It is None
        without held-out data, for the warp model, and if the datasets' tables cannot be read.
        """

        run_on_rank_zero(world, self._check_start_has_not_seen_held_out)

        # Claim the run's folder, and record which datasets the run uses.
        self.course = run_on_rank_zero(world, lambda: claim_run_folder(job, self._build_record(), data.plan))
        """The checkpoint of another run to start from, if any, and notes on the start and on changed stages."""
        # Register the run with its datasets, so that a later removal of somebody's footage can find it.
        run_on_rank_zero(world, partial(record_run, job.out, job.data, is_new=job.rehearsal or not job.resume))
        self._split_notes = new_split.notes if new_split else ()
        if new_split and job.held_out and not job.rehearsal:
            self._split_notes += run_on_rank_zero(world, partial(new_split.split.store, job.held_out, "train"))
        get_cache = partial(shared_cache, job.config.data.cache, job.config.data.cache_mib)
        self.checkpoints = Checkpoints(job.out / CHECKPOINTS, job.config.checkpoint, get_cache)
        self._sharding_note = _describe_sharding(job.config, world)

    def iter_notes(self, *, has_steps_left: bool, is_fresh_start: bool) -> Iterator[str]:
        """Yield the lines to print before training. Most of them matter only if steps are left to train.

        Args:
            is_fresh_start: Whether the run has no checkpoint of its own yet.
        """
        config = self.config
        job = self.job
        if config.model.scratch.preview:
            yield f"note: {get_preview_note(config.model.scratch.warp)}"
        yield from self._split_notes
        if has_steps_left:
            if self.world.rank == 0:
                yield from list_lineage_notes(job.out, job.data, job.held_out)
            # The warp model gets no verdict even with held-out data, so the advice would be useless.
            if job.held_out is None and not config.model.scratch.warp:
                yield _NO_VALIDATION_NOTE
            if self.headcount and (note := self.headcount.describe(self.split.share if self.split else None)):
                yield f"note: {note}"
            if job.held_out is not None and config.validation.videos:
                yield f"validation videos: {job.out / 'validation'}"
            if self.left_out.note is not None:
                yield self.left_out.note
            if config.weight.variant != job.config.weight.variant:
                yield f"note: this run keeps weight.variant={config.weight.variant}, with which it was started"

        drawing_notes = self._describe_drawings() if is_fresh_start else ()
        for note in filter(None, [*self.course.notes, *self._tokens.notes, self._sharding_note, *drawing_notes]):
            yield f"note: {note}"

    def build_model(
        self, stage_index: int, grid: tuple[int, int], device: Literal["cpu", "meta"] = "cpu"
    ) -> PortraitModel:
        """Build a stage's model with its initial weights and any LoRA adapter, for latents of size ``grid`` (h, w).

        The model has a landmark guider if this stage or an earlier one draws its landmarks during training. The weights
        of pretrained blocks stay in their files until the stage distributes them.
        """
        config = self.config
        has_guider = any(stage.landmarks == "rendered" for stage in config.stages[: stage_index + 1])
        model = build_model(config.model, config.codec, grid, guider=has_guider, device=device, maps_blocks=True)
        return add_adapter(model, config.lora, config.model.seed)

    def open_stage_data(self, stage_index: int) -> TrainingData:
        """Open the training datasets with one stage's settings for landmarks and dropout."""
        config = self.config
        stage = self.config.stages[stage_index]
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
        data = TrainingData(self.job.data, recipe, self.left_out.data)

        # The data plan has two ways of shuffling, and a resumed run must keep the one with which it began. This call
        # switches to the other way if that reproduces the digest in the run's record.
        data.plan.adopt_window_mode(self._resumed_digest)
        return data

    def _check_stages(self) -> TrainingData:
        """Check the settings of every stage, so that a mistake is found before the run starts, and not days later.

        This also records the size of each stage's checkpoints, and downloads the initial model if necessary.

        Returns:
            The data of the last stage. Its plan, its frame layout and its drawing settings are the same in all stages.
        """
        for stage_index, stage in enumerate(self.config.stages):
            data = self.open_stage_data(stage_index)
            # Only a new run checks its held-out data here. A resumed run continues even if it cannot validate.
            if self.job.held_out is not None and self._resumed_digest is None:
                HeldOut(self.job.held_out, data.recipe, self.left_out.held_out)
            model = self.build_model(stage_index, data.sample_grid, "meta")
            self.checkpoint_bytes.append(count_checkpoint_bytes(self.config, stage_index, model))
            parameter_names = [name for name, _ in model.named_parameters()]
            check_patterns(stage, parameter_names)
            if self.config.lora.rank:
                check_trainable(stage, parameter_names)
        # Download last, so that a mistake in the settings costs no download.
        fetch_pipeline(self.config.model.init, "model.init")
        load_schedule_config(self.config.model)
        return data

    def _check_start_has_not_seen_held_out(self) -> None:
        """Raise :class:`UserError` if the checkpoint of ``--from`` was trained on the validation footage."""
        job = self.job
        if job.held_out is not None and job.start is not None and find_start_checkpoint(job):
            record = self._build_record() | {STARTED_FROM_KEY: str(resolve(job.start))}
            refuse_learned_validation_footage(record, job.data, job.held_out)

    def _build_record(self) -> dict[str, Any]:
        """Return the contents of ``run.json``, in the form that :func:`faceloom.training.run_folder.claim` takes."""
        job = self.job
        config = self.config
        base_entry = {} if self._base is None else {BASE: hash_base_model(self._base)}

        # `deciding` holds what determines the trained weights, and is compared when the run resumes. For a LoRA
        # adapter, that includes a hash of the base model.
        return {
            "config": config.model_dump(mode="json"),
            "deciding": {**config.deciding, "samples": self._digest, **base_entry},
            "drawings": self._drawings,
            **serialise_towers(self._tokens.towers),
            LAUNCHER_KEY: asdict(self.launcher),
            "data": [str(root.absolute()) for root in job.data],
            "held_out": None if job.held_out is None else str(job.held_out.absolute()),
            **self.left_out.to_record(),
            **(self.split.to_record() if self.split else {}),
            **({rehearsal.MARK: True} if job.rehearsal else {}),
        }

    def _count_people(self) -> Headcount | None:
        """Count the run's people with :func:`count_run_people`. If the datasets' tables cannot be read, log a warning
        and return None, because only the verdict needs the count.
        """
        split_unit = self.split.by if self.split else None
        try:
            return count_run_people(self.job, self.left_out.data, self.left_out.held_out, split_unit)
        except UserError as error:
            logger.warning("the people cannot be counted, so this run will not judge the uses_* ratios: %s", error)
            return None

    def _describe_drawings(self) -> list[str | None]:
        """Return notes on how the run's landmark drawings differ from what an adapter's base or SkyReels-A1's code
        expects.

        An entry is None if its check found nothing.
        """
        drawings = {**self._drawings, "layout": self.config.data.layout}
        if self._base is not None:
            return [describe_drawing_mismatch(self._base, drawings), describe_mode_problem(drawings["mode"])]

        # Only a model that uses the VAE can be exported for SkyReels-A1's code.
        return [drawings_note(drawings)] if self.config.codec.codec == "vae" else []


def _read_resumed_digest(job: Job) -> str | None:
    """Return the digest of the data plan of the run that ``job`` resumes, or None if there is no such run."""
    if not job.resume or RECORD not in file_names(job.out):
        return None
    return str(read_record(job.out)["deciding"].get("samples"))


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
