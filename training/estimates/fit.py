"""Check before the first step that the remaining stages of a run fit its GPUs.

Both ``train --plan`` and the run use this. Weights, gradients and optimizer state are known exactly, so a stage whose
state does not fit is refused. Activations are only estimated, so they normally give just a warning.
"""

import logging
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress

from faceloom.errors import UserError
from faceloom.training.config import TrainConfig
from faceloom.training.course import count_done_steps, restore_activation_settings
from faceloom.training.distributed.gpus import GpuSpec
from faceloom.training.distributed.rank_counts import check_rank_count, count_done_stages, list_rank_counts
from faceloom.training.estimates.plan import StagePlan, TrainPlan, plan
from faceloom.training.job import Job
from faceloom.training.networks.model import build_model
from faceloom.training.runs.known_settings import find_run_record
from faceloom.training.runs.precision import choose_precision

logger = logging.getLogger(__name__)

_GIB = 2**30
_USABLE_FRACTION = 0.95
"""The fraction of a GPU's memory that an estimate may fill. The rest is for CUDA itself."""
_STATE_ITEMS = ("weights", "gradients", "optimizer", "moving average")
"""The memory items of a plan that are exact, that every optimizer step needs at once, and that FSDP shards."""
_NO_FUSED_ATTENTION = "has no fused attention for bf16"
_FP32_ADVICE = "start a new run with --set dtype=fp32 (add --from to continue from a checkpoint), or use a newer GPU"


def resolve_train_config(job: Job, card: GpuSpec | None) -> TrainConfig:
    """Return the job's configuration with the precision for the GPU, and with the settings that a resumed run keeps.

    Args:
        card: The GPU that limits the run, or None on CPUs.
    """
    config = choose_precision(job, card is not None and card.is_old)
    parallel = restore_activation_settings(config.parallel, find_run_record(job.out) if job.resume else {})
    return config.model_copy(update={"parallel": parallel})


def check_stages_fit(
    job: Job, config: TrainConfig, ranks: int, card: GpuSpec | None, train_plan: TrainPlan | None = None
) -> None:
    """Check that the job's remaining stages can run on the hardware, and warn if one may not. This reads no weights.

    Args:
        config: The result of :func:`resolve_train_config`.
        ranks: The number of training processes.
        card: The GPU of each rank, or None on CPUs, where memory is not checked.
        train_plan: The plan for ``config``, if the caller already has one.

    Raises:
        UserError: If the batch or the model cannot be divided among the ranks, or if a stage cannot fit.
    """
    num_done_steps = count_done_steps(job)
    check_rank_count(config, ranks, num_done_steps)
    first_stage = count_done_stages(config, num_done_steps)
    if card is None or first_stage == len(config.stages):
        return
    try:
        train_plan = train_plan or plan(config, ranks, card.kind, memory=card.memory)
    except UserError:  # The run itself reports this later, on all ranks.
        return

    # On an old GPU, `resolve_train_config` switches to float32 unless the user has set `dtype`. `job.config` still has
    # the value from before.
    is_fp32_automatic = card.is_old and config.dtype != job.config.dtype

    # The memory is 0 if it is unknown.
    if train_plan.machines.memory:
        if card.is_old and config.dtype == "bf16":
            _check_attention(train_plan)
        _check_memory(train_plan, first_stage, is_fp32_automatic)
    if card.is_old and job.config.dtype == "bf16":
        logger.warning("%s", describe_precision(config, card.kind))


def describe_precision(config: TrainConfig, gpu: str) -> str:
    """Return a sentence on what it means for the run that the GPU named ``gpu`` has no fused attention in bfloat16."""
    if config.dtype == "fp32":
        return f"the {gpu} {_NO_FUSED_ATTENTION}, so this run computes in fp32"
    return f"the {gpu} {_NO_FUSED_ATTENTION}, so only a tiny model fits; {_FP32_ADVICE}"


def _check_attention(train_plan: TrainPlan) -> None:
    """Raise :class:`UserError` if one attention matrix exceeds the GPU's memory.

    Without a fused kernel, torch materialises the matrix of tokens by tokens, in float32.
    """
    config = train_plan.config
    machines = train_plan.machines
    transformer_config = build_model(
        config.model, config.codec, config.data.grid, guider=False, device="meta"
    ).transformer.config
    matrix_bytes = 4 * config.batch.micro * transformer_config.num_attention_heads * train_plan.stages[0].tokens ** 2
    if matrix_bytes > machines.memory:
        raise UserError(
            f"the {machines.kind} {_NO_FUSED_ATTENTION}: one attention matrix takes {matrix_bytes / _GIB:.1f} GiB, and "
            f"the GPU has {machines.memory / _GIB:.1f} GiB; {_FP32_ADVICE}"
        )


def _check_memory(train_plan: TrainPlan, first_stage: int, is_fp32_automatic: bool) -> None:
    """Raise :class:`UserError` if the exact state of a stage exceeds the GPU's memory, and warn if its estimated total
    may.

    Args:
        first_stage: The index of the first stage to check.
        is_fp32_automatic: Whether the run switched to float32 without being asked to. An estimated total above the
            GPU's memory is then an error too.
    """
    if _all_stages_fit(train_plan, first_stage):
        return
    stages = train_plan.stages[first_stage:]
    gpu_name = train_plan.machines.kind
    memory = train_plan.machines.memory
    impossible_stages = [stage for stage in stages if _count_state_bytes(stage) > memory]
    stage = max(impossible_stages or stages, key=lambda stage: stage.memory_total)
    needs_text = f"needs {stage.memory_total / _GIB:.1f} GiB"
    if impossible_stages:
        needs_text += f", {_count_state_bytes(stage) / _GIB:.1f} of them for weights, gradients and optimizer state"
    needs_text += f", and the {gpu_name} has {memory / _GIB:.1f} GiB"
    remedy = _find_remedy(train_plan, first_stage)
    if is_fp32_automatic and stage.memory_total > memory:
        override_advice = "" if impossible_stages else "; or try anyway with --set dtype=fp32"
        raise UserError(
            f"{describe_precision(train_plan.config, gpu_name)}; stage {stage.name} then {needs_text}; "
            f"{remedy}{override_advice}"
        )
    if impossible_stages:
        raise UserError(f"stage {stage.name} cannot fit: it {needs_text}; {remedy}")
    logger.warning(
        "stage %s may run out of memory: by our estimate it %s, some of which CUDA itself uses; %s; "
        "pass --rehearse to test it now",
        stage.name,
        needs_text,
        remedy,
    )


def _all_stages_fit(train_plan: TrainPlan, first_stage: int) -> bool:
    """Return whether the estimate of every stage from index ``first_stage`` on fits the usable memory of a GPU."""
    return all(
        stage.memory_total <= _USABLE_FRACTION * train_plan.machines.memory for stage in train_plan.stages[first_stage:]
    )


def _count_state_bytes(stage: StagePlan) -> int:
    """Return the bytes per GPU of a stage's weights, gradients, optimizer state and moving average."""
    return sum(stage.memory.get(item, 0) for item in _STATE_ITEMS)


def _find_remedy(train_plan: TrainPlan, first_stage: int) -> str:
    """Return advice on how many GPUs, which settings or which larger GPUs make the stages from ``first_stage`` on fit.

    None of these changes what is trained.
    """
    options = []
    if gpus := _find_min_gpu_count(train_plan, first_stage):
        options.append(f"on {gpus} GPUs")

    # Apply the savings one after the other until the stages fit, and mention only those that lower the peak.
    lean_plan = train_plan
    flags = ""
    for setting, config in _iter_memory_savings(train_plan.config):
        machines = train_plan.machines
        previous_peak = _find_peak(lean_plan.stages[first_stage:])
        with suppress(UserError):
            lean_plan = plan(config, machines.gpus, machines.kind, memory=machines.memory)
        if _find_peak(lean_plan.stages[first_stage:]) < previous_peak:
            flags += f" --set {setting}"
        if _all_stages_fit(lean_plan, first_stage):
            options.append(f"with{flags}")
            break
    if (
        not _all_stages_fit(lean_plan, first_stage)
        and (lean_gpus := _find_min_gpu_count(lean_plan, first_stage))
        and lean_gpus != gpus
    ):
        options.append(f"on {lean_gpus} GPUs with{flags}")
    if options:
        return f"it would fit {', or '.join(options)}"
    larger_gpu_advice = (
        f"use GPUs of {math.ceil(_find_peak(lean_plan.stages[first_stage:]) / _USABLE_FRACTION / _GIB)} GiB or more"
    )
    return f"{larger_gpu_advice}, with{flags}" if flags else larger_gpu_advice


def _find_peak(stages: Sequence[StagePlan]) -> int:
    """Return the largest estimated memory per GPU among the stages, in bytes."""
    return max(stage.memory_total for stage in stages)


def _iter_memory_savings(config: TrainConfig) -> Iterator[tuple[str, TrainConfig]]:
    """Yield each setting that may save memory, with a configuration that has this setting and all earlier ones."""
    checkpointing = config.parallel.activation_checkpointing

    # `true` recomputes all blocks. `auto` already recomputes whatever does not fit, so it is replaced only if its
    # `memory_share` lets it fill more than is usable.
    if checkpointing is not True and (checkpointing != "auto" or config.parallel.memory_share > _USABLE_FRACTION):
        parallel = config.parallel.model_copy(update={"activation_checkpointing": True})
        config = config.model_copy(update={"parallel": parallel})
        yield "parallel.activation_checkpointing=true", config
    if config.batch.micro > 1:
        config = config.model_copy(update={"batch": config.batch.model_copy(update={"micro": 1})})
        yield "batch.micro=1", config
    if config.parallel.replicas > 1:
        config = config.model_copy(update={"parallel": config.parallel.model_copy(update={"replicas": 1})})
        yield "parallel.replicas=1", config


def _find_min_gpu_count(train_plan: TrainPlan, first_stage: int) -> int | None:
    """Return the smallest larger number of GPUs on which the stages from ``first_stage`` on fit, or None if there is
    none.

    Only what FSDP shards shrinks with more GPUs.
    """
    current_gpus = train_plan.machines.gpus

    def count_bytes(stage: StagePlan, gpus: int) -> float:
        if stage.strategy == "fsdp":
            return stage.memory_total - _count_state_bytes(stage) * (1 - current_gpus / gpus)
        # With more than one GPU, DDP adds buckets that are as large as the gradients.
        return stage.memory_total + (stage.memory["gradients"] if current_gpus == 1 else 0)

    # Try each number of GPUs that can divide the batch, up to one GPU per sample.
    for gpus in list_rank_counts(train_plan.config, train_plan.config.batch.size):
        if gpus > current_gpus and all(
            count_bytes(stage, gpus) <= _USABLE_FRACTION * train_plan.machines.memory
            for stage in train_plan.stages[first_stage:]
        ):
            return gpus
    return None
