"""What Ray is told about nodes: which one an actor or task prefers, and that more are wanted. Ray has the last word."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import ray
from ray._private.worker import global_worker
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.runtime._nodes.roster import Resources as Resources
from faceloom.runtime._nodes.roster import check_nodes, list_barred_nodes

_MOST_ASKED = 1024
"""At a time. The request is made anew whenever a node joins."""
_preferred_node: ContextVar[tuple[str | None, bool]] = ContextVar("preferred node", default=(None, False))


def list_nodes() -> dict[str, Resources]:
    """The resources of each living node, by its id."""
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}


def list_checked_nodes(*pools: Resources, wait_s: float | None = None) -> dict[str, Resources]:
    """The nodes that may work. Arguments and errors are the same as for :func:`check_nodes`."""
    nodes = list_nodes()
    unfit = check_nodes(*pools, wait_s=wait_s)
    return {node: has for node, has in nodes.items() if node not in unfit}


def has_own_cluster() -> bool:
    """Whether this process has started the cluster that it is connected to."""
    node = global_worker.node
    return bool(ray.is_initialized() and node is not None and node.head)


def can_grow() -> bool:
    """Whether this process has joined a cluster. A cluster that it has started has no autoscaler."""
    return ray.is_initialized() and not has_own_cluster()


@contextmanager
def prefer_node(node: str | None, *, insist: bool = False) -> Iterator[None]:
    """Let :func:`apply_placement` prefer ``node`` during the block. With ``insist``, it waits for room there."""
    token = _preferred_node.set((node, insist))
    try:
        yield
    finally:
        _preferred_node.reset(token)


def apply_placement(remote: Any, **options: Any) -> Any:
    """``remote.options(**options)`` for the preferred node, if there is one. If that is gone or full, Ray takes another.

    It never takes a barred node.
    """
    if barred := list_barred_nodes():
        options["label_selector"] = make_exclusion_selector(barred)
    node, insist = _preferred_node.get()
    if node is not None:
        # Ray Serve places its replicas with the same private argument.
        options["scheduling_strategy"] = NodeAffinitySchedulingStrategy(
            node, soft=True, _spill_on_unavailable=not insist
        )
    return remote.options(**options) if options else remote


def make_exclusion_selector(nodes: Iterable[str]) -> dict[str, str]:
    """Ray's label selector for all other nodes."""
    return {"ray.io/node-id": f"!in({','.join(sorted(nodes))})"}


class AutoscalerDemand:
    """Asks the autoscaler for more nodes, with empty tasks that none of the present nodes may run.

    They end with this process. A call of ``request_resources`` would replace the requests of other jobs, and would keep
    rented nodes up after the driver was killed.
    """

    def __init__(self) -> None:
        self._asked: object = None
        self._tasks: list[ray.ObjectRef] = []

    def request_nodes(self, lacking: Sequence[tuple[Resources, int]], nodes: Mapping[str, Resources]) -> None:
        """Ask for room beyond ``nodes``, for so many workers with each of these needs. This replaces the last request."""
        if (asked := (lacking, sorted(nodes))) == self._asked or not can_grow():
            return
        self.withdraw()
        self._asked, elsewhere = asked, make_exclusion_selector({*nodes, *list_barred_nodes()})
        for needs, count in lacking:
            others = dict(needs)
            amounts = {"num_cpus": others.pop("CPU", 0), "num_gpus": others.pop("GPU", 0), "resources": others}
            task = _EMPTY_TASK.options(**amounts, label_selector=elsewhere)
            self._tasks += [task.remote() for _ in range(min(count, _MOST_ASKED))]

    def withdraw(self) -> None:
        """Ask for nothing."""
        for task in self._tasks if ray.is_initialized() else ():
            ray.cancel(task)
        self._asked = None
        self._tasks = []


def _ask_for_room() -> None:
    """``ray status`` lists it while it is pending."""


# By default, Ray would start a new process after each task that has had a GPU.
_EMPTY_TASK: Any = ray.remote(max_retries=0, max_calls=0)(_ask_for_room)
