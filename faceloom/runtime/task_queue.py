"""Schedule the Ray tasks of one call of ``map_tasks`` on a cluster.

The tasks reserve no CPUs. Instead, the queue runs as many at once as the nodes have CPUs, and sends each to the least
busy node. It repeats a task after a storage outage or the loss of a node, and asks the autoscaler for more nodes if
enough work remains.
"""

import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from logging import getLogger
from typing import Any

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import list_wait_reasons, set_wait_reason
from faceloom.runtime.call_errors import lost_object, reason
from faceloom.runtime.executor import Remote, list_nodes
from faceloom.runtime.jobs.lease import check_held_leases
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.placement import (
    AutoscalerDemand,
    apply_placement,
    list_checked_nodes,
    prefer_node,
)
from faceloom.runtime.nodes.roster import refuse_unchecked_node, was_misplaced
from faceloom.runtime.pause import OutagePause, is_outage
from faceloom.storage.transfers import StorageConfig, attempts, current

MAX_CONCURRENT_TASKS = 2048
_MIN_LOOKAHEAD = 64
"""At least this many results may wait in the object store for an earlier task that is slow.

It is also the maximum number of new tasks that are started in one batch.
"""
_NODE_POLL_INTERVAL_S = 5.0
"""The interval at which the cluster's nodes are polled."""
_GRACE_S = 1.0
"""How long running tasks may take to finish before they are cancelled."""
_WORTH_A_NODE_S = 300.0
"""A new node takes minutes to start, so a step asks only for as many CPUs as it could keep busy for this long."""
_MAX_NODE_WAIT_S = 900.0
"""How long to wait for a node when the head has no CPUs and too little memory for a task."""
_MAX_LOST_NODES = 3
"""How often a task is repeated because its node or one of its objects was lost."""


@dataclass(eq=False)
class _Task:
    """One item and the latest attempt to process it.

    Attributes:
        call: The reference to the attempt's result, or None while the task waits to be started.
        node: The node that was preferred for the attempt.
        since: When the attempt started, on the monotonic clock.
        lost_nodes: How often the task was repeated because a node or an object was lost.
        tried: The number of attempts on each node.
    """

    item: Any
    call: Any = None
    node: str = ""
    since: float = 0.0
    lost_nodes: int = 0
    tried: Counter[str] = field(default_factory=Counter)


class TaskQueue:
    """A queue that applies a function to items as Ray tasks, and returns the results in order.

    Args:
        total: The number of items, if it is known. It is used to decide how many nodes to request.
        memory_bytes: The memory that each task reserves.
        retries: How often Ray repeats a task whose worker has died.
    """

    def __init__(
        self, function: Callable[[Any], Any], items: Iterator[Any], total: int | None, memory_bytes: int, retries: int
    ) -> None:
        self._function = ray.put(function)
        self._new_tasks = map(_Task, items)
        self._total = total
        self._memory_bytes = memory_bytes
        self._retries = retries

        # Each task gets the caller's settings for transfers, such as the number of tries.
        self._storage = current().config
        self._pause = OutagePause()
        self._demand = AutoscalerDemand()
        self._ordered_tasks: deque[_Task] = deque()
        """The started tasks whose results were not yielded yet, in the order of their items."""
        self._retry_queue: deque[_Task] = deque()
        """The tasks that are waiting to be retried."""
        self._running: dict[Any, _Task] = {}
        self._num_running_by_node: Counter[str] = Counter()
        self._cpus_by_node: dict[str, int] = {}
        self._memory_bytes_by_node: dict[str, int] = {}
        self._num_ended = 0
        self._spent_s = 0.0
        """The total duration of the attempts that have ended."""
        self._polled_at = -math.inf

    def run(self) -> Iterator[Any]:
        """Run the tasks, and yield their results in the order of the items."""
        try:
            self._await_memory()
            while (has_room := self._start_tasks()) or self._ordered_tasks:
                # Block only if no task can be started and the next result is not ready.
                self._wait_for_tasks(
                    0 if has_room or self._has_ended(self._ordered_tasks[0]) else _NODE_POLL_INTERVAL_S
                )
                # While the queue is full, each result makes room for a task that should start at once, so take only a
                # few results before filling it again.
                yield from islice(self._take_results(), None if has_room else 1 + len(self._running) // _MIN_LOOKAHEAD)
        finally:
            self._pause.end()
            self._demand.withdraw()
            set_wait_reason(self, None)
            if self._running and ray.is_initialized():
                self._cancel_running()

    def _cancel_running(self) -> None:
        """Cancel the running tasks, so that none writes after the caller has released its lease on the output."""
        calls = list(self._running)
        try:
            # Ray aborts this process if a task's reply arrives during its cancellation, and tasks often fail together.
            _, calls = ray.wait(calls, num_returns=len(calls), timeout=_GRACE_S, fetch_local=False)
        finally:
            for call in calls:
                ray.cancel(call, force=True)

    def _take_results(self) -> Iterator[Any]:
        """Yield results in order until a task is still running or has failed. A failed task is queued again, or its
        error raised.
        """
        while self._ordered_tasks and self._has_ended(first_task := self._ordered_tasks[0]):
            try:
                result = ray.get(first_task.call)
            except ray.exceptions.RayError as error:
                self._recover(first_task, error)
                return

            # This success ends an outage only if the task started after the outage had begun.
            self._pause.end(self._ordered_tasks.popleft().since)
            yield result

    def _await_memory(self) -> None:
        """Give the autoscaler time to add a node if no node has CPUs, and none has enough memory for a task."""
        deadline = time.monotonic() + _MAX_NODE_WAIT_S
        while self._memory_bytes and time.monotonic() < deadline:
            nodes = list_nodes()
            if any(
                resources.get("CPU") or resources.get("memory", 0) >= self._memory_bytes for resources in nodes.values()
            ):
                break
            message = f"waiting for a node: a task needs {self._memory_bytes / 2**30:.0f} GiB"
            if message not in list_wait_reasons():
                getLogger(__name__).warning(message)
            set_wait_reason(self, message)
            self._demand.request_nodes([({"CPU": 1}, 1)], nodes)
            time.sleep(_NODE_POLL_INTERVAL_S)
        set_wait_reason(self, None)

    def _has_ended(self, task: _Task) -> bool:
        """Return whether the task's latest attempt has ended, with a result or an error."""
        return task.call is not None and task.call not in self._running

    def _start_tasks(self) -> bool:
        """Start a batch of tasks, beginning with the retries, and return whether there may be room for more.

        Items can be large, so the batch is limited and the caller takes results between batches.
        """
        if time.monotonic() - self._polled_at >= _NODE_POLL_INTERVAL_S:
            self._follow_cluster()
        max_running = min(MAX_CONCURRENT_TASKS, sum(self._cpus_by_node.values()))
        while len(self._running) < max_running and self._retry_queue:
            self._start_task(self._retry_queue.popleft())
        for _ in range(_MIN_LOOKAHEAD):
            # The second limit bounds the results that pile up behind a slow task, because they are yielded in order.
            is_full = len(self._running) >= max_running or len(self._ordered_tasks) >= max_running + max(
                max_running, _MIN_LOOKAHEAD
            )
            if is_full or (task := next(self._new_tasks, None)) is None:
                return False
            self._ordered_tasks.append(task)
            self._start_task(task)
        return True

    def _follow_cluster(self) -> None:
        """Refresh the nodes' CPUs and memory, and ask the autoscaler for the CPUs that the remaining work could use."""
        # If no node has passed its check, use them all. A task that lands on such a node raises and is repeated.
        nodes = list_checked_nodes() or list_nodes()
        self._polled_at = time.monotonic()
        cpus = {node: math.ceil(resources["CPU"]) for node, resources in nodes.items() if resources.get("CPU")}
        self._cpus_by_node = cpus or {next(iter(nodes)): 1}  # A head without CPUs runs one task at a time.
        self._memory_bytes_by_node = {node: int(resources.get("memory", 0)) for node, resources in nodes.items()}

        # Estimate the remaining work from the mean duration of the tasks so far.
        spent_s = self._spent_s + sum(self._polled_at - task.since for task in self._running.values())
        num_started = self._num_ended + len(self._running)
        num_remaining = max(0, (self._total or 0) - num_started)
        wanted_cpus = min(
            MAX_CONCURRENT_TASKS, num_remaining, int(num_remaining * spent_s / max(1, num_started) / _WORTH_A_NODE_S)
        )

        # More nodes would not help during a storage outage.
        missing_cpus = 0 if self._pause.is_active else wanted_cpus - sum(cpus.values())
        # Round down to a power of two, so that the request rarely changes.
        self._demand.request_nodes([({"CPU": 1}, 1 << int(math.log2(missing_cpus)))] if missing_cpus > 0 else [], nodes)

    def _start_task(self, task: _Task) -> None:
        """Submit a task, preferably to the least busy of the nodes that fit it and have tried it least often."""
        # This raises if another process has taken over the output, to which the task might write.
        check_held_leases()
        memory = min(self._memory_bytes, max(self._memory_bytes_by_node.values()))  # More would wait forever.

        # Ray would not move the task from a CPU node that is too small to a labelled GPU node. A node on which tasks
        # fail is the least busy one, but a retry should go elsewhere.
        task.node = min(
            self._cpus_by_node,
            key=lambda node: (
                self._memory_bytes_by_node[node] < memory,
                task.tried[node],
                self._num_running_by_node[node] / self._cpus_by_node[node],
            ),
        )
        task.tried[task.node] += 1
        task.since = time.monotonic()
        with prefer_node(task.node):
            remote_function = apply_placement(_TASK, memory=memory, max_retries=self._retries)
        task.call = remote_function.remote(self._function, task.item, self._storage)
        self._running[task.call] = task
        self._num_running_by_node[task.node] += 1

    def _wait_for_tasks(self, seconds: float) -> None:
        """Wait up to ``seconds`` for a task to end, and update the counts for the tasks that have."""
        ended_calls, pending_calls = ray.wait(list(self._running), timeout=seconds, fetch_local=False)
        if len(pending_calls) >= _MIN_LOOKAHEAD:  # Each wait visits every call, so collect all that are ready.
            ended_calls += ray.wait(pending_calls, num_returns=len(pending_calls), timeout=0, fetch_local=False)[0]
        for task in map(self._running.pop, ended_calls):
            self._num_running_by_node[task.node] -= 1
            self._num_ended += 1
            self._spent_s += time.monotonic() - task.since

    def _recover(self, task: _Task, error: Exception) -> None:
        """Queue a failed task again if ``error`` is transient, and otherwise raise the error that the caller should see."""
        # `begin` returns whether the error is a storage outage, and raises once the outage has lasted too long.
        if self._pause.begin(error):
            time.sleep(self._pause.remaining_s)
            # Retry all tasks that met this outage together. Otherwise each would wait for its turn and cause another
            # pause.
            retry_tasks = [
                other_task
                for other_task in self._ordered_tasks
                if self._has_ended(other_task) and _met_outage(other_task)
            ]
        elif was_misplaced(error, task.since):
            # The task may have run on a node that has not passed its check.
            retry_tasks = [task]
        elif isinstance(error, ray.exceptions.RayTaskError) and not isinstance(error.cause, ray.exceptions.RayError):
            # The function itself raised. Unwrap the errors that users can act on, and keep Ray's wrapper, which shows
            # the worker's traceback, for the others.
            raise error.cause if isinstance(error.cause, UserError | OSError) else error from None
        elif task.lost_nodes < _MAX_LOST_NODES and (lost_object(error) or task.node not in list_nodes()):
            task.lost_nodes = task.lost_nodes + 1
            retry_tasks = [task]
        else:
            raise UserError(f"a task on the cluster failed: {reason(error)}; run the same command again") from None

        # Refresh the nodes before the retries, since one may have been lost or excluded.
        self._follow_cluster()
        self._num_ended -= len(retry_tasks)
        self._retry_queue.extendleft(reversed(retry_tasks))
        for retry_task in retry_tasks:
            retry_task.call = None


def _met_outage(task: _Task) -> bool:
    """Return whether a task that has ended failed because of a storage outage."""
    try:
        ray.get(task.call)
    except ray.exceptions.RayError as error:
        return is_outage(error)
    return False


def _run_task(function: Callable[[Any], Any], item: Any, storage: StorageConfig) -> Any:
    """Apply ``function`` to one item in a Ray worker, unless the worker's node has not passed its check."""
    refuse_unchecked_node()
    with attempts(storage):
        return function(item)


# The task reserves no CPU, because other jobs may hold them all. The number of running tasks limits the load instead.
_TASK = Remote(_run_task, num_cpus=0)
