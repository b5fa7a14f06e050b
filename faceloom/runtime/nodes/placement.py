"""List the nodes that may work, tell Ray which one an actor or task prefers, and ask the autoscaler for more.

Ray makes the final decision.

The autoscaler starts nodes for any actor or task that is waiting for resources, and takes GPU nodes for CPU work once
it may add no others. To prevent that, ``ray_cluster.yaml`` gives its GPU nodes a label, and a request without a GPU
selects only unlabelled nodes and the labelled ones that are already running.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any

from faceloom.runtime.executor import Ref, Remote, list_nodes
from faceloom.runtime.lazy_ray import has_own_cluster, ray
from faceloom.runtime.nodes.roster import Resources, check_nodes, list_barred_nodes

_NODE_ID_LABEL = "ray.io/node-id"
_NODE_KIND_LABEL = "faceloom-node"
_GPU_KIND = "gpu"
NO_GPU_NODE_SELECTOR = {_NODE_KIND_LABEL: f"!{_GPU_KIND}"}
"""A Ray label selector that matches every node except those that are labelled as GPU nodes."""
_MAX_REQUESTED_WORKERS = 1024
"""The maximum number of workers of one kind that are requested at a time. The request is renewed whenever a node joins."""
_preferred_node: ContextVar[tuple[str | None, bool]] = ContextVar("preferred node", default=(None, False))
"""The node that :func:`apply_placement` prefers, and whether to wait for room there."""


def list_checked_nodes(*pools: Resources, wait_s: float | None = None) -> dict[str, Resources]:
    """Run the node checks that are due, and return the resources of each node that may work, by node id.

    Args:
        pools: The resources that one worker of each pool needs.
        wait_s: How long to wait while all nodes are barred. By default, the running command's setting applies.

    Raises:
        UserError: If only barred nodes could do some of the work and the set-up has never worked, or if all nodes stay
            barred for ``wait_s``.
    """
    nodes = list_nodes()
    unfit_nodes = check_nodes(*pools, wait_s=wait_s)
    return {node: resources for node, resources in nodes.items() if node not in unfit_nodes}


def can_grow() -> bool:
    """Return whether this process has joined an existing cluster. One that it has started itself has no autoscaler."""
    return ray.is_initialized() and not has_own_cluster()


@contextmanager
def prefer_node(node: str | None, *, strict: bool = False) -> Iterator[None]:
    """Make :func:`apply_placement` prefer ``node`` during the block.

    Args:
        node: The node's id, or None for no preference.
        strict: Wait for room on that node instead of using another one when it is full.
    """
    token = _preferred_node.set((node, strict))
    try:
        yield
    finally:
        _preferred_node.reset(token)


def apply_placement(remote: Any, **options: Any) -> Any:
    """Return ``remote.options(**options)``, with options added that avoid barred nodes and choose the preferred node.

    If the preferred node is gone, Ray takes another. It also does so if the node is full, unless :func:`prefer_node`
    insists. Unless the options reserve a GPU, the autoscaler will not start a labelled GPU node for them.
    """
    node, is_strict = _preferred_node.get()
    if barred_nodes := list_barred_nodes():
        options["label_selector"] = make_exclusion_selector(barred_nodes)
    if not options.get("num_gpus") and any(map(options.get, ("num_cpus", "memory", "resources"))) and can_grow():
        options |= _select_nodes_for_cpu_work(node, barred_nodes)
    if node is not None:
        # Ray Serve places its replicas with the same private argument.
        options["scheduling_strategy"] = ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(
            node, soft=True, _spill_on_unavailable=not is_strict
        )
    return remote.options(**options) if options else remote


def _select_nodes_for_cpu_work(preferred_node: str | None, barred_nodes: Collection[str]) -> dict[str, Any]:
    """Return the options that allow unlabelled nodes and running GPU nodes, but no GPU node that has yet to start.

    One selector cannot express that, so the second kind is a fallback, which Ray uses if the first has no room. If
    the preferred GPU node is gone and no unlabelled node fits, the actor or task fails as if it had been running there.
    """
    unlabelled = NO_GPU_NODE_SELECTOR | (make_exclusion_selector(barred_nodes) if barred_nodes else {})
    if preferred_node is None:
        gpu_nodes = _list_gpu_nodes().difference(barred_nodes)
        selectors = [unlabelled, _make_inclusion_selector(gpu_nodes)] if gpu_nodes else [unlabelled]
    elif _is_gpu_node(preferred_node) and preferred_node not in barred_nodes:
        selectors = [_make_inclusion_selector([preferred_node]), unlabelled]
    else:
        selectors = [unlabelled]
    return {
        "label_selector": selectors[0],
        "fallback_strategy": [{"label_selector": selector} for selector in selectors[1:]] or None,
    }


def _list_gpu_nodes() -> set[str]:
    """Return the ids of the live nodes that are labelled as GPU nodes."""
    return {
        node["NodeID"] for node in ray.nodes() if node["Alive"] and node["Labels"].get(_NODE_KIND_LABEL) == _GPU_KIND
    }


@cache
def _is_gpu_node(node: str) -> bool:
    """Return whether a node is labelled as a GPU node. Labels never change, so Ray is not asked again for each task."""
    return node in _list_gpu_nodes()


def _make_inclusion_selector(nodes: Iterable[str]) -> dict[str, str]:
    """Return a Ray label selector that matches only ``nodes``."""
    return {_NODE_ID_LABEL: f"in({','.join(sorted(nodes))})"}


def make_exclusion_selector(nodes: Iterable[str]) -> dict[str, str]:
    """Return a Ray label selector that matches every node except ``nodes``."""
    return {_NODE_ID_LABEL: f"!in({','.join(sorted(nodes))})"}


class AutoscalerDemand:
    """A request to the autoscaler for more nodes, made with empty tasks that none of the present nodes may run.

    The tasks end with this process. A call of ``request_resources`` would replace the requests of other jobs, and would
    keep rented nodes running after this process was killed.
    """

    def __init__(self) -> None:
        self._last_request: object = None
        self._tasks: list[Ref] = []

    def request_nodes(self, missing_workers: Sequence[tuple[Resources, int]], nodes: Mapping[str, Resources]) -> None:
        """Ask for room on new nodes, replacing the previous request. Do nothing if the cluster cannot grow.

        Args:
            missing_workers: Pairs of the resources that one worker needs and the number of such workers.
            nodes: The present nodes, which may not satisfy the request.
        """
        if (request := (missing_workers, sorted(nodes))) == self._last_request or not can_grow():
            return
        self.withdraw()
        exclusion_selector = make_exclusion_selector({*nodes, *list_barred_nodes()})
        self._last_request = request
        for needs, count in missing_workers:
            custom_resources = dict(needs)
            amounts = {
                "num_cpus": custom_resources.pop("CPU", 0),
                "num_gpus": custom_resources.pop("GPU", 0),
                "resources": custom_resources,
            }
            selector = exclusion_selector if amounts["num_gpus"] else exclusion_selector | NO_GPU_NODE_SELECTOR
            task = _EMPTY_TASK.options(**amounts, label_selector=selector)
            self._tasks += [task.remote() for _ in range(min(count, _MAX_REQUESTED_WORKERS))]

    def withdraw(self) -> None:
        """Cancel the current request."""
        for task in self._tasks if ray.is_initialized() else ():
            ray.cancel(task)
        self._last_request = None
        self._tasks = []


def _ask_for_room() -> None:
    """Do nothing. The autoscaler sees this task, and ``ray status`` lists it, while it is pending."""


# By default, Ray would start a new process after each task that has had a GPU.
_EMPTY_TASK = Remote(_ask_for_room, max_retries=0, max_calls=0)
