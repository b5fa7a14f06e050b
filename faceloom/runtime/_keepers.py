"""An actor on each node keeps the sources that workers fetch, for a later step of the same command.

Nothing depends on them: without its keeper, a node fetches a source again.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import ray
from ray.exceptions import RayError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.runtime._nodes.placing import list_checked_nodes
from faceloom.storage._kept_copies import DownloadCache
from faceloom.storage.transfers import StorageConfig

_ANSWER_S = 30.0
_keepers: dict[str, Any] = {}


@contextmanager
def cache_sources_on_nodes(config: StorageConfig) -> Iterator[None]:
    """Let the nodes that are there now keep their copies until the block ends."""
    keeper: Any = ray.remote(DownloadCache)
    try:
        for node in (each for each, has in list_checked_nodes().items() if has.get("CPU")):
            place = NodeAffinitySchedulingStrategy(node, soft=False)
            options = {"name": _name(node), "get_if_exists": True, "num_cpus": 0, "scheduling_strategy": place}
            _keepers[node] = keeper.options(**options).remote(config)
        yield
    finally:
        if ray.is_initialized():  # a call would start another cluster
            _ask_all("close")
            for actor in _keepers.values():
                ray.kill(actor)
        _keepers.clear()


def offer_to_node_cache(url: str, copy: Path) -> None:
    """In a worker: hand the ``copy`` of ``url`` to this node's keeper, if there is one."""
    if "://" in url:  # a local archive is as quick to read as a kept copy
        with suppress(ValueError, RayError):
            keeper: Any = ray.get_actor(_name(ray.get_runtime_context().get_node_id()))
            ray.get(keeper.keep.remote(url, str(copy)), timeout=_ANSWER_S)


def find_cached_sources() -> dict[str, str]:
    """In the driver: a node for each URL that is kept."""
    return {url: node for node, urls in _ask_all("list_urls").items() for url in urls}


def _ask_all(method: str) -> dict[str, Any]:
    calls = {getattr(actor, method).remote(): node for node, actor in _keepers.items()}
    answers = {}
    for call in ray.wait(list(calls), num_returns=len(calls), timeout=_ANSWER_S)[0] if calls else ():
        with suppress(RayError):
            answers[calls[call]] = ray.get(call)
    return answers


def _name(node: str) -> str:
    return f"faceloom-keeper-{ray.get_runtime_context().get_job_id()}-{node}"
