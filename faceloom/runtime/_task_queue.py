"""The tasks of one call of ``map_tasks`` on a cluster: as many at once on each node as it has CPUs."""

import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from logging import getLogger
from typing import Any

import ray
from ray.exceptions import RayError, RayTaskError

from faceloom.errors import UserError
from faceloom.host._waiting import list_wait_reasons, set_wait_reason
from faceloom.runtime._nodes.placing import (
    AutoscalerDemand,
    apply_placement,
    list_checked_nodes,
    list_nodes,
    prefer_node,
)
from faceloom.runtime._nodes.roster import refuse_unchecked_node, was_misplaced
from faceloom.runtime._pause import OutagePause, is_outage
from faceloom.runtime.lease import _check_held_leases
from faceloom.runtime.ray_errors import lost_object, reason
from faceloom.storage.transfers import StorageConfig, attempts, current

MAX_CONCURRENT_TASKS = 2048
_AHEAD = 64
"""At least so many results may wait in the object store for a slow task before them."""
_LOOK_S = 5.0
_GRACE_S = 1.0
_WORTH_A_NODE_S = 300.0
"""A new node takes minutes to start. So a step asks for as many CPUs as it could keep busy for this long."""
_NODE_S = 900.0
_LOST_NODES = 3


@dataclass(eq=False)
class _Task:
    item: Any
    call: Any = None
    node: str = ""
    since: float = 0.0
    lost_nodes: int = 0
    tried: Counter[str] = field(default_factory=Counter)


class TaskQueue:
    """The arguments are the same as for ``map_tasks``."""

    def __init__(
        self, function: Callable[[Any], Any], items: Iterator[Any], total: int | None, memory_bytes: int, retries: int
    ) -> None:
        self._function = ray.put(function)
        self._new = map(_Task, items)
        self._total = total
        self._memory_bytes = memory_bytes
        self._retries = retries
        self._storage = current().config
        self._pause = OutagePause()
        self._demand = AutoscalerDemand()
        self._in_order: deque[_Task] = deque()
        self._again: deque[_Task] = deque()
        self._running: dict[Any, _Task] = {}
        self._busy: Counter[str] = Counter()
        self._cpus: dict[str, int] = {}
        self._most_bytes = self._ended = 0
        self._spent_s = 0.0
        self._looked = -math.inf

    def run(self) -> Iterator[Any]:
        """Yield the results in order."""
        try:
            self._await_memory()
            while (has_room := self._fill()) or self._in_order:
                self._wait(0 if has_room or self._has_ended(self._in_order[0]) else _LOOK_S)
                # While the window is full, each result makes room for a task, which should start at once.
                yield from islice(self._take_results(), None if has_room else 1 + len(self._running) // _AHEAD)
        finally:
            self._pause.end()
            self._demand.withdraw()
            set_wait_reason(self, None)
            if self._running and ray.is_initialized():
                self._cancel()

    def _cancel(self) -> None:
        """No task may write after the caller has given up its lease."""
        calls = list(self._running)
        try:
            # Ray aborts this process if a task's reply arrives during its cancellation, and tasks often fail together.
            _, calls = ray.wait(calls, num_returns=len(calls), timeout=_GRACE_S, fetch_local=False)
        finally:
            for call in calls:
                ray.cancel(call, force=True)

    def _take_results(self) -> Iterator[Any]:
        while self._in_order and self._has_ended(first := self._in_order[0]):
            try:
                result = ray.get(first.call)
            except RayError as error:
                self._recover(first, error)
                return
            self._pause.end(self._in_order.popleft().since)
            yield result

    def _await_memory(self) -> None:
        """On a head without CPUs, give an autoscaler time for a node if a task would take more memory than the head has."""
        until = time.monotonic() + _NODE_S
        while self._memory_bytes and time.monotonic() < until:
            nodes = list_nodes()
            if any(has.get("CPU") or has.get("memory", 0) >= self._memory_bytes for has in nodes.values()):
                break
            told = f"waiting for a node: a task needs {self._memory_bytes / 2**30:.0f} GiB"
            if told not in list_wait_reasons():
                getLogger("faceloom.engine").warning(told)
            set_wait_reason(self, told)
            self._demand.request_nodes([({"CPU": 1}, 1)], nodes)
            time.sleep(_LOOK_S)
        set_wait_reason(self, None)

    def _has_ended(self, task: _Task) -> bool:
        return task.call is not None and task.call not in self._running

    def _fill(self) -> bool:
        """Start some tasks, and say whether more may have room. Items can be large, so results are taken in between."""
        if time.monotonic() - self._looked >= _LOOK_S:
            self._follow_cluster()
        at_once = min(MAX_CONCURRENT_TASKS, sum(self._cpus.values()))
        while len(self._running) < at_once and self._again:
            self._start(self._again.popleft())
        for _ in range(_AHEAD):
            is_full = len(self._running) >= at_once or len(self._in_order) >= at_once + max(at_once, _AHEAD)
            if is_full or (task := next(self._new, None)) is None:
                return False
            self._in_order.append(task)
            self._start(task)
        return True

    def _follow_cluster(self) -> None:
        nodes = list_checked_nodes() or list_nodes()
        self._looked = time.monotonic()
        cpus = {node: math.ceil(has["CPU"]) for node, has in nodes.items() if has.get("CPU")}
        self._cpus = cpus or {next(iter(nodes)): 1}  # a head without CPUs makes a start
        self._most_bytes = max(int(has.get("memory", 0)) for has in nodes.values())
        spent_s = self._spent_s + sum(self._looked - task.since for task in self._running.values())
        started = self._ended + len(self._running)
        left = max(0, (self._total or 0) - started)
        wanted = min(MAX_CONCURRENT_TASKS, left, int(left * spent_s / max(1, started) / _WORTH_A_NODE_S))
        lacking = 0 if self._pause.is_active else wanted - sum(cpus.values())
        # A power of two, so that the request rarely changes.
        self._demand.request_nodes([({"CPU": 1}, 1 << int(math.log2(lacking)))] if lacking > 0 else [], nodes)

    def _start(self, task: _Task) -> None:
        _check_held_leases()
        # A node on which tasks fail is the least busy, but a repetition should go elsewhere.
        task.node = min(self._cpus, key=lambda node: (task.tried[node], self._busy[node] / self._cpus[node]))
        task.tried[task.node] += 1
        task.since = time.monotonic()
        memory = min(self._memory_bytes, self._most_bytes)  # a task that fits no node would wait forever
        with prefer_node(task.node):
            placed = apply_placement(_TASK, memory=memory, max_retries=self._retries)
        task.call = placed.remote(self._function, task.item, self._storage)
        self._running[task.call] = task
        self._busy[task.node] += 1

    def _wait(self, seconds: float) -> None:
        ended, others = ray.wait(list(self._running), timeout=seconds, fetch_local=False)
        if len(others) >= _AHEAD:  # each wait visits them all
            ended += ray.wait(others, num_returns=len(others), timeout=0, fetch_local=False)[0]
        for task in map(self._running.pop, ended):
            self._busy[task.node] -= 1
            self._ended += 1
            self._spent_s += time.monotonic() - task.since

    def _recover(self, task: _Task, error: RayError) -> None:
        """Start ``task`` again, or raise what its ``error`` means."""
        if self._pause.begin(error):
            time.sleep(self._pause.remaining_s)
            # Else each task that has met the same outage would wait its turn, and pause again.
            again = [each for each in self._in_order if self._has_ended(each) and _met_outage(each)]
        elif was_misplaced(error, task.since):
            again = [task]
        elif isinstance(error, RayTaskError) and not isinstance(error.cause, RayError):
            raise error.cause if isinstance(error.cause, UserError | OSError) else error from None
        elif task.lost_nodes < _LOST_NODES and (lost_object(error) or task.node not in list_nodes()):
            task.lost_nodes = task.lost_nodes + 1
            again = [task]
        else:
            raise UserError(f"a task on the cluster failed: {reason(error)}; run the same command again") from None
        self._follow_cluster()
        self._ended -= len(again)
        self._again.extendleft(reversed(again))
        for each in again:
            each.call = None


def _met_outage(task: _Task) -> bool:
    try:
        ray.get(task.call)
    except RayError as error:
        return is_outage(error)
    return False


def _call(function: Callable[[Any], Any], item: Any, storage: StorageConfig) -> Any:
    refuse_unchecked_node()
    with attempts(storage):
        return function(item)


# It reserves no CPU, because other jobs may hold them all. The number of tasks under way limits the load.
_TASK: Any = ray.remote(num_cpus=0)(_call)
