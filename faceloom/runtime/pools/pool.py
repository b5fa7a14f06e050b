"""Manage a pool of workers: processes that are started, given one job at a time, and replaced.

A worker is replaced when it is lost, misses its deadline, has processed a set number of items or uses too much memory
(decoders and models leak). It is also replaced when an item has failed and the worker may be to blame.

- A worker is *in doubt* if its connection broke and Ray does not know yet whether it is dead.
- A worker is *benched* if it is only kept to occupy a bad GPU.
- A *seat* is room for one worker on a particular node.

A job's ``case.item`` is its item, ``losses`` counts the lost workers that are blamed on it, and ``failed_on`` lists the GPU
(or None) of every worker that was lost on it. A job is ``stale`` if its item was restarted meanwhile, and is then dropped.
Jobs with the same source wait a limited time for the same node, so that the file is usually downloaded only once.

The engine owns the pools, waits for their calls and reports back to them. Points in time are seconds on the monotonic
clock.
"""

import math
import time
from collections import Counter, deque
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from logging import getLogger
from typing import Any

from faceloom.errors import UserError
from faceloom.runtime import executor
from faceloom.runtime.blocks import Job
from faceloom.runtime.call_errors import find_cause, list_call_errors, reason
from faceloom.runtime.executor import Ref
from faceloom.runtime.nodes.placement import prefer_node
from faceloom.runtime.nodes.roster import has_passed_check, list_barred_nodes, was_misplaced
from faceloom.runtime.pause import OutagePause
from faceloom.runtime.pools.affinity import SourceAffinity
from faceloom.runtime.pools.gpus import GpuHealth, GpuLocation, locate_worker
from faceloom.runtime.pools.keepers import find_cached_sources
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.suspension import PauseTracker

logger = getLogger(__name__)

_MAX_CONSECUTIVE_FAILURES = 20
"""The run ends after this many failures in a row for which the items may not be to blame."""
_MAX_FAILED_STARTS = 3
"""The pool shrinks or gives up after this many workers in a row have failed in their constructor."""
_MAX_LOST_STARTS = 12
"""The pool shrinks or gives up after this many workers in a row were lost while starting, in their constructor or not."""
_CLOSE_TIMEOUT_S = 5.0
_PROMISED_S = 60.0
"""How long a job waits for the fresh worker that was started for it. Ray may have no room for that one, or give the
room to another.
"""
_MAX_NODE_BOUND_JOBS = 4096
"""How many jobs may wait for a particular node while more jobs are read to find work for the other nodes."""
_MAX_NODE_BOUND_JOBS_PER_WORKER = 16
"""How much each worker of the pool raises the limit on jobs that wait for a particular node."""


class CannotStaff(UserError):
    """The error that a pool cannot get any worker. Other nodes may not have the same fault."""

    preferred_node: str | None = None
    """The node that was preferred for the last worker that failed to start."""


@dataclass(eq=False)
class Worker[ItemT, ResultT]:
    """One actor of a pool, and the state of its current job.

    Attributes:
        node: Ray's id of its node, or None until it has started.
        job: Its current job. While the actor is starting, this is the job that it will get first.
        payloads: References to the payloads of its current call.
        served: The number of jobs that it has been given.
        since: When its current call began or, before the first call, when it was created.
        until: The deadline of its call or, while it is in doubt, of Ray's answer.
        allowance: A reference to the extra seconds that its call may take, until they are added to the deadline.
        stream: The generator of its current call, if the call streams its payloads.
    """

    actor: Any
    node: str | None = None
    job: Job[ItemT, ResultT] | None = None
    payloads: list[Ref] = field(default_factory=list)
    served: int = 0
    since: float = 0.0
    until: float = math.inf
    allowance: Ref | None = None
    stream: Any = None
    gpu: GpuLocation | None = None
    preferred_node: str | None = None
    """The node that was preferred when the worker was created."""
    download_report: object = None
    """The last report of a download for which it was given more time."""

    def returned(self, ref: Ref) -> Any:
        """Return the result of the finished call ``ref``, and collect its payloads if they were streamed.

        This raises the same errors as :func:`executor.get`.
        """
        stream = self.stream
        self.stream = None
        try:
            result = executor.get(ref)
            if stream is None:
                return result
            *self.payloads, results_ref = stream  # If the worker raised, its error takes the place of the results.
            return executor.get(results_ref)
        except list_call_errors() as error:
            if find_cause(error) is None:
                raise
            # Ray would print the traceback for each other reference that holds this error unread.
            unread_refs = [*self.payloads, *filter(None, [self.allowance])]
            for unread_ref in (
                executor.wait(unread_refs, num_returns=len(unread_refs), timeout=0)[0] if unread_refs else ()
            ):
                with suppress(*list_call_errors()):
                    executor.get(unread_ref)
            raise


class Pool[ItemT, ResultT]:
    """The workers of one pool, and the queue of jobs that are waiting for them.

    A job whose worker was lost goes to any free worker, on another GPU if possible. If the job may be to blame and the
    worker had no GPU, it first waits up to a minute for a fresh worker.

    Attributes:
        on_demand: Whether a worker starts only when a job is waiting for it.
        target: The number of workers that the pool should have.
        recycled: The number of workers that were replaced after many items or for using too much memory.
        busy: The workers that have a job, by the reference of their call.
        starting: The workers that are starting, by a reference that becomes ready when they are.
        doubted: Workers whose connection broke and about which Ray has been asked, by the reference of that query.
        unheard: Workers whose connection broke and about which Ray is still to be asked.
    """

    def __init__(self, spec: PoolSpec[ItemT, ResultT], on_demand: bool = False) -> None:
        self.spec = spec
        self.on_demand = on_demand
        self.target = spec.workers
        self.recycled = 0
        self.queue: deque[Job[ItemT, ResultT]] = deque()
        self.idle: list[Worker[ItemT, ResultT]] = []
        self.busy: dict[Ref, Worker[ItemT, ResultT]] = {}
        self.starting: dict[Ref, Worker[ItemT, ResultT]] = {}
        self.doubted: dict[Ref, Worker[ItemT, ResultT]] = {}
        self.unheard: list[Worker[ItemT, ResultT]] = []
        self.gpus = GpuHealth(spec.name)
        self._benched: list[Worker[ItemT, ResultT]] = []
        """Workers that only occupy a bad GPU. They get no jobs, and do not count towards the pool's size."""
        self._affinity: SourceAffinity[Job[ItemT, ResultT]] = SourceAffinity(
            find_cached_sources() if spec.source else {}
        )
        """The node of each source, and the jobs that have left ``queue`` to wait for such a node."""
        self.pause = OutagePause()
        """Holds back all jobs for a while after one has met an outage. The engine starts the pause."""
        self.node_quotas: Mapping[str, int] = {}
        """The number of workers to place on each node. It is empty if Ray may place them freely."""
        self._is_placement_strict = False
        self._num_failed_starts = 0
        self._num_lost_starts = 0
        self._num_consecutive_failures = 0
        self.resize(spec.workers)

    @property
    def living(self) -> int:
        """The number of workers that are idle or busy."""
        return len(self.idle) + len(self.busy)

    @property
    def size(self) -> int:
        """The number of workers that occupy resources or are waiting for them, not counting benched ones."""
        return self.living + len(self.starting) + len(self.doubted) + len(self.unheard)

    @property
    def refs(self) -> list[Ref]:
        """The references that the engine should wait for."""
        return [*self.busy, *self.starting, *self.doubted]

    @property
    def queued(self) -> int:
        """The number of jobs that are waiting, either for any worker or for one on a particular node."""
        return len(self.queue) + self._affinity.waiting

    @property
    def wants_jobs(self) -> bool:
        """Whether the pool can use more jobs.

        It can if its general queue is empty, or if fewer jobs are waiting than workers are still to come, unless too
        many jobs are already waiting for particular nodes.
        """
        if self._affinity.waiting >= _MAX_NODE_BOUND_JOBS + _MAX_NODE_BOUND_JOBS_PER_WORKER * self.target:
            return False
        return not self.queue or self.queued < self.target - self.living

    @property
    def has_jobs(self) -> bool:
        """Whether any job is queued, is running, or is assigned to a worker that is starting or in doubt."""
        has_reserved_job = any(worker.job is not None for worker in self.starting.values())
        return bool(self.queued or self.busy or self.doubted or self.unheard or has_reserved_job)

    def dispatch(self) -> None:
        """Give queued jobs to idle workers, and start more workers up to the target. Do nothing during a pause for an
        outage.
        """
        if self.pause.remaining_s:
            return
        if self._affinity.waiting:
            self.idle = [worker for worker in self.idle if not self._assign_node_bound_job(worker)]
        postponed_jobs = []
        while self.idle and self.queue:
            if self._get_binding_source(self.queue[0]) is not None:
                self._dispatch_by_source()
                continue
            job = self.queue.popleft()
            if job.stale:
                continue
            if worker := self._pop_idle_worker(job):
                self._submit(worker, job)
            else:
                postponed_jobs.append(job)
        self.queue.extendleft(reversed(postponed_jobs))
        self._grow()

    def share_out(self) -> None:
        """Let idle workers, for which no other work was found, take jobs that have waited too long for another node."""
        if self._affinity.waiting and self.idle:
            for node in {worker.node for worker in self.idle}:
                self._affinity.hand_over(node, time.monotonic())
            self.dispatch()

    def release_stranded(self, now: float) -> None:
        """Requeue the jobs that have waited too long for a worker that does not start, or for a node that has no workers."""
        for worker in self.starting.values():
            if worker.job is not None and now - worker.since >= _PROMISED_S:
                self.queue.appendleft(worker.job)
                worker.job = None
        if self.spec.source is not None:
            nodes_with_workers = {worker.node for worker in (*self.idle, *self.busy.values())}
            self.queue.extendleft(reversed(self._affinity.release(nodes_with_workers, now)))

    def dismiss_idle(self) -> None:
        """Stop the idle workers. New ones start on demand if more jobs arrive after all."""
        self.on_demand = True
        self._close(self.idle)
        while self.idle:
            executor.kill(self.idle.pop().actor)

    def started(self, ref: Ref) -> None:
        """Handle a worker that has loaded its models, or has died while loading them.

        After repeated deaths, the pool shrinks by one worker. A worker on a bad GPU is benched. One is replaced if its
        node has not passed its check, or if its constructor met a GPU error.

        Raises:
            UserError: If workers keep dying and the pool has no other, or if it has no working GPU left.
        """
        worker = self.starting.pop(ref)
        try:
            worker.node, worker.gpu, gpu_fault = executor.get(ref)
        except list_call_errors() as error:
            # A failure on a node that may not have passed its check does not count against the pool.
            if was_misplaced(error, worker.since):
                self.replace(worker, worker.job)
                return
            # A worker may also be lost before it has begun, with its node or because the machine is full.
            if getattr(error, "actor_init_failed", False):
                self._num_failed_starts += 1
            self._num_lost_starts += 1
            name = self.spec.name
            logger.warning(
                "a %s worker did not start: %s", name, reason(error), extra={"stage": name, "cause": "start"}
            )
            if self._num_failed_starts >= _MAX_FAILED_STARTS or self._num_lost_starts >= _MAX_LOST_STARTS:
                if not self.living and not self.starting:
                    staffing_error = CannotStaff(f"{name} workers cannot start: {reason(error)}")
                    staffing_error.preferred_node = worker.preferred_node
                    raise staffing_error from None
                self.target -= 1  # perhaps workers cannot start on just one node of many
            self.replace(worker, worker.job)
            return

        # The worker has started, but its node or its GPU may be unusable.
        if not has_passed_check(worker.node):
            self.replace(worker, worker.job)
            return

        # `gpu_fault` is the GPU error that the worker's constructor met, if any. A GPU becomes bad after several
        # failures in a row.
        if worker.gpu and gpu_fault:
            self.gpus.record_failure(worker.gpu, gpu_fault)
        if self.gpus.is_bad(worker.gpu):
            self._bench(worker)
            return
        if gpu_fault:
            self.replace(worker, None)
            return

        self._num_failed_starts = self._num_lost_starts = 0
        job = worker.job
        worker.job = None
        if job is None or job.stale:
            self.idle.append(worker)
        else:
            self._submit(worker, job)

    def release(self, worker: Worker[ItemT, ResultT], verdict: Verdict) -> None:
        """Take a worker back after its job. It is replaced if it may have caused a failure, or is due to be recycled."""
        # A result shows that an outage is over, provided that the job started after the outage had begun.
        self.pause.end(worker.since)
        if verdict.suspicion is not None:
            self._close([worker])
            self.count_failure(verdict.suspicion)
            self.replace(worker, None)
            return
        self._num_consecutive_failures = 0
        self.gpus.record_success(worker.gpu)
        if verdict.needs_recycling or worker.served >= (self.spec.recycle_after or math.inf):
            self._close([worker])
            self.recycled += 1
            cause = "it uses too much memory" if verdict.needs_recycling else f"it has processed {worker.served} items"
            name = self.spec.name
            logger.info("replacing a %s worker: %s", name, cause, extra={"stage": name, "cause": cause})
            self.replace(worker, None)
        else:
            self.keep(worker)

    def keep(self, worker: Worker[ItemT, ResultT]) -> None:
        """Make a worker idle, or stop it if the pool has enough workers or must vacate its node."""
        worker.job = None
        worker.payloads = []

        # The caller has taken the worker out of `busy`, so `size` does not include it.
        if self.size < self.target and not self._must_leave(worker):
            self.idle.append(worker)
        else:
            self._close([worker])
            executor.kill(worker.actor)

    def count_failure(self, suspicion: str) -> None:
        """Count a failure for which the item may not be to blame, and raise :class:`UserError` after too many in a row.

        Args:
            suspicion: Where and why the item failed, for the error message.
        """
        self._num_consecutive_failures += 1
        if self._num_consecutive_failures >= _MAX_CONSECUTIVE_FAILURES:
            raise UserError(
                f"the last {_MAX_CONSECUTIVE_FAILURES} items all failed in {suspicion}; the inputs are probably not "
                "the cause: run `faceloom doctor`, fix the problem, and run the same command again; with `build` or "
                "`curate`, add --retry-failed"
            )

    def suspect_gpu(self, worker: Worker[ItemT, ResultT], message: str, *, certain: bool) -> None:
        """Count the loss of a worker against its GPU, if it was lost on its first job.

        Args:
            message: The error message.
            certain: Whether the GPU is known to have failed. If not, the loss counts only while the pool also uses
                another GPU.
        """
        has_other_gpu = any(other_worker.gpu != worker.gpu for other_worker in (*self.idle, *self.busy.values()))
        # A single glitch ends all workers that share a GPU. Only their successors show whether the fault lasts.
        if worker.gpu and worker.served == 1 and (certain or has_other_gpu):
            self.gpus.record_failure(worker.gpu, message)

    def replace(self, worker: Worker[ItemT, ResultT], job: Job[ItemT, ResultT] | None) -> None:
        """Kill a worker so that another can take its place, and reschedule ``job`` if there is one.

        A job that is blamed for a lost worker is reserved for the replacement, unless the pool is full or the
        replacement might get the same GPU. Other jobs go to the front of the queue.
        """
        # It may be unreachable rather than dead, and would then keep its CPU.
        executor.kill(worker.actor)
        if job is None:
            self._grow()
        elif job.losses and self.size < self.target and worker.gpu is None:
            self._start_worker(job)
        else:
            self.queue.appendleft(job)

    def doubt(self, worker: Worker[ItemT, ResultT], until: float) -> None:
        """Set aside a worker whose connection broke, until Ray knows whether the worker or its node is gone.

        Args:
            until: The time after which the engine stops waiting for that answer.
        """
        worker.until = until
        self.unheard.append(worker)

    def ask_again(self) -> None:
        """Ask Ray whether the workers in doubt are alive. Ray either answers, or soon reports that it does not know yet."""
        for worker in self.unheard:
            self.doubted[worker.actor.__ray_ready__.remote()] = worker
        self.unheard.clear()

    def overdue(self, now: float, suspensions: PauseTracker) -> list[Worker[ItemT, ResultT]]:
        """Take the workers that are past their deadline out of the pool, and return them. Suspensions do not count."""
        overdue_refs = []
        for ref, worker in self.busy.items():
            if worker.until >= now:
                continue

            # The worker's own clock stands still during a suspension.
            worker_now = worker.since + suspensions.count_running_s(worker.since, now)
            if not (
                worker.until >= worker_now
                or _try_extend_deadline(worker, worker_now)
                or self._try_restart_deadline(worker, worker_now)
            ):
                overdue_refs.append(ref)
        return [self.busy.pop(ref) for ref in overdue_refs]

    def _try_restart_deadline(self, worker: Worker[ItemT, ResultT], now: float) -> bool:
        """Start an overdue worker's time again if it has made a new report of a download, and return whether it has."""
        if (report := executor.read_download_report(worker.actor)) == worker.download_report:
            return False
        worker.download_report = report
        worker.until = now + self.spec.deadline_s
        return True

    def resize(self, target: int) -> None:
        """Change the number of workers to ``target``.

        If there are too many, those that are still starting stop first, then idle ones. Busy ones stop after their job.
        """
        self.target = target
        self._grow()
        while self.size > self.target and self.starting:
            _, worker = self.starting.popitem()
            executor.kill(worker.actor)
            if worker.job is not None:
                self.queue.appendleft(worker.job)
        while self.size > self.target and self.idle:
            self._close(self.idle[-1:])
            executor.kill(self.idle.pop().actor)

    def stop(self) -> None:
        """Kill all workers."""
        self.pause.end()
        self._close(self.idle)
        for worker in (*self._list_workers(), *self._benched):
            executor.kill(worker.actor)

    def _list_workers(self) -> list[Worker[ItemT, ResultT]]:
        """Return all workers except the benched ones."""
        return [*self.idle, *self.busy.values(), *self.starting.values(), *self.doubted.values(), *self.unheard]

    def set_node_quotas(self, quotas: Mapping[str, int], *, strict: bool) -> None:
        """Set the pool's seats on each node, and resize it to their total.

        A pool that has seats starts one worker even if it has no jobs, because a node engine asks for a block only once
        each of its pools has a worker.

        Args:
            quotas: The maximum number of workers for each node.
            strict: Keep workers off all other nodes. Without this, a replacement may drift to any node with room,
                because its predecessor's place is not yet free when it is created.
        """
        self.node_quotas = quotas
        self._is_placement_strict = strict
        self._close(misplaced_workers := list(filter(self._must_leave, self.idle)))
        self.kill_idle(misplaced_workers)
        self.resize(sum(quotas.values()))

    def _must_leave(self, worker: Worker[ItemT, ResultT]) -> bool:
        """Return whether placement is strict and the worker was created for a node on which the pool no longer has seats."""
        return self._is_placement_strict and worker.preferred_node not in self.node_quotas

    def kill_idle(self, workers: Collection[Worker[ItemT, ResultT]]) -> None:
        """Remove these idle workers from the pool and kill them, without letting them clean up."""
        for worker in workers:
            self.idle.remove(worker)
            executor.kill(worker.actor)

    def free_scratch(self, node: str) -> None:
        """Free disk space on ``node`` by stopping its idle workers that have had a job, as each keeps a copy of its
        last source.
        """
        self._close(workers_with_copies := [worker for worker in self.idle if worker.node == node and worker.served])
        self.kill_idle(workers_with_copies)

    def restart_pending_workers(self) -> None:
        """Replace the workers that are still starting, because they would keep avoiding nodes that were barred at their
        creation.
        """
        for worker in [self.starting.pop(ref) for ref in list(self.starting)]:
            self.replace(worker, worker.job)

    def _get_source(self, job: Job[ItemT, ResultT]) -> str | None:
        """Return the URL that must be downloaded for the job's item, or None if there is none."""
        return self.spec.source(job.case.item) if self.spec.source else None

    def _assign_node_bound_job(self, worker: Worker[ItemT, ResultT]) -> bool:
        """Give ``worker`` a job that is waiting for its node, and return whether there was one."""
        while (job := self._affinity.pop_job(worker.node)) is not None:
            if not job.stale:
                self._submit(worker, job)
                return True
        return False

    def _dispatch_by_source(self) -> None:
        """Send queued jobs to the nodes that have their sources, until no worker is idle or the next job may run
        anywhere.

        A job whose node has no idle worker is set aside to wait for it. A new source goes to the node with the most
        idle workers.
        """
        idle_by_node: dict[str | None, list[Worker[ItemT, ResultT]]] = {}
        for worker in self.idle:
            idle_by_node.setdefault(worker.node, []).append(worker)
        while idle_by_node and self.queue and (source := self._get_binding_source(self.queue[0])) is not None:
            job = self.queue.popleft()
            node = self._affinity.find_node(source)
            if node is not None and node not in idle_by_node:
                self._affinity.hold(job, node, time.monotonic())
                continue
            node = node or max(idle_by_node, key=lambda candidate: len(idle_by_node[candidate]))
            self._submit(idle_by_node[node].pop(), job)
            if not idle_by_node[node]:
                del idle_by_node[node]
        self.idle = [worker for worker in self.idle if worker.job is None]

    def _get_binding_source(self, job: Job[ItemT, ResultT]) -> str | None:
        """Return the source that ties ``job`` to a node, or None if any node may take it.

        A stale job is not tied. Neither is one that has lost a worker, so that it can avoid a bad GPU.
        """
        return None if job.stale or job.failed_on else self._get_source(job)

    def _pop_idle_worker(self, job: Job[ItemT, ResultT]) -> Worker[ItemT, ResultT] | None:
        """Remove and return an idle worker for ``job``, preferably on a GPU on which the job has not failed.

        Return None if only a busy worker has such a GPU, so that the job waits for that one.
        """
        for worker in reversed(self.idle):
            if worker.gpu not in job.failed_on:
                self.idle.remove(worker)
                return worker
        return None if any(worker.gpu not in job.failed_on for worker in self.busy.values()) else self.idle.pop()

    def _bench(self, worker: Worker[ItemT, ResultT]) -> None:
        """Keep ``worker`` alive without jobs so that it occupies its bad GPU. Raise :class:`UserError` if no GPU is left."""
        # Ray cannot be told to avoid a GPU, and would give this one to the next worker if it were free.
        self._benched.append(worker)
        barred_nodes = list_barred_nodes()
        num_gpus_by_node = {
            node: resources.get("GPU", 0.0)
            for node, resources in executor.list_nodes().items()
            if node not in barred_nodes
        }
        bad_gpus = {
            benched_worker.gpu
            for benched_worker in self._benched
            if benched_worker.node in num_gpus_by_node and self.gpus.is_bad(benched_worker.gpu)
        }
        if not self.living and sum(len(gpu.ids) for gpu in bad_gpus if gpu) >= sum(num_gpus_by_node.values()):
            raise CannotStaff(
                f"the {self.spec.name} pool has no GPU left: {self.gpus.fault}; fix the GPU or, if it is out of "
                "memory, stop other programs or use fewer workers; then run the same command again"
            )

    def _close(self, workers: list[Worker[ItemT, ResultT]]) -> None:
        """Let the workers remove their files before they are stopped, and wait a few seconds at most for that."""
        if self.spec.close is not None and workers:
            close_refs = [self.spec.close(worker.actor) for worker in workers]
            executor.wait(close_refs, num_returns=len(close_refs), timeout=_CLOSE_TIMEOUT_S)

    def _grow(self) -> None:
        """Start workers up to the target or, in on-demand mode, only as many as the queue calls for."""
        while self.size < self.target and (not self.on_demand or self._needs_another_worker()):
            self._start_worker(None)

    def _needs_another_worker(self) -> bool:
        """Return whether more jobs are queued than workers are idle or starting, or the pool has seats but no worker."""
        if self.node_quotas and not self.size:
            return True
        return self.queued > len(self.idle) + len(self.starting)

    def _start_worker(self, job: Job[ItemT, ResultT] | None) -> None:
        """Create a worker, and reserve ``job`` for it if one is passed."""
        with prefer_node(seat := self._choose_seat(), strict=self._is_placement_strict):
            actor = self.spec.create()
        worker = Worker(actor, job=job, since=time.monotonic(), preferred_node=seat)

        # Ray runs this call in the actor once its constructor has finished. It returns the actor's node, its GPUs and
        # any GPU error, which `started` reads.
        self.starting[actor.__ray_call__.remote(locate_worker)] = worker

    def _choose_seat(self) -> str | None:
        """Return the node that has the smallest fraction of its seats taken, or None if the pool has no seats."""
        if len(self.node_quotas) < 2:
            return next(iter(self.node_quotas), None)
        num_workers_by_node = Counter(worker.preferred_node for worker in self._list_workers())
        return min(self.node_quotas, key=lambda node: num_workers_by_node[node] / self.node_quotas[node])

    def _submit(self, worker: Worker[ItemT, ResultT], job: Job[ItemT, ResultT]) -> None:
        """Send ``job`` to ``worker``, set its deadline, and mark the worker as busy."""
        spec = self.spec
        worker.job = job
        worker.since = time.monotonic()
        worker.until = worker.since + spec.deadline_s
        worker.served += 1
        if (source := self._get_source(job)) is not None:
            self._affinity.record_node(source, worker.node)
        worker.allowance = spec.allow(worker.actor, job.case.item) if spec.allow is not None else None
        call_refs = spec.submit(worker.actor, job.case.item, job.result, job.payload)
        if isinstance(call_refs, Sequence):
            result_ref, *worker.payloads = call_refs
        else:
            result_ref = call_refs.completed()
            worker.stream = call_refs
        self.busy[result_ref] = worker


def _try_extend_deadline[ItemT, ResultT](worker: Worker[ItemT, ResultT], now: float) -> bool:
    """Add the extra time for a large item to an overdue worker's deadline, and return whether the worker may continue.

    The extra time is looked up only once the ordinary deadline has passed.
    """
    if worker.allowance is None or not executor.wait([worker.allowance], timeout=0)[0]:
        return False
    allowance = worker.allowance
    worker.allowance = None
    try:
        worker.until += float(executor.get(allowance))
    except list_call_errors():
        return True  # The call itself will fail too, and is handled before the next check.
    return worker.until >= now
