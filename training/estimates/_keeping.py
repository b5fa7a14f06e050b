"""Chooses the activations that a stage keeps on the GPUs at hand, and says how to go on if they do not fit."""

import gc
import logging
import math
from dataclasses import dataclass

import torch
import torch.distributed as dist

from faceloom.host._old_gpus import is_old_gpu
from faceloom.runtime.logs import NOTE
from faceloom.training.config import TrainConfig
from faceloom.training.estimates.plan import StagePlan, plan
from faceloom.training.ranks.parallel import World

logger = logging.getLogger(__name__)

_GIB = 2**30
_STEP_BACK = 0.08
"""Share of the memory that a stage gives up after it has run out."""


@dataclass(frozen=True)
class ActivationChoice:
    """The plan of a stage for the ``free`` bytes of the tightest rank."""

    planned: StagePlan
    free: int


def choose_activations(config: TrainConfig, number: int, world: World) -> ActivationChoice | None:
    """Plan stage ``number`` for the memory that is free before its model is on the GPU. A collective call.

    Returns None unless the setting is ``auto`` and all ranks have GPUs with fused attention.
    """
    if config.parallel.activation_checkpointing != "auto":
        return None
    # Unfused attention would keep a matrix of tokens by tokens, which no plan counts.
    is_unfused = config.dtype == "bf16" and is_old_gpu(world.device)
    least = torch.tensor(0 if is_unfused else _measure_free_gpu_bytes(world.device))
    dist.all_reduce(least, dist.ReduceOp.MIN)
    if not (free := int(least)):
        return None
    so_far = config.model_copy(update={"stages": config.stages[: number + 1]})
    planned = plan(so_far, world.world, memory=free).stages[number]
    if world.first:
        logger.log(
            NOTE,
            "stage %s keeps attention in %d blocks, and everything in %d; that takes a computed %.1f of %.1f free GiB",
            planned.name,
            *planned.kept,
            planned.memory_total / _GIB,
            free / _GIB,
        )
    return ActivationChoice(planned, free)


def release_memory(device: torch.device) -> None:
    """Give back what torch holds in reserve. NCCL and cuDNN cannot use it, and other sizes would fragment it."""
    if device.type == "cuda":
        gc.collect()  # a codec is in reference cycles
        torch.cuda.empty_cache()


def suggest_memory_override(config: TrainConfig, number: int, choice: ActivationChoice | None) -> str | None:
    """Suggest an override with which stage ``number`` needs less memory, and that a resume may set. None if there is none."""
    parallel = config.parallel
    if parallel.activation_checkpointing in (False, "selective"):
        return f"parallel.activation_checkpointing={'true' if parallel.activation_checkpointing else 'selective'}"
    keeps = choice is not None and choice.planned.kept.attention > 0
    if choice is not None and keeps and "activations" in choice.planned.memory:  # else the peak is the guider's
        # From the planned peak, because a stage that keeps everything may be far below its share.
        share = math.floor(100 * (choice.planned.memory_total / choice.free - _STEP_BACK)) / 100
        return f"parallel.memory_share={max(0.0, share):g}"
    if config.batch.micro > 1:
        return "batch.micro=1"
    if config.stages[number].strategy == "fsdp" and parallel.replicas > 1:
        return "parallel.replicas=1"
    return "parallel.memory_share=0" if keeps else None


def _measure_free_gpu_bytes(device: torch.device) -> int:
    """Bytes that neither this process nor another uses; 0 without a GPU."""
    if device.type != "cuda":
        return 0
    release_memory(device)
    return torch.cuda.mem_get_info(device)[0]
