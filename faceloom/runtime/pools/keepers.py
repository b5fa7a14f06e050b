"""Cache the source files that workers download on their node, so that a later step of the same command can reuse them.

A *keeper* is a Ray actor that runs the :class:`SourceKeeper` of one node. Nothing depends on the keepers: a node
without one downloads the source again. The workers add to the cache themselves, as far as it has room.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.placement import list_checked_nodes
from faceloom.storage.source_cache import SourceKeeper
from faceloom.storage.transfers import StorageConfig

_REPLY_TIMEOUT_S = 30.0
_keepers: dict[str, Any] = {}
"""The keeper actors that this process has started, by node id."""


@contextmanager
def cache_sources_on_nodes(config: StorageConfig) -> Iterator[None]:
    """Run a keeper until the block ends on each present node that has CPUs and has passed its check."""
    keeper_class: Any = ray.remote(SourceKeeper)
    try:
        for node in (node_id for node_id, resources in list_checked_nodes().items() if resources.get("CPU")):
            placement = ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(node, soft=False)
            actor_class = keeper_class.options(num_cpus=0, scheduling_strategy=placement)
            _keepers[node] = actor_class.remote(config, make_source_cache_name(node))
        _call_all_keepers("list_urls")  # Wait for them, because nothing is kept before a keeper has started.
        yield
    finally:
        if ray.is_initialized():  # Without a connection, a call would start another cluster.
            _call_all_keepers("close")
            for actor in _keepers.values():
                ray.kill(actor)
        _keepers.clear()


def make_source_cache_name(node: str | None = None) -> str:
    """Return the name under which the current Ray job's processes share sources on a node, by default on this one.

    No other job uses the name, because a file may change before the next run.
    """
    context = ray.get_runtime_context()
    return f"sources-{context.get_job_id()}-{(node or context.get_node_id())[:16]}"


def find_cached_sources() -> dict[str, str]:
    """Map each cached URL to a node that has it. Call this in the process that started the keepers."""
    return {url: node for node, urls in _call_all_keepers("list_urls").items() for url in urls}


def _call_all_keepers(method: str) -> dict[str, Any]:
    """Call ``method`` on every keeper and return the results by node id, omitting keepers that fail or time out."""
    if not _keepers:
        return {}
    nodes_by_call = {getattr(actor, method).remote(): node for node, actor in _keepers.items()}
    answers = {}
    for call in ray.wait(list(nodes_by_call), num_returns=len(nodes_by_call), timeout=_REPLY_TIMEOUT_S)[0]:
        with suppress(ray.exceptions.RayError):
            answers[nodes_by_call[call]] = ray.get(call)
    return answers
