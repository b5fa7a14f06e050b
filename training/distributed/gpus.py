"""Find the GPUs on which a command would train, and report those that it would leave idle. This does not import torch."""

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.gpu.old_gpus import list_old_gpu_names
from faceloom.runtime.logs import NOTE
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.rank_counts import advise_workers, list_rank_counts

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class GpuSpec:
    """The model name (``kind``), memory and generation of one GPU."""

    kind: str
    memory: int | None
    """The memory in bytes, or None if it is unknown."""
    is_old: bool
    """Whether it is below compute capability 8.0, and so lacks fused attention in bfloat16."""


@dataclass
class HardwareSurvey:
    """The hardware that a run would get.

    Attributes:
        ranks: The number of training processes.
        card: The GPU that limits the run, if one was found.
        fault: Why the run could not start there, if there is a reason.
    """

    ranks: int
    card: GpuSpec | None = None
    fault: str | None = None


def list_visible_gpu_specs() -> list[GpuSpec]:
    """List the GPUs that ``CUDA_VISIBLE_DEVICES`` lets this process use."""
    old_names = list_old_gpu_names()
    return [GpuSpec(gpu.name, gpu.memory_mib and gpu.memory_mib << 20, gpu.name in old_names) for gpu in machine.gpus()]


def find_limiting_gpu(cards: Iterable[GpuSpec | None]) -> GpuSpec | None:
    """Return the GPU that limits a run: an old one, which decides the precision, or else the smallest. Return None
    without any.
    """
    return min(filter(None, cards), key=lambda card: (not card.is_old, card.memory or float("inf")), default=None)


def read_world_sizes() -> tuple[int, int | None]:
    """Return the total number of ranks and the number on this machine, from the launcher's environment variables.

    Both are 1 without a launcher, and the second is None if the launcher does not set it.
    """
    if "RANK" not in os.environ:
        return 1, 1
    local_size = os.environ.get("LOCAL_WORLD_SIZE")
    return int(os.environ.get("WORLD_SIZE", "1")), int(local_size) if local_size else None


def count_ranks(config: TrainConfig, workers: int | None, resources: Mapping[str, float]) -> int:
    """Return the number of ranks on a Ray cluster, and log a note if GPUs would stay idle.

    Args:
        workers: The value of ``--workers``. The default is one rank per GPU, or a single rank without GPUs.

    Raises:
        UserError: If the cluster has too few GPUs or, without any, too few CPUs.
    """
    num_gpus = int(resources.get("GPU", 0))
    num_ranks = workers or num_gpus or 1
    kind = "GPU" if num_gpus else "CPU"
    if num_ranks > (num_available := int(resources.get(kind, 0))):
        raise UserError(
            f"--workers is {num_ranks}, but the cluster has {num_available} {kind}s; "
            f"add nodes{advise_workers(config, num_available)}"
        )
    if note := describe_idle_gpus(config, num_ranks, num_gpus, "set --workers {}".format):
        logger.log(NOTE, "%s", note)
    return num_ranks


def describe_idle_gpus(
    config: TrainConfig, ranks: int, gpus: int, advise: Callable[[int], str], nodes: int = 1
) -> str | None:
    """Return a note if a run has fewer ranks than GPUs, and otherwise None.

    The note suggests only a number of ranks that the run accepts and that divides evenly among the nodes.

    Args:
        advise: Returns the advice on how to start a given number of ranks.
    """
    if ranks >= gpus:
        return None
    usage_text = f"this run uses {ranks} of {gpus} GPUs"

    # A run accepts a number of ranks if the batch, and any FSDP replicas, can be divided evenly among them.
    best_count = max((count for count in list_rank_counts(config, gpus) if not count % nodes), default=0)
    if best_count <= ranks:
        return f"{usage_text}; batch.size {config.batch.size} cannot be divided evenly among more"
    return f"{usage_text}; to use {'all' if best_count == gpus else best_count}, {advise(best_count)}"
