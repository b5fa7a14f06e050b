"""Start one worker of a pool, with its resources and its memory limit."""

from collections.abc import Mapping
from typing import Any

from faceloom.runtime.executor import Remote
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.pools.memory_limit import limit_memory


def start_worker(actor: Remote, needs: Mapping[str, float], memory_mib: int | None, *arguments: Any) -> Any:
    """Start an actor, and return its handle.

    Args:
        needs: The amount of each resource that the worker reserves.
        memory_mib: The limit on its memory from the end of its constructor on, or None for no limit.
        arguments: The arguments of its constructor.
    """
    resources = {kind: amount for kind, amount in needs.items() if kind not in ("CPU", "GPU")}
    placed_actor = apply_placement(actor, num_cpus=needs["CPU"], num_gpus=needs.get("GPU"), resources=resources)
    worker = placed_actor.remote(*arguments)
    if memory_mib is not None:
        worker.__ray_call__.remote(_limit_memory, memory_mib)
    return worker


def _limit_memory(_worker: object, mib: int) -> None:
    """Limit the memory of the actor's process. ``__ray_call__`` runs this there, and passes the worker as first argument."""
    limit_memory(mib)
