"""Choose which activations a stage keeps on the GPUs at hand, and suggest how to continue after running out of memory.

With ``parallel.activation_checkpointing=auto``, a stage keeps as many activations as fit into ``parallel.memory_share``
of the free memory, and recomputes the rest in the backward pass.

In a stage's plan, ``kept.attention`` is the number of transformer blocks that keep at least the output of their
attention, which is 0 if all is recomputed. ``memory`` has the peak bytes per GPU, by item.
"""

import gc
import logging
import math
from dataclasses import dataclass

import torch
import torch.distributed as dist

from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.runtime.logs import NOTE
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.parallel import World
from faceloom.training.estimates.plan import StagePlan, plan

logger = logging.getLogger(__name__)

_GIB = 2**30
_BACKOFF_FRACTION = 0.08
"""The fraction of the free memory that a stage is advised to give up after it has run out."""


@dataclass(frozen=True)
class ActivationChoice:
    """The memory plan of a stage on the actual GPUs.

    Attributes:
        planned: The stage's plan, which includes the activations to keep.
        free_bytes: The free bytes on the rank that has the fewest.
    """

    planned: StagePlan
    free_bytes: int


def choose_activations(config: TrainConfig, stage_index: int, world: World) -> ActivationChoice | None:
    """Plan a stage for the GPU memory that is free. All ranks must call this together, before the model is on the GPU.

    Returns:
        The choice, or None unless activation checkpointing is ``auto`` and all ranks have GPUs with fused attention.
    """
    if config.parallel.activation_checkpointing != "auto":
        return None
    # Unfused attention would keep a matrix of tokens by tokens, which no plan counts.
    is_unfused = config.dtype == "bf16" and is_old_gpu(world.device)
    min_free = torch.tensor(0 if is_unfused else _measure_free_gpu_bytes(world.device))

    # All ranks plan for the smallest free memory. A 0 from any rank turns the choice off for all.
    dist.all_reduce(min_free, dist.ReduceOp.MIN)
    if not (free_bytes := int(min_free)):
        return None
    config_up_to_stage = config.model_copy(update={"stages": config.stages[: stage_index + 1]})
    stage_plan = plan(config_up_to_stage, world.world, memory=free_bytes).stages[stage_index]
    if world.is_rank_zero:
        logger.log(
            NOTE,
            "stage %s keeps the attention output in %d blocks, and all activations in %d; "
            "it needs an estimated %.1f of the %.1f GiB that are free",
            stage_plan.name,
            *stage_plan.kept,
            stage_plan.memory_total / _GIB,
            free_bytes / _GIB,
        )
    return ActivationChoice(stage_plan, free_bytes)


def release_memory(device: torch.device) -> None:
    """Release the GPU memory that torch has cached. NCCL and cuDNN cannot use it, and tensors of other sizes would
    fragment it.
    """
    if device.type == "cuda":
        gc.collect()  # A discarded codec (the VAE) is held by reference cycles.
        torch.cuda.empty_cache()


def suggest_memory_override(config: TrainConfig, stage_index: int, choice: ActivationChoice | None) -> str | None:
    """Return a ``key=value`` setting with which a stage needs less memory, or None if there is none.

    Only settings that may change when a run resumes are suggested.

    Args:
        choice: The result of :func:`choose_activations` for this stage.
    """
    parallel = config.parallel

    # Go to the next level of recomputation: from none to `selective`, which keeps only attention, and from there to all
    # blocks (`true`).
    if parallel.activation_checkpointing in (False, "selective"):
        return f"parallel.activation_checkpointing={'true' if parallel.activation_checkpointing else 'selective'}"
    keeps_activations = choice is not None and choice.planned.kept.attention > 0

    # Without the item "activations", the peak is that of the landmark guider, which keeping less would not lower.
    if choice is not None and keeps_activations and "activations" in choice.planned.memory:
        # Start from the planned peak, because a stage that keeps everything may be far below its `memory_share`.
        fraction = math.floor(100 * (choice.planned.memory_total / choice.free_bytes - _BACKOFF_FRACTION)) / 100
        return f"parallel.memory_share={max(0.0, fraction):g}"
    if config.batch.micro > 1:
        return "batch.micro=1"
    if config.stages[stage_index].strategy == "fsdp" and parallel.replicas > 1:
        return "parallel.replicas=1"
    return "parallel.memory_share=0" if keeps_activations else None


def _measure_free_gpu_bytes(device: torch.device) -> int:
    """Return the bytes of GPU memory that no process uses, after releasing torch's cache. Return 0 without a GPU."""
    if device.type != "cuda":
        return 0
    release_memory(device)
    return torch.cuda.mem_get_info(device)[0]
