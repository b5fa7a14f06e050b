"""The GPUs that a command would train on, and those that it would leave idle. This needs no torch."""

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host._old_gpus import list_old_gpu_names
from faceloom.runtime.logs import NOTE
from faceloom.training._dividing import advise_workers, list_rank_counts
from faceloom.training.config import TrainConfig

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class GpuSpec:
    """One GPU."""

    kind: str
    memory: int | None
    """Bytes; None if the driver does not tell."""
    is_old: bool


@dataclass
class HardwareSurvey:
    """What a run would get, and why it could not start there."""

    ranks: int
    card: GpuSpec | None = None
    fault: str | None = None


def list_gpu_specs() -> list[GpuSpec]:
    """List this machine's GPUs, also for a Ray task that has reserved none."""
    old = list_old_gpu_names()
    return [GpuSpec(gpu.name, gpu.memory_mib and gpu.memory_mib << 20, gpu.name in old) for gpu in machine.gpus()]


def list_visible_gpu_specs() -> list[GpuSpec]:
    """List the GPUs that torch may use in this process."""
    visible = os.environ.get("CUDA_VISIBLE_DEVICES")
    if visible in ("", "-1"):
        return []
    return list_gpu_specs()[: None if visible is None else len(visible.split(","))]  # they may be chosen by UUID


def find_limiting_gpu(cards: Iterable[GpuSpec | None]) -> GpuSpec | None:
    """Find the GPU that limits a run: an old one, which decides the precision, or else the smallest."""
    return min(filter(None, cards), key=lambda card: (not card.is_old, card.memory or float("inf")), default=None)


def read_world_sizes() -> tuple[int, int | None]:
    """Read what the launcher has started: all ranks, and those on this machine if it tells them."""
    if "RANK" not in os.environ:
        return 1, 1
    local = os.environ.get("LOCAL_WORLD_SIZE")
    return int(os.environ.get("WORLD_SIZE", "1")), int(local) if local else None


def count_ranks(config: TrainConfig, workers: int | None, resources: Mapping[str, float]) -> int:
    """Count the ranks on a cluster with ``resources``, and note idle GPUs. Raises :class:`UserError` if it is too small."""
    gpus = int(resources.get("GPU", 0))
    ranks = workers or gpus or 1
    kind = "GPU" if gpus else "CPU"
    if ranks > (there := int(resources.get(kind, 0))):
        raise UserError(
            f"--workers is {ranks}, but the cluster has {there} {kind}s; add nodes{advise_workers(config, there)}"
        )
    if note := describe_idle_gpus(config, ranks, gpus, "set --workers {}".format):
        logger.log(NOTE, "%s", note)
    return ranks


def describe_idle_gpus(
    config: TrainConfig, ranks: int, gpus: int, advise: Callable[[int], str], nodes: int = 1
) -> str | None:
    """A note if ``ranks`` leave some of the ``gpus`` idle. ``advise`` says how to start a number of ranks.

    Only numbers are advised that the run accepts, and that give each of the ``nodes`` as many.
    """
    if ranks >= gpus:
        return None
    idle = f"this run uses {ranks} of {gpus} GPUs"
    best = max((count for count in list_rank_counts(config, gpus) if not count % nodes), default=0)
    if best <= ranks:
        return f"{idle}; more cannot share batch.size {config.batch.size} evenly"
    return f"{idle}; to use {'all' if best == gpus else best}, {advise(best)}"
