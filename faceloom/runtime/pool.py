"""A pool of workers: Ray actors that are started, given one job at a time, and replaced.

A worker is replaced when it is lost, misses its deadline, has processed a set number of items or uses too much memory
(decoders and models leak), and when an item failed and the worker may be to blame.
"""

import math
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from logging import getLogger
from typing import Any, Generic

import ray
from ray.exceptions import RayActorError, RayError, RayTaskError

from faceloom.errors import UserError
from faceloom.runtime._affinity import SourceAffinity
from faceloom.runtime._gpus import GpuHealth, GpuLocation, locate_worker
from faceloom.runtime._keepers import find_cached_sources
from faceloom.runtime._nodes.placing import list_nodes, prefer_node
from faceloom.runtime._nodes.roster import has_passed_check, list_barred_nodes, was_misplaced
from faceloom.runtime._pause import OutagePause
from faceloom.runtime.blocks import ItemT, Job, ResultT
from faceloom.runtime.failures import Failure
from faceloom.runtime.ray_errors import reason

logger = getLogger("faceloom.pool")

_DOOMED = 20
_FAILED_STARTS = 3
_LOST_STARTS = 12
_CLOSING_S = 5.0
_PROMISED_S = 60.0
"""A job waits this long for a fresh worker. Ray may have no room for that one, or give the room to another."""
_AHEAD, _AHEAD_PER_WORKER = 4096, 16
"""So many jobs may wait for their nodes while work is sought for the others."""


class _CannotStaff(UserError):
    """A pool gets no workers. Other nodes may not have the same fault."""

    seat: str | None = None
    """The node that was preferred for the last worker."""


@dataclass(frozen=True)
class PoolSpec(Generic[ItemT, ResultT]):
    """The description of one pool: ``create`` makes an actor, and the pool has ``workers`` of them.

    ``submit(actor, item, result, payload)`` calls an actor with an item, and with the result and payload from the previous
    pool (None in the first pool). It returns references to a new result and a new payload, so that the driver can read the
    result without fetching the payload.

    With ``most``, which only the first pool may have, an item may turn out to have several parts, up to that number. The
    first reference is then to a list of results, and the ``most`` others are to their payloads. From then on, each part is
    processed, blamed and decided separately. If there may be many, ``submit`` returns a stream instead, Ray's generator of
    the payloads and then the list of results. ``most`` is then only what an item counts as until its parts are known.

    A call may take ``deadline_s`` seconds, plus those that ``allow(actor, item)`` returns. ``allow`` is called on the actor
    first, because the size of an item may be known only after opening it. A worker is replaced after ``recycle_after`` items.
    ``needs`` is what Ray reserves for a worker (CPU, GPU, ...). Messages name it if there is no room for a worker.
    ``close(actor)`` is called before a worker without a job is stopped, so that it can remove its files.
    """

    name: str
    workers: int
    create: Callable[[], Any]
    submit: Callable[
        [Any, ItemT, ResultT | None, ray.ObjectRef | None], Sequence[ray.ObjectRef] | ray.ObjectRefGenerator
    ]
    most: int | None = None
    deadline_s: float = math.inf
    allow: Callable[[Any, ItemT], ray.ObjectRef] | None = None
    recycle_after: int | None = None
    needs: Mapping[str, float] = field(default_factory=dict)
    close: Callable[[Any], ray.ObjectRef] | None = None
    attach: Callable[[ResultT, ray.ObjectRef], ResultT] | None = None
    """With this, the payloads end with one of the whole item. It gives the first result with a reference to that."""
    backlog: int = 0
    """So many jobs may wait for each worker before another starts on demand: as many as take the time of a start."""
    source: Callable[[ItemT], str | None] | None = None
    """The URL that a worker must fetch for an item, if any. Items with the same one go to the same node, unless other nodes
    would stay idle."""
    _files: Callable[[ItemT], Sequence[str]] | None = None
    """The files that a worker opens for an item. A node that lacks them gets no work."""


Stage = PoolSpec
"""The name of :class:`PoolSpec` in commit ab3663c."""


@dataclass(frozen=True)
class Verdict:
    """What the engine needs to know about a result."""

    label: str
    """How the result is counted. The part before a colon is its kind."""
    passed: bool
    """Whether the payload goes to the next pool or, from the last one, into the block."""
    suspicion: str | None = None
    """Where and why the item failed, if the worker may be to blame. The worker is then replaced."""
    worn: bool = False
    """Whether the worker uses so much memory that it should be replaced."""

    @classmethod
    def failed(cls, failure: Failure, worn: bool = False) -> "Verdict":
        """Return the verdict on an item that failed."""
        suspicion = None if failure.of_item else f"{failure.stage} ({failure.error}: {failure.message})"
        return cls(f"failed: {failure.error}", passed=False, suspicion=suspicion, worn=worn)


@dataclass(eq=False)
class Worker(Generic[ItemT, ResultT]):
    """One actor, its node, and its current job. While the actor is starting, the job is the one that it will get first."""

    actor: Any
    node: str | None = None
    job: Job[ItemT, ResultT] | None = None
    payloads: list[ray.ObjectRef] = field(default_factory=list)
    served: int = 0
    since: float = 0.0
    until: float = math.inf
    allowance: ray.ObjectRef | None = None
    stream: ray.ObjectRefGenerator | None = None
    gpu: GpuLocation | None = None
    seat: str | None = None
    """The node that was preferred for it."""

    def returned(self, ref: ray.ObjectRef) -> Any:
        """The result of its call ``ref``, which has ended. ``payloads`` are then known. Raises the errors of ``ray.get``."""
        stream = self.stream
        self.stream = None
        try:
            result = ray.get(ref)
            if stream is None:
                return result
            *self.payloads, last = stream  # an exception in the worker takes the place of the last
            return ray.get(last)
        except RayTaskError:
            # Ray would print the traceback for each other reference that holds this error unread.
            others = [*self.payloads, *filter(None, [self.allowance])]
            for other in ray.wait(others, num_returns=len(others), timeout=0)[0] if others else ():
                with suppress(RayError):
                    ray.get(other)
            raise


class Pool(Generic[ItemT, ResultT]):
    """The workers of one pool: idle, busy with one job, starting, or in doubt. ``target`` is how many there should be.

    A job whose worker was lost goes to any free worker; on GPUs, to another GPU if it can. If the job may be to blame, it
    first waits a minute for a fresh worker. While ``on_demand`` is true, a worker starts only when a job waits for it.
    """

    def __init__(self, spec: PoolSpec[ItemT, ResultT], on_demand: bool = False) -> None:
        self.spec = spec
        self.on_demand = on_demand
        self.target = spec.workers
        self.recycled = 0
        self.queue: deque[Job[ItemT, ResultT]] = deque()
        self.idle: list[Worker[ItemT, ResultT]] = []
        self.busy: dict[ray.ObjectRef, Worker[ItemT, ResultT]] = {}
        self.starting: dict[ray.ObjectRef, Worker[ItemT, ResultT]] = {}
        self.doubted: dict[ray.ObjectRef, Worker[ItemT, ResultT]] = {}
        self.unheard: list[Worker[ItemT, ResultT]] = []
        self.gpus = GpuHealth(spec.name)
        self._benched: list[Worker[ItemT, ResultT]] = []
        """They only occupy bad GPUs, and do not count as workers."""
        self._affinity: SourceAffinity[Job[ItemT, ResultT]] = SourceAffinity(
            find_cached_sources() if spec.source else {}
        )
        self._pause = OutagePause()
        self._seats: Mapping[str, int] = {}
        self._insists = False
        self._failed_starts = 0
        self._lost_starts = 0
        self._failures_in_row = 0
        self._worked_at = -math.inf
        self.resize(spec.workers)

    @property
    def living(self) -> int:
        """Workers that have started and are not known to be lost."""
        return len(self.idle) + len(self.busy)

    @property
    def size(self) -> int:
        """Workers that occupy resources or wait for them."""
        return self.living + len(self.starting) + len(self.doubted) + len(self.unheard)

    @property
    def refs(self) -> list[ray.ObjectRef]:
        """The references that :func:`ray.wait` should wait for."""
        return [*self.busy, *self.starting, *self.doubted]

    @property
    def queued(self) -> int:
        """Jobs that wait for any worker, or for one on a certain node."""
        return len(self.queue) + self._affinity.waiting

    @property
    def wants_jobs(self) -> bool:
        """Whether no job waits that any worker could take, or fewer than there are workers still to come."""
        if self._affinity.waiting >= _AHEAD + _AHEAD_PER_WORKER * self.target:
            return False
        return not self.queue or self.queued < self.target - self.living

    @property
    def has_jobs(self) -> bool:
        """Whether any job is queued, in work, or waiting for a certain worker."""
        promised = any(worker.job is not None for worker in self.starting.values())
        return bool(self.queued or self.busy or self.doubted or self.unheard or promised)

    def dispatch(self) -> None:
        """Give queued jobs to idle workers, and start workers for the other jobs as far as there is room."""
        if self._pause.remaining_s:
            return
        if self._affinity.waiting:
            self.idle = [worker for worker in self.idle if not self._take_waiting(worker)]
        postponed = []
        while self.idle and self.queue:
            if self._binding_source(self.queue[0]) is not None:
                self._dispatch_by_source()
                continue
            job = self.queue.popleft()
            if job.stale:
                continue
            if worker := self._take_idle(job):
                self._submit(worker, job)
            else:
                postponed.append(job)
        self.queue.extendleft(reversed(postponed))
        self._grow()

    def share_out(self) -> None:
        """Let workers for whom no other work was found take jobs that have waited long for another node."""
        if self._affinity.waiting and self.idle:
            for node in {worker.node for worker in self.idle}:
                self._affinity.hand_over(node, time.monotonic())
            self.dispatch()

    def release_stranded(self, now: float) -> None:
        """Queue the jobs again that wait for a worker that does not start, or for a node without workers."""
        for worker in self.starting.values():
            if worker.job is not None and now - worker.since >= _PROMISED_S:
                self.queue.appendleft(worker.job)
                worker.job = None
        if self.spec.source is not None:
            staffed = {worker.node for worker in (*self.idle, *self.busy.values())}
            self.queue.extendleft(reversed(self._affinity.release(staffed, now)))

    def dismiss_idle(self) -> None:
        """Stop the idle workers. Others start if jobs come after all."""
        self.on_demand = True
        self._close(self.idle)
        while self.idle:
            ray.kill(self.idle.pop().actor)

    def started(self, ref: ray.ObjectRef) -> None:
        """Handle a worker that has loaded its models, or died while loading them.

        After repeated deaths, the pool shrinks by one worker. Raises :class:`UserError` if it has no other.
        """
        worker = self.starting.pop(ref)
        try:
            worker.node, worker.gpu, fault = ray.get(ref)
        except RayError as error:
            if was_misplaced(error, worker.since):
                self.replace(worker, worker.job)
                return
            # A worker may also be lost before it has begun, with its node or because the machine is full.
            if isinstance(error, RayActorError) and error.actor_init_failed:
                self._failed_starts += 1
            self._lost_starts += 1
            name = self.spec.name
            logger.warning(
                "a %s worker did not start: %s", name, reason(error), extra={"stage": name, "cause": "start"}
            )
            if self._failed_starts >= _FAILED_STARTS or self._lost_starts >= _LOST_STARTS:
                if not self.living and not self.starting:
                    refusal = _CannotStaff(f"{name} workers cannot start: {reason(error)}")
                    refusal.seat = worker.seat
                    raise refusal from None
                self.target -= 1  # perhaps workers cannot start on just one node of many
            self.replace(worker, worker.job)
            return
        if not has_passed_check(worker.node):
            self.replace(worker, worker.job)
            return
        if worker.gpu and fault:
            self.gpus.record_failure(worker.gpu, fault)
        if self.gpus.is_bad(worker.gpu):
            self._bench(worker)
            return
        if fault:
            self.replace(worker, None)
            return
        self._failed_starts = self._lost_starts = 0
        job = worker.job
        worker.job = None
        if job is None or job.stale:
            self.idle.append(worker)
        else:
            self._submit(worker, job)

    def release(self, worker: Worker[ItemT, ResultT], verdict: Verdict) -> None:
        """Take a worker back after its item, or replace it."""
        self._pause.end(worker.since)
        if verdict.suspicion is not None:
            self._close([worker])
            self.count_failure(verdict.suspicion)
            self.replace(worker, None)
            return
        self._failures_in_row = 0
        self._worked_at = time.monotonic()
        self.gpus.record_success(worker.gpu)
        if verdict.worn or worker.served >= (self.spec.recycle_after or math.inf):
            self._close([worker])
            self.recycled += 1
            cause = "it uses too much memory" if verdict.worn else f"it has processed {worker.served} clips"
            name = self.spec.name
            logger.info("replacing a %s worker: %s", name, cause, extra={"stage": name, "cause": cause})
            self.replace(worker, None)
        else:
            self.keep(worker)

    def keep(self, worker: Worker[ItemT, ResultT]) -> None:
        """Let a worker wait for its next job, or stop it if the pool has enough workers."""
        worker.job = None
        worker.payloads = []
        if self.size < self.target and not self._must_leave(worker):
            self.idle.append(worker)
        else:
            self._close([worker])
            ray.kill(worker.actor)

    def count_failure(self, suspicion: str) -> None:
        """Count a failure for which the item may not be to blame. Raises :class:`UserError` after too many in a row."""
        self._failures_in_row += 1
        if self._failures_in_row >= _DOOMED:
            raise UserError(
                f"the last {_DOOMED} items all failed in {suspicion}; they are probably not the problem: fix the cause, "
                "which `faceloom doctor` may name, and run the same command again; give `build` or `curate` --retry-failed"
            )

    def suspect_gpu(self, worker: Worker[ItemT, ResultT], told: str, *, certain: bool) -> None:
        """Count the loss of a worker against its GPU. Unless that is ``certain`` to have failed, the last GPU is spared."""
        others = any(other.gpu != worker.gpu for other in (*self.idle, *self.busy.values()))
        # One hiccup ends all workers that share a GPU. Only their successors show whether it lasts.
        if worker.gpu and worker.served == 1 and (certain or others):
            self.gpus.record_failure(worker.gpu, told)

    def replace(self, worker: Worker[ItemT, ResultT], job: Job[ItemT, ResultT] | None) -> None:
        """Start another worker in place of this one. It gets a suspected ``job`` first, unless it may get the same GPU."""
        # It may be unreachable rather than dead, and would then keep its CPU.
        ray.kill(worker.actor)
        if job is None:
            self._grow()
        elif job.losses and self.size < self.target and worker.gpu is None:
            self._start(job)
        else:
            self.queue.appendleft(job)

    def doubt(self, worker: Worker[ItemT, ResultT], until: float) -> None:
        """Set aside a worker whose connection broke. Nobody is blamed until Ray knows whether it or its node is gone."""
        worker.until = until
        self.unheard.append(worker)

    def ask_again(self) -> None:
        """Ask Ray about the workers in doubt. It answers when it knows, or says soon that it does not."""
        for worker in self.unheard:
            self.doubted[worker.actor.__ray_ready__.remote()] = worker
        self.unheard.clear()

    def overdue(self, now: float) -> list[Worker[ItemT, ResultT]]:
        """Take the workers that are past their deadline out of the pool, and return them."""
        late = [ref for ref, worker in self.busy.items() if worker.until < now and not _extended(worker, now)]
        return [self.busy.pop(ref) for ref in late]

    def resize(self, target: int) -> None:
        """Change the number of workers to ``target``.

        If there are too many, those that are still starting stop first, then idle ones. Busy ones stop after their job.
        """
        self.target = target
        self._grow()
        while self.size > self.target and self.starting:
            _, worker = self.starting.popitem()
            ray.kill(worker.actor)
            if worker.job is not None:
                self.queue.appendleft(worker.job)
        while self.size > self.target and self.idle:
            self._close(self.idle[-1:])
            ray.kill(self.idle.pop().actor)

    def stop(self) -> None:
        """Kill all workers."""
        self._pause.end()
        self._close(self.idle)
        for worker in (*self._list_workers(), *self._benched):
            ray.kill(worker.actor)

    def _list_workers(self) -> list[Worker[ItemT, ResultT]]:
        return [*self.idle, *self.busy.values(), *self.starting.values(), *self.doubted.values(), *self.unheard]

    def _set_node_quotas(self, seats: Mapping[str, int], *, insist: bool) -> None:
        """Have up to so many workers for each node, and always one. With ``insist``, there are none elsewhere.

        Otherwise a successor may drift to any node with room, because its place is not yet free when it is created.
        """
        self._seats = seats
        self._insists = insist
        self._close(leaving := list(filter(self._must_leave, self.idle)))
        self._kill_idle(leaving)
        self.resize(sum(seats.values()))

    def _must_leave(self, worker: Worker[ItemT, ResultT]) -> bool:
        return self._insists and worker.seat not in self._seats

    def _kill_idle(self, workers: Collection[Worker[ItemT, ResultT]]) -> None:
        for worker in workers:
            self.idle.remove(worker)
            ray.kill(worker.actor)

    def _free_scratch(self, node: str) -> None:
        """Replace the idle workers of ``node``, because each holds the copy of its last source."""
        self._close(holding := [worker for worker in self.idle if worker.node == node and worker.served])
        self._kill_idle(holding)

    def _restart_pending_workers(self) -> None:
        """A worker that waits for a node would go on avoiding the nodes that were barred when it was created."""
        for worker in [self.starting.pop(ref) for ref in list(self.starting)]:
            self.replace(worker, worker.job)

    def _source_of(self, job: Job[ItemT, ResultT]) -> str | None:
        return self.spec.source(job.case.item) if self.spec.source else None

    def _take_waiting(self, worker: Worker[ItemT, ResultT]) -> bool:
        """Give ``worker`` a job that waits for its node. Returns whether there was one."""
        while (job := self._affinity.pop_job(worker.node)) is not None:
            if not job.stale:
                self._submit(worker, job)
                return True
        return False

    def _dispatch_by_source(self) -> None:
        """Serve the queue up to the first job that any node may take."""
        nodes: dict[str | None, list[Worker[ItemT, ResultT]]] = {}
        for worker in self.idle:
            nodes.setdefault(worker.node, []).append(worker)
        while nodes and self.queue and (source := self._binding_source(self.queue[0])) is not None:
            job = self.queue.popleft()
            node = self._affinity.find_node(source)
            if node is not None and node not in nodes:
                self._affinity.hold(job, node, time.monotonic())
                continue
            node = node or max(nodes, key=lambda each: len(nodes[each]))
            self._submit(nodes[node].pop(), job)
            if not nodes[node]:
                del nodes[node]
        self.idle = [worker for worker in self.idle if worker.job is None]

    def _binding_source(self, job: Job[ItemT, ResultT]) -> str | None:
        """A job that has lost a worker is bound to no node, so that it can avoid a bad GPU."""
        return None if job.stale or job.failed_on else self._source_of(job)

    def _take_idle(self, job: Job[ItemT, ResultT]) -> Worker[ItemT, ResultT] | None:
        """An idle worker for ``job``; None if it should wait for a busy one, on whose GPU it has not failed yet."""
        for worker in reversed(self.idle):
            if worker.gpu not in job.failed_on:
                self.idle.remove(worker)
                return worker
        return None if any(worker.gpu not in job.failed_on for worker in self.busy.values()) else self.idle.pop()

    def _bench(self, worker: Worker[ItemT, ResultT]) -> None:
        """Let ``worker`` occupy its bad GPU. Raises :class:`UserError` if no GPU is left."""
        self._benched.append(worker)
        barred = list_barred_nodes()
        gpus = {node: has.get("GPU", 0.0) for node, has in list_nodes().items() if node not in barred}
        bad = {each.gpu for each in self._benched if each.node in gpus and self.gpus.is_bad(each.gpu)}
        if not self.living and sum(len(gpu.ids) for gpu in bad if gpu) >= sum(gpus.values()):
            raise _CannotStaff(
                f"the {self.spec.name} pool has no GPU left: {self.gpus.fault}; fix it, or if it is full, end other "
                "programs or use fewer workers; then run the same command again"
            )

    def _close(self, workers: list[Worker[ItemT, ResultT]]) -> None:
        if self.spec.close is not None and workers:
            closing = [self.spec.close(worker.actor) for worker in workers]
            ray.wait(closing, num_returns=len(closing), timeout=_CLOSING_S)

    def _grow(self) -> None:
        while self.size < self.target and (not self.on_demand or self._is_behind()):
            self._start(None)

    def _is_behind(self) -> bool:
        if self._seats and not self.size:
            return True
        return self.queued > len(self.idle) + len(self.starting) + self.size * self.spec.backlog

    def _start(self, job: Job[ItemT, ResultT] | None) -> None:
        with prefer_node(seat := self._choose_seat(), insist=self._insists):
            actor = self.spec.create()
        worker = Worker(actor, job=job, since=time.monotonic(), seat=seat)
        self.starting[actor.__ray_call__.remote(locate_worker)] = worker

    def _choose_seat(self) -> str | None:
        if len(self._seats) < 2:
            return next(iter(self._seats), None)
        taken = Counter(worker.seat for worker in self._list_workers())
        return min(self._seats, key=lambda node: taken[node] / self._seats[node])

    def _submit(self, worker: Worker[ItemT, ResultT], job: Job[ItemT, ResultT]) -> None:
        spec = self.spec
        worker.job, worker.since = job, time.monotonic()
        worker.until = worker.since + spec.deadline_s
        worker.served += 1
        if (source := self._source_of(job)) is not None:
            self._affinity.record_node(source, worker.node)
        worker.allowance = spec.allow(worker.actor, job.case.item) if spec.allow is not None else None
        called = spec.submit(worker.actor, job.case.item, job.result, job.payload)
        if isinstance(called, ray.ObjectRefGenerator):
            result = called.completed()
            worker.stream = called
        else:
            result, *worker.payloads = called
        self.busy[result] = worker


def _extended(worker: Worker[ItemT, ResultT], now: float) -> bool:
    """Whether a worker past its deadline gets more time because its item is large. The extra time is looked up only now."""
    if worker.allowance is None or not ray.wait([worker.allowance], timeout=0)[0]:
        return False
    allowance = worker.allowance
    worker.allowance = None
    try:
        worker.until += ray.get(allowance)
    except RayError:
        return True  # the call itself will fail, too, which is handled before the next look
    return worker.until >= now
