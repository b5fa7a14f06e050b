"""Finds before the first step what would stop a stage. ``train --plan`` and the run both ask here.

Only what is certain is refused. Activations are a forecast, so they give a warning.
"""

import logging
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress

from faceloom.errors import UserError
from faceloom.training._dividing import check_rank_count, count_done_stages, list_rank_counts
from faceloom.training._hosts.gpus import GpuSpec
from faceloom.training._steering.course import count_done_steps, restore_activation_settings
from faceloom.training._steering.known import find_run_record
from faceloom.training._steering.precision import choose_precision
from faceloom.training.config import TrainConfig
from faceloom.training.estimates.plan import StagePlan, TrainPlan, plan
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model

logger = logging.getLogger(__name__)

_GIB = 2**30
_USABLE = 0.95
"""The share of a GPU that a forecast may fill. The rest is for CUDA itself."""
_STATE = ("weights", "gradients", "optimizer", "moving average")
"""The items of a plan that are exact, that every optimizer step needs at once, and that FSDP shards."""
_UNFUSED = "has no fused attention for bf16"
_FULL_PRECISION = "start a run with --set dtype=fp32 (--from takes a checkpoint), or use a newer GPU"


def resolve_train_config(job: Job, card: GpuSpec | None) -> TrainConfig:
    """Give the settings of ``job`` the precision for ``card``, and what a begun run keeps."""
    config = choose_precision(job, card is not None and card.is_old)
    parallel = restore_activation_settings(config.parallel, find_run_record(job.out) if job.resume else {})
    return config.model_copy(update={"parallel": parallel})


def check_stages_fit(
    job: Job, config: TrainConfig, ranks: int, card: GpuSpec | None, made: TrainPlan | None = None
) -> None:
    """Check the stages that ``job`` has before it, for ``ranks`` GPUs like ``card``, or CPUs. Reads no weights.

    ``config`` comes from :func:`resolve_train_config`, and ``made`` is its plan, if there is one already. Raises
    :class:`UserError` if the ranks cannot share the batch or the model, or if a stage cannot fit. Warns if one may not.
    """
    done = count_done_steps(job)
    check_rank_count(config, ranks, done)
    first = count_done_stages(config, done)
    if card is None or first == len(config.stages):
        return
    try:
        made = made or plan(config, ranks, card.kind, memory=card.memory)
    except UserError:  # the run says so in its turn, on all ranks
        return
    is_raised = card.is_old and config.dtype != job.config.dtype
    if made.machines.memory:
        if card.is_old and config.dtype == "bf16":
            _check_attention(made)
        _check_memory(made, first, is_raised)
    if card.is_old and job.config.dtype == "bf16":
        logger.warning("%s", describe_precision(config, card.kind))


def describe_precision(config: TrainConfig, gpu: str) -> str:
    """One sentence for the old GPU with the name ``gpu``."""
    if config.dtype == "fp32":
        return f"the {gpu} {_UNFUSED}, so this run computes in fp32"
    return f"the {gpu} {_UNFUSED}, so only a tiny model fits; {_FULL_PRECISION}"


def _check_attention(made: TrainPlan) -> None:
    """Without a fused kernel, torch makes the matrix of tokens by tokens, in float32."""
    config = made.config
    machines = made.machines
    sizes = build_model(config.model, config.codec, config.data.grid, guider=False, device="meta").transformer.config
    matrix = 4 * config.batch.micro * sizes.num_attention_heads * made.stages[0].tokens ** 2
    if matrix > machines.memory:
        raise UserError(
            f"the {machines.kind} {_UNFUSED}: one matrix takes {matrix / _GIB:.1f} GiB, and the GPU has "
            f"{machines.memory / _GIB:.1f} GiB; {_FULL_PRECISION}"
        )


def _check_memory(made: TrainPlan, first: int, is_raised: bool) -> None:
    """Check the stages from number ``first``. ``is_raised``: whether the run takes fp32 without having been asked to."""
    if _fits(made, first):
        return
    stages = made.stages[first:]
    kind = made.machines.kind
    memory = made.machines.memory
    impossible = [stage for stage in stages if _count_state(stage) > memory]
    stage = max(impossible or stages, key=lambda stage: stage.memory_total)
    needs = f"needs {stage.memory_total / _GIB:.1f} GiB"
    if impossible:
        needs += f", {_count_state(stage) / _GIB:.1f} of them for weights, gradients and optimizer state"
    needs += f", and the {kind} has {memory / _GIB:.1f}"
    remedy = _find_remedy(made, first)
    if is_raised and stage.memory_total > memory:
        anyway = "" if impossible else "; or try anyway with --set dtype=fp32"
        raise UserError(f"{describe_precision(made.config, kind)}; stage {stage.name} then {needs}; {remedy}{anyway}")
    if impossible:
        raise UserError(f"stage {stage.name} cannot fit: it {needs}; {remedy}")
    logger.warning(
        "stage %s may run out of memory: by the forecast, it %s, of which CUDA takes some; %s; --rehearse tries it now",
        stage.name,
        needs,
        remedy,
    )


def _fits(made: TrainPlan, first: int) -> bool:
    return all(stage.memory_total <= _USABLE * made.machines.memory for stage in made.stages[first:])


def _count_state(stage: StagePlan) -> int:
    return sum(stage.memory.get(item, 0) for item in _STATE)


def _find_remedy(made: TrainPlan, first: int) -> str:
    """Say how many of these GPUs the stages need, or which settings. None of these changes what is trained."""
    ways = []
    if gpus := _count_gpus(made, first):
        ways.append(f"on {gpus} GPUs")
    lean = made
    flags = ""
    for setting, config in _list_savings(made.config):
        machines = made.machines
        before = _find_peak(lean.stages[first:])
        with suppress(UserError):
            lean = plan(config, machines.gpus, machines.kind, memory=machines.memory)
        if _find_peak(lean.stages[first:]) < before:
            flags += f" --set {setting}"
        if _fits(lean, first):
            ways.append(f"with{flags}")
            break
    if not _fits(lean, first) and (fewer := _count_gpus(lean, first)) and fewer != gpus:
        ways.append(f"on {fewer} GPUs with{flags}")
    if ways:
        return f"it would fit {', or '.join(ways)}"
    larger = f"use GPUs of {math.ceil(_find_peak(lean.stages[first:]) / _USABLE / _GIB)} GiB or more"
    return f"{larger}, with{flags}" if flags else larger


def _find_peak(stages: Sequence[StagePlan]) -> int:
    return max(stage.memory_total for stage in stages)


def _list_savings(config: TrainConfig) -> Iterator[tuple[str, TrainConfig]]:
    """Yield each setting that saves memory, and the configuration with it and with those before it."""
    keeping = config.parallel.activation_checkpointing
    if keeping is not True and (keeping != "auto" or config.parallel.memory_share > _USABLE):
        parallel = config.parallel.model_copy(update={"activation_checkpointing": True})
        config = config.model_copy(update={"parallel": parallel})
        yield "parallel.activation_checkpointing=true", config
    if config.batch.micro > 1:
        config = config.model_copy(update={"batch": config.batch.model_copy(update={"micro": 1})})
        yield "batch.micro=1", config
    if config.parallel.replicas > 1:
        config = config.model_copy(update={"parallel": config.parallel.model_copy(update={"replicas": 1})})
        yield "parallel.replicas=1", config


def _count_gpus(made: TrainPlan, first: int) -> int | None:
    """Count the fewest GPUs of this kind on which the stages fit. Only what FSDP shards shrinks with more of them."""
    now = made.machines.gpus

    def count_bytes(stage: StagePlan, gpus: int) -> float:
        if stage.strategy == "fsdp":
            return stage.memory_total - _count_state(stage) * (1 - now / gpus)
        return stage.memory_total + (stage.memory["gradients"] if now == 1 else 0)  # the buckets of DDP

    for gpus in list_rank_counts(made.config, made.config.batch.size):
        if gpus > now and all(
            count_bytes(each, gpus) <= _USABLE * made.machines.memory for each in made.stages[first:]
        ):
            return gpus
    return None
