"""Start workers and tasks, and fetch their results: on Ray if this process is connected to it, and otherwise locally.

The functions follow Ray's of the same names. The *local executor* runs each worker in a child process, and each task in
this one (see :mod:`faceloom.runtime.local_executor`). :mod:`faceloom.runtime.workload` decides whether a job connects.
"""

from collections.abc import Callable, Sequence
from typing import Any

from faceloom.runtime import local_executor
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.local_executor import LocalActor, LocalRef
from faceloom.runtime.nodes.node_size import describe_local_resources
from faceloom.storage.download_progress import read_last_report

type Ref = Any
"""A reference to a value that may not exist yet: Ray's ``ObjectRef``, or a :class:`LocalRef`."""

LOCAL_NODE = "local"
"""The node id of the local executor's workers."""


class Remote:
    """A worker's class or a task's function, which :meth:`remote` starts. Creating this object does not import Ray.

    Args:
        defaults: Ray's options for each start.
    """

    def __init__(self, target: Callable[..., Any], **defaults: Any) -> None:
        self.target = target
        self._defaults = defaults
        self._on_ray: Any = None

    def options(self, **options: Any) -> Any:
        """Return an object whose method ``remote`` starts the target with these further options of Ray."""
        if not ray.is_initialized():
            return Remote(self.target, **self._defaults | options)
        return self._wrap_for_ray().options(**options)

    def remote(self, *arguments: Any) -> Any:
        """Start a worker and return its actor, or start a task and return the reference to its result."""
        if ray.is_initialized():
            return self._wrap_for_ray().remote(*arguments)
        if isinstance(self.target, type):
            return LocalActor(self.target, arguments, self._defaults)
        return local_executor.run_task(self.target, *arguments)

    def _wrap_for_ray(self) -> Any:
        """Return Ray's actor class or remote function. There is only one, because Ray sends each to the cluster anew."""
        if self._on_ray is None:
            self._on_ray = ray.remote(**self._defaults)(self.target) if self._defaults else ray.remote(self.target)
        return self._on_ray


def put(value: object) -> Ref:
    """Store a value for many workers. One that is passed the returned reference receives the value."""
    return ray.put(value) if ray.is_initialized() else LocalRef.from_value(value)


def get(ref: Ref) -> Any:
    """Wait for the value of a reference, and return it. :mod:`faceloom.runtime.call_errors` interprets its errors."""
    return ref.get() if isinstance(ref, LocalRef) else ray.get(ref)


def wait(refs: Sequence[Ref], *, num_returns: int = 1, timeout: float | None = None) -> tuple[list[Ref], list[Ref]]:
    """Wait until ``num_returns`` references are ready, and return at most that many ready ones, and all others."""
    if all(isinstance(ref, LocalRef) for ref in refs):
        return local_executor.wait(refs, min(num_returns, len(refs)), timeout)
    ready_refs, pending_refs = ray.wait(list(refs), num_returns=num_returns, timeout=timeout)
    return ready_refs, pending_refs


def kill(actor: Any) -> None:
    """Kill a worker, whatever it is doing."""
    if isinstance(actor, LocalActor):
        actor.kill_process()
    else:
        ray.kill(actor)


def kill_strays() -> None:
    """Kill the remaining workers that this thread has started. Ray does that by itself once an actor is unreferenced."""
    local_executor.kill_own_workers()


def read_download_report(actor: Any) -> object:
    """Return a value that changes with each report of a worker's download, or None if it has made none."""
    return (actor.count_download_reports() or None) if isinstance(actor, LocalActor) else read_last_report(actor)


def count_resources() -> dict[str, float]:
    """Return the total resources (CPU, GPU, ...) that workers can reserve."""
    return dict(ray.cluster_resources()) if ray.is_initialized() else describe_local_resources()


def list_nodes() -> dict[str, dict[str, float]]:
    """Return the resources of each live node, by node id."""
    if not ray.is_initialized():
        return {LOCAL_NODE: describe_local_resources()}
    return {node["NodeID"]: node["Resources"] for node in ray.nodes() if node["Alive"]}
