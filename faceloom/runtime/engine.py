"""The engine of a run: a single loop that sends items through a chain of worker pools, on Ray or in child processes.

A :class:`Procedure` defines what items and results are, and what happens to them. For curation, an item is a manifest
entry, its parts are the windows that passed the filters, and a payload is a partly or fully computed training sample.

The engine opens blocks in order, and gives each item to a worker of the first pool. Items that pass go on to the next
pool. When all items of a block are decided, the block is written. A block is *open* from when its items are queued
until it is written. Workers start when there is work for them, except that a later pool starts in advance if it might
otherwise find no room.

If a worker is lost, its item is tried once more, and is given up after a second loss. The first three losses of a whole
node do not count, and neither do GPU errors. During an outage of remote storage, items and blocks wait. Time in which
the engine is suspended counts against no time limit, because its workers are probably suspended too.

A job that meets a full disk is never given up. It is *parked* until it is clear whether to retry it or to end the run
(see :mod:`faceloom.runtime.nodes.full_disk`).

On a cluster, each node can run its own engine (see :mod:`faceloom.runtime.scheduler.scheduler`).

Each :class:`Pool` holds its workers in one of these states: ``starting``, ``idle``, ``busy``, or *in doubt* after a
broken connection (``unheard`` until Ray is asked whether the worker is alive, and ``doubted`` until it answers). Its
``living`` counts the idle and busy workers, ``size`` all of them, and ``target`` the desired number. When a call has
ended, the engine hands the worker back with ``keep`` (it stays, unless the pool has too many or must vacate its node),
``release`` (it is kept, unless its result or the number of its jobs calls for a new one) or ``replace`` (it is killed,
and the job that is passed is retried).
"""

import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger
from typing import Any, NamedTuple

from faceloom.errors import UserError
from faceloom.host.gpu.errors import GpuError, is_gpu_error, summarise_gpu_error
from faceloom.runtime import executor
from faceloom.runtime.blocks import Block, BlockItem, Job
from faceloom.runtime.call_errors import find_cause, has_died, is_unreachable, list_call_errors, lost_object, reason
from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Loss
from faceloom.runtime.nodes.full_disk import FullDiskEvent, FullDiskJudge, FullDiskRuling
from faceloom.runtime.nodes.needs import require_on_nodes
from faceloom.runtime.nodes.roster import (
    NODE_ERRORS,
    Resources,
    blame_node,
    check_nodes,
    is_checking_nodes,
    list_barred_nodes,
    record_work_started,
    was_misplaced,
)
from faceloom.runtime.pause import OutagePause
from faceloom.runtime.pools.pool import Pool, Worker
from faceloom.runtime.pools.spec import PoolSpec
from faceloom.runtime.pools.staffing import PoolStaffing
from faceloom.runtime.procedure import Procedure
from faceloom.runtime.progress import OldestItem, Progress
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage.disk_space import DISK_FULL_ERRNOS, find_disk_fault, make_disk_fault_error

logger = getLogger(__name__)

_MAX_WORKER_LOSSES = 2
"""A job is given up when this many lost workers are blamed on it."""
_MAX_EXCUSED_NODE_LOSSES = 3
"""This many lost nodes are not blamed on a job."""
_GPU_FAULTS = 20
"""GPU errors are not blamed on a job, so they need a limit of their own. The run ends at a GPU error once the job has
lost this many workers in its current pool, for any reason.
"""
_MAX_PARKED_JOBS = 20
"""No further block is opened while this many jobs are parked."""
WRITERS_PER_NODE = 2
WRITER_OPTIONS: dict[str, Any] = {"num_cpus": 0, "scheduling_strategy": "SPREAD"}
"""Ray's options for the task that writes a block. The pools may reserve all CPUs, so a writer that asked for one might
never start.
"""
_MANY_CALLS = 64
"""A pass of the main loop usually handles one ended call. With at least this many pending calls, it handles all that
have ended, because the cost of each wait grows with their number.
"""
TICK_S = 0.5
"""The interval at which deadlines are checked and progress is reported."""
RESIZE_INTERVAL_S = 5.0
"""The interval at which the pools are adapted to the cluster and parked jobs are reconsidered."""
_UNREACHABLE_TIMEOUT_S = 120.0
"""How long a worker may be unreachable before its node counts as lost."""
FINAL_WRITE_TIMEOUT_S = 30.0
"""How long an engine that is stopping waits for the blocks that are being written."""


class _ParkedJob(NamedTuple):
    """A job that met a full disk on ``node`` at the monotonic time ``since``, and is waiting for a
    :class:`FullDiskRuling`.
    """

    job: Job[Any, Any]
    node: str
    since: float
    error: OSError


class Engine[ItemT, ResultT]:
    """A scheduler that carries out a :class:`Procedure` on the connected Ray cluster, or else on the local executor.

    Args:
        procedure: Interprets and writes the results.
        pools: The worker pools, in the order in which an item passes through them.
        blocks: Yields the number and the items of each block. It is read only as far as memory allows.
        item_mib: The memory that each part counts as while it is undecided or its payload waits to be written. Until an
            item's parts are known, the first pool's ``max_parts`` is assumed as their number.
        held_mib: The memory budget. No further block is opened while it is used up, unless none is open.
        where: The destination of the blocks, for error messages.
        progress: Kept up to date by the engine.
        report: Called with the progress up to twice per second, and once at the end.
        sizes: Returns the number of workers for each pool, given the cluster's total resources. It is called when nodes
            have joined or left.
        wait_s: How long a pool may have work but no worker before the run ends. Before that, it takes the place of
            another pool's worker if one can be spared.
    """

    def __init__(
        self,
        procedure: Procedure[ItemT, ResultT],
        pools: Sequence[PoolSpec[ItemT, ResultT]],
        blocks: Iterator[tuple[int, list[ItemT]]],
        *,
        item_mib: int,
        held_mib: float,
        where: str,
        progress: Progress,
        report: Callable[[Progress], None],
        sizes: Callable[[Mapping[str, float]], Sequence[int]] | None = None,
        wait_s: float = math.inf,
    ) -> None:
        self.procedure = procedure
        self.specs = pools
        self.blocks = self._check_first_source(blocks)
        self.item_mib = item_mib
        self.held_mib = held_mib
        self.where = where
        self.progress = progress
        self.report = report
        self.wait_s = wait_s
        self.pools: list[Pool[ItemT, ResultT]] = []
        self.open: dict[int, Block[ItemT, ResultT]] = {}
        """The open blocks by number, except for those that are being written."""
        self._complete: deque[Block[ItemT, ResultT]] = deque()
        """The open blocks whose items are all decided, and which are waiting to be written."""
        self.writing: dict[Ref, Block[ItemT, ResultT]] = {}
        """The blocks that are being written, by the reference of their task."""
        self.nodes = 1
        """The number of nodes."""
        self._barred_nodes: set[str] = set()
        self._parked_jobs: list[_ParkedJob] = []
        self.judge = FullDiskJudge(where)
        self._pause = OutagePause()
        """Delays writes during a storage outage. Each pool has its own pause for its items."""
        self.suspensions = PauseTracker()
        self.staffing = PoolStaffing(pools, sizes, progress, self.suspensions, wait_s)
        self._write_began: dict[int, float] = {}
        self.all_opened = False
        self.ticked = self.resized = 0.0

    def run(self) -> None:
        """Process all blocks.

        After an error, committed blocks are kept, and those that are being written get time to finish.

        Raises:
            UserError: If workers cannot start, if 20 items in a row fail and the workers may be to blame, if a pool has
                had work but no worker for ``wait_s``, if a disk stays full, or if a block cannot be written.
        """
        self.suspensions.start()
        try:
            if not self.pools:
                self._make_pools(on_demand=True)
            self.loop()
        finally:
            self.stop()

    def _check_first_source(self, blocks: Iterator[tuple[int, list[ItemT]]]) -> Iterator[tuple[int, list[ItemT]]]:
        """Yield ``blocks`` unchanged, but first check that the nodes can read the files of the first item."""
        list_files = self.specs[0].files if is_checking_nodes() else None
        for number, items in blocks:
            # `list_files` returns the files that a worker opens for an item. It is cleared after its first use.
            if list_files and items:
                require_on_nodes("source", *list_files(items[0]))
                self._check_nodes()
                list_files = None
            yield number, items

    def _check_nodes(self) -> set[str]:
        """Run the node checks that are due, and return the ids of the nodes that are barred or have not passed yet.

        Idle workers on barred nodes are killed. If a bar was lifted, workers that are still starting are restarted.
        """
        # The check compares a node's code and its view of the files with those of this process. Unfit nodes are those
        # that are barred or have not passed yet.
        unfit_nodes = check_nodes(*(spec.needs for spec in self.specs), wait_s=self.wait_s)
        previously_barred = self._barred_nodes
        self._barred_nodes = set(list_barred_nodes())
        for pool in self.pools:
            pool.kill_idle([worker for worker in pool.idle if worker.node in self._barred_nodes])
            if previously_barred - self._barred_nodes:
                # A worker that is still waiting for a place would keep avoiding the nodes that were barred at its
                # creation.
                pool.restart_pending_workers()
        return unfit_nodes

    def count_resources(self) -> dict[str, float]:
        """Return the cluster's total resources, without those of the nodes that may not work."""
        unfit_nodes = self._check_nodes()
        totals = Counter(executor.count_resources())
        for node, node_resources in executor.list_nodes().items() if unfit_nodes else ():
            totals.subtract(node_resources if node in unfit_nodes else ())
        return dict(totals)

    def stop(self) -> None:
        """Kill all workers, and wait for the blocks that are being written."""
        self.suspensions.stop()
        self._pause.end()
        for pool in self.pools:
            pool.stop()
        executor.kill_strays()
        if self.writing:  # After an error or Ctrl-C, the end of this process would leave half a block.
            executor.wait(list(self.writing), num_returns=len(self.writing), timeout=FINAL_WRITE_TIMEOUT_S)

    def start(self) -> list[Ref]:
        """Start all workers now instead of on demand, and return references that become ready when the workers do."""
        self._make_pools(on_demand=False)
        return [ref for pool in self.pools for ref in pool.starting]

    def _make_pools(self, on_demand: bool) -> None:
        """Check the nodes, and create the pools. With ``on_demand``, workers start only when there is work."""
        self._check_nodes()
        self.nodes = len(executor.list_nodes())
        self.pools = self.staffing.make_pools(on_demand, self.nodes)

    def loop(self) -> None:
        """Open blocks, dispatch jobs, handle results and write blocks until :meth:`is_done` returns True."""
        while True:
            self.admit_blocks()
            # Serve the last stage first: the items that are closest to being written free their memory soonest.
            self._write_complete_blocks()
            for pool in reversed(self.pools):
                pool.dispatch()
            self._find_work_for_idle_workers()
            if self.is_done():
                self._report_progress(time.monotonic())
                return

            ready_refs, pending_refs = wait_for_any(self.list_pending_refs())
            now = time.monotonic()
            is_tick_due = now - self.ticked >= TICK_S
            # This loop may have stood still for hours. Collect all calls that have ended before checking deadlines,
            # because those have not missed theirs.
            if ready_refs and pending_refs and (is_tick_due or len(pending_refs) + 1 >= _MANY_CALLS):
                ready_refs += executor.wait(pending_refs, num_returns=len(pending_refs), timeout=0)[0]
            for ref in ready_refs:
                self.handle_ready_ref(ref)
            self._write_complete_blocks()  # If an interruption follows, these writes are still finished.

            if is_tick_due:
                self.ticked = now
                self._run_periodic_tasks(now)

    def is_done(self) -> bool:
        """Return whether the main loop should end, which is when all blocks have been written."""
        return self.all_opened and not self.open and not self.writing

    def _find_work_for_idle_workers(self) -> None:
        """Open more blocks for idle workers. Workers that are still idle then take overdue jobs from other nodes' queues."""
        first_pool = self.pools[0]

        # A job whose remote file belongs to a busy node leaves `queue` to wait for that node, so that the file is
        # downloaded only once. A whole block may therefore yield no work for the idle workers.
        while first_pool.idle and not first_pool.queue:
            self.admit_blocks()
            if not first_pool.queue:
                break
            first_pool.dispatch()
        for pool in self.pools:
            pool.share_out()

    def list_pending_refs(self) -> list[Ref]:
        """Return the references that the main loop waits for: the write tasks and the calls of all workers."""
        return [*self.writing, *(ref for pool in reversed(self.pools) for ref in pool.refs)]

    def _run_periodic_tasks(self, now: float) -> None:
        """Enforce deadlines, query unreachable workers, requeue stranded jobs, adapt the pools and report the progress."""
        for pool in self.pools:
            for worker in pool.overdue(now, self.suspensions):
                if pool.pause.has_outage_since(worker.since):  # The delay may be the storage's fault, not the item's.
                    pool.replace(worker, worker.job)
                else:
                    took_s = self.suspensions.count_running_s(worker.since, now)
                    self._handle_lost_worker(pool, worker, "DeadlineExceeded", f"it took more than {took_s:.0f} s")
            pool.ask_again()

            # A job is stranded if it has waited too long for a worker that does not start, or for a node without
            # workers.
            pool.release_stranded(now)
        self.staff(now)
        self._report_progress(now)

    def staff(self, now: float) -> None:
        """Adapt the pools to the cluster and to the remaining work, and reconsider the parked jobs when that is due."""
        if now - self.resized >= RESIZE_INTERVAL_S:
            self.resized = now
            self.unpark(self.judge.make_rulings(self.list_full_disk_events()))
            resources = self.count_resources()
            self.nodes = len(executor.list_nodes())
            self.staffing.follow_cluster(resources, self.nodes)
        self.staffing.relieve_starved_pools(now)
        if self.all_opened:
            self.staffing.dismiss_spare_workers()

    def park(self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], full_disk: OSError) -> None:
        """Set aside the job of a worker that has met a full disk."""
        job = worker.job
        assert job is not None
        assert worker.node is not None
        job.full_disks += 1
        self._parked_jobs.append(_ParkedJob(job, worker.node, time.monotonic(), full_disk))
        self._record_retry(job, pool, "a disk is full")
        if worker.node in self._barred_nodes:
            pool.replace(worker, None)
        else:
            pool.keep(worker)

    def list_full_disk_events(self) -> list[FullDiskEvent]:
        """Return one :class:`FullDiskEvent` for each parked job, in order."""
        events = []
        for job, node, since, error in self._parked_jobs:
            spec = self.specs[job.pool]
            files = spec.files(job.case.item) if spec.files else ()
            events.append(FullDiskEvent(node, spec.needs, files, error, job.full_disks, time.monotonic() - since))
        return events

    def unpark(self, rulings: Sequence[FullDiskRuling]) -> None:
        """Requeue each parked job or keep it waiting, according to the ruling at the same position."""
        jobs_with_rulings = list(zip(self._parked_jobs, rulings, strict=True))
        self._parked_jobs = []
        for parked_job, ruling in jobs_with_rulings:
            job = parked_job.job
            pool = self.pools[parked_job.job.pool]
            if job.stale:
                continue
            if ruling == "redo":
                pool.queue.appendleft(job)
            else:
                self._parked_jobs.append(parked_job)

                # Stop the node's idle workers, each of which keeps a copy of its last download.
                pool.free_scratch(parked_job.node)

    def admit_blocks(self) -> None:
        """Open blocks while the first pool wants more jobs and the memory budget allows."""
        first_pool = self.pools[0]
        while not self.all_opened and first_pool.wants_jobs and self.has_room():
            next_block = next(self.blocks, None)
            if next_block is None:
                self.all_opened = True
                return
            first_pool.queue.extend(self.open_block(*next_block))

    def has_room(self) -> bool:
        """Return whether another block may be opened.

        The memory budget must allow it, unless no block is open. Nothing is opened while an outage holds up the writes,
        or while many jobs are parked.
        """
        # The memory budget does not limit blocks without payloads, which would otherwise pile up for hours.
        if (self._pause.is_active and self._complete) or len(self._parked_jobs) >= _MAX_PARKED_JOBS:
            return False

        # `num_payloads` counts the payloads of a block that exist or may still be produced.
        num_payloads = sum(block.num_payloads for block in [*self.open.values(), *self.writing.values()])
        return not self.open or num_payloads * self.item_mib < self.held_mib

    def open_block(self, number: int, items: list[ItemT]) -> list[Job[ItemT, ResultT]]:
        """Open a block and return its jobs."""
        # `max_parts` is the number of parts to expect per item, or None if the first pool does not split items.
        block: Block[ItemT, ResultT] = Block.of(number, items, self.specs[0].max_parts or 1)
        self.open[number] = block
        if not items:
            self._complete.append(block)
        return [Job(block, case) for case in block.cases]

    def handle_ready_ref(self, ref: Ref) -> None:
        """Handle a reference that has become ready: a write, a job, a worker's start, or a query about an unreachable
        worker.
        """
        if ref in self.writing:
            self._handle_finished_write(ref)
            return
        for pool in self.pools:
            if ref in pool.busy:
                self._handle_finished_call(pool, ref)
            elif ref in pool.starting:
                pool.started(ref)
            elif ref in pool.doubted:
                self._handle_liveness_reply(pool, ref)
            else:
                continue
            return

    def _handle_finished_call(self, pool: Pool[ItemT, ResultT], ref: Ref) -> None:
        """Handle the end of a worker's job, whether it returned a result or failed."""
        worker = pool.busy.pop(ref)
        job = worker.job
        assert job is not None
        try:
            return_value = self.collect(worker, ref)
        except list_call_errors() as error:
            # `begin` returns whether the error is a storage outage, and if so pauses the pool.
            if pool.pause.begin(error):
                pool.keep(worker)
                # Idle workers are taken from the end of the list, so this makes the next try prefer another node.
                pool.idle.sort(key=lambda idle_worker: idle_worker.node != worker.node)
                pool.queue.appendleft(job)
            elif lost_object(error):
                # The node that held the payload is gone; neither the item nor the worker is to blame.
                pool.keep(worker)
                if not job.stale:
                    self._restart_item(job)
            elif is_unreachable(error):
                # The connection broke, but Ray does not know yet whether the worker or its node is gone.
                pool.doubt(worker, time.monotonic() + _UNREACHABLE_TIMEOUT_S)
            else:
                self._handle_worker_error(pool, worker, error)
            return

        # A pool that splits items (`max_parts` is set) returns a list with one result per part. With `attach`, it also
        # returns a last payload that belongs to the whole item, and the first result gets a reference to that.
        payloads = worker.payloads
        results: list[ResultT] = [return_value] if pool.spec.max_parts is None else return_value
        if pool.spec.attach is not None:
            results[0] = pool.spec.attach(results[0], payloads[-1])

        # If the node is to blame for a failure, the job is retried and its results are discarded. The label of a failure
        # is "failed: " and the error's class.
        verdicts = [self.procedure.verdict(result) for result in results]
        error_names = {verdict.label.removeprefix("failed: ") for verdict in verdicts}
        if self._requeue_if_node_at_fault(pool, worker, error_names):
            return
        pool.release(worker, next((verdict for verdict in verdicts if verdict.suspicion), verdicts[0]))
        if job.stale:
            return

        # Pass each part on to the next pool, or record its final result.
        for part, result, verdict, payload in zip(
            self._split_job(job, len(results)), results, verdicts, payloads, strict=False
        ):
            if verdict.passed and part.pool + 1 < len(self.pools):
                part.advance(result, payload)
                self.pools[part.pool].queue.append(part)
            else:
                self._record_result(part, result, payload if verdict.passed else None)

    def _requeue_if_node_at_fault(
        self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], error_names: set[str]
    ) -> bool:
        """Replace the worker and requeue its job if its node is barred, or may have caused one of the errors in
        ``error_names``. Return whether the job was requeued.
        """
        # `NODE_ERRORS` names the errors that a faulty node may cause, such as a missing file or a failed download. For
        # those, `blame` tests whether the node can read the item's files.
        is_blamed = worker.node in self._barred_nodes
        if (
            not is_blamed
            and (error_names := error_names & NODE_ERRORS)
            and worker.job
            and worker.node
            and is_checking_nodes()
        ):
            files = pool.spec.files(worker.job.case.item) if pool.spec.files else ()
            is_blamed = self.blame(worker.node, min(error_names), files, pool.spec.needs)
        if is_blamed:
            pool.replace(worker, worker.job)
            self._check_nodes()
        return is_blamed

    def blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        """Return whether to redo a job because ``node`` may have caused its error. This may bar the node."""
        return blame_node(node, error, files, needs)

    def collect(self, worker: Worker[ItemT, ResultT], ref: Ref) -> Any:
        """Fetch the result of a worker's finished call. Subclasses may also move its payloads."""
        return worker.returned(ref)

    def _split_job(self, job: Job[ItemT, ResultT], num_parts: int) -> list[Job[ItemT, ResultT]]:
        """Return the jobs that continue after a result.

        If the item's parts were not known yet, this records their number and adds a job for each further part.
        """
        if job.case.parts is not None:
            return [job]
        job.block.divide(job.case, num_parts)
        return [job, *(Job(job.block, job.case, part) for part in range(1, num_parts))]

    def _restart_item(self, job: Job[ItemT, ResultT]) -> None:
        """Send the job's whole item back to the first pool after a payload was lost, because only that pool produces
        its parts.
        """
        # An item's outcome is counted when its part 0 is decided, so take that count back.
        if 0 in job.case.results:
            self.progress.outcomes[self.label(job.case)] -= 1
        self._record_retry(job, self.pools[0], "its intermediate result was lost")
        self.pools[0].queue.appendleft(Job(job.block, job.block.restart(job.case)))

    def _handle_liveness_reply(self, pool: Pool[ItemT, ResultT], ref: Ref) -> None:
        """Handle Ray's answer about a worker whose connection broke. The worker is either queried again or treated as
        lost.
        """
        worker = pool.doubted.pop(ref)
        try:
            executor.get(ref)
        except list_call_errors() as error:
            doubted_since = worker.until - _UNREACHABLE_TIMEOUT_S
            if not is_unreachable(error):
                self._handle_worker_error(pool, worker, error)
            elif self.suspensions.count_running_s(doubted_since, time.monotonic()) < _UNREACHABLE_TIMEOUT_S:
                pool.doubt(worker, worker.until)
            else:
                self._handle_lost_worker(
                    pool, worker, "NodeLost", f"it did not respond for {_UNREACHABLE_TIMEOUT_S:g} s"
                )
        else:
            # The worker is alive, but its call has already failed.
            self._handle_lost_worker(pool, worker, "NodeLost", "the connection to it broke")

    def _handle_worker_error(
        self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], error: Exception
    ) -> None:
        """Classify the error of a worker that has died or raised, and then park its job, move it, or count the worker
        as lost.
        """
        error_name = "WorkerDied"
        message = reason(error)
        cause = find_cause(error)
        if cause is not None and is_gpu_error(cause):
            error_name = GpuError.__name__
            message = summarise_gpu_error(cause)
        elif cause is not None:
            error_name = type(cause).__name__
        elif has_died(error) and (getattr(error, "preempted", False) or worker.node not in executor.list_nodes()):
            error_name = "NodeLost"
        fault = find_disk_fault(cause)
        if fault and fault.errno in DISK_FULL_ERRNOS:
            self.park(pool, worker, fault)
        elif not self._requeue_if_node_at_fault(pool, worker, {error_name}):
            self._handle_lost_worker(pool, worker, error_name, message, fault)

    def _handle_lost_worker(
        self,
        pool: Pool[ItemT, ResultT],
        worker: Worker[ItemT, ResultT],
        error: str,
        message: str,
        disk_fault: OSError | None = None,
    ) -> None:
        """Replace a lost worker, and retry its job, or give the job up if the item is probably to blame.

        Raises:
            UserError: If disks or GPUs keep failing on this job, or if too many items in a row have failed.
        """
        job = worker.job
        pool_name = pool.spec.name
        assert job is not None
        self.progress.losses[f"{pool_name}: {error}"] += 1
        logger.warning(
            "the %s worker for %s was lost (%s): %s",
            pool_name,
            self.procedure.name(job.case.item),
            error,
            message,
            extra=self._make_log_fields(job, pool_name, error) | {"node": worker.node},
        )
        if error == "NodeLost":  # Otherwise the job would go from one dead worker to the next, and be blamed for each.
            live_nodes = executor.list_nodes().keys() - {worker.node}
            pool.kill_idle([idle_worker for idle_worker in pool.idle if idle_worker.node not in live_nodes])

        # Decide whether the GPU, the disk, the node or the item is to blame.
        is_gpu_fault = error == GpuError.__name__
        pool.suspect_gpu(worker, message, certain=is_gpu_fault)
        job.failed_on.append(worker.gpu)
        if is_gpu_fault:
            if len(job.failed_on) >= _GPU_FAULTS:
                executor.kill(worker.actor)
                raise UserError(
                    f"GPUs have failed {_GPU_FAULTS} times on {self.procedure.name(job.case.item)} ({message}); fix "
                    "the cause or remove that input, then run the same command again"
                )
        elif disk_fault:
            # One new worker is tried first, because the old one may have leaked its open files.
            job.disk_faults += 1
            if job.disk_faults >= _MAX_WORKER_LOSSES:
                executor.kill(worker.actor)
                raise make_disk_fault_error(disk_fault, self.where) from disk_fault
        elif error == "NodeLost" and job.nodes < _MAX_EXCUSED_NODE_LOSSES:
            job.nodes += 1  # Beyond this limit, the item itself may be what brings nodes down.
        else:
            job.losses += 1

        if job.stale:
            pool.replace(worker, None)
        elif job.losses < _MAX_WORKER_LOSSES:
            self._record_retry(job, pool, error)
            pool.replace(worker, job)
        else:
            # This raises if too many items in a row have failed, because the items are then unlikely to be the cause.
            pool.count_failure(f"{pool_name} ({message})")
            pool.replace(worker, None)
            self._give_up(job, Loss(pool_name, job.losses, error, message))

    def _give_up(self, job: Job[ItemT, ResultT], loss: Loss) -> None:
        """Record the procedure's result for a job that will not be tried again."""
        # An item whose parts are still unknown counts as a single part, so that one result decides it.
        self._split_job(job, 1)
        self._record_result(job, self.procedure.given_up(job.case.item, job.result, loss), None)

    def _record_retry(self, job: Job[ItemT, ResultT], pool: Pool[ItemT, ResultT], cause: str) -> None:
        """Count and log a retry of ``job``. The caller requeues it."""
        name = pool.spec.name
        self.progress.retries[name] += 1
        logger.info(
            "retrying %s in the %s pool: %s",
            self.procedure.name(job.case.item),
            name,
            cause,
            extra=self._make_log_fields(job, name, cause),
        )

    def _make_log_fields(self, job: Job[ItemT, ResultT], pool: str, cause: str) -> dict[str, str]:
        """Return the structured fields of a log line about ``job``."""
        item = job.case.item
        return {
            "clip_id": self.procedure.identity(item),
            "clip": self.procedure.name(item),
            "stage": pool,
            "cause": cause,
        }

    def _record_result(self, job: Job[ItemT, ResultT], result: ResultT, payload: Ref | None) -> None:
        """Store a job's final result, update the progress, and queue its block for writing if that is now complete."""
        block = job.block
        case = job.case
        block.decide(case, job.part, result, payload)
        self.procedure.decided(case.item, result)
        if job.part == 0:
            self.progress.outcomes[self.label(case)] += 1
        if case.decided:
            self.progress.decided += 1
        if not block.num_pending:
            self._complete.append(block)

    def label(self, case: BlockItem[ItemT, ResultT]) -> str:
        """Return the outcome under which an item is counted, which is that of its first part."""
        return self.procedure.verdict(case.results[0]).label

    def may_write(self) -> bool:
        """Return whether another write may start, given the limit per node and any pause for a storage outage."""
        return len(self.writing) < WRITERS_PER_NODE * self.nodes and not self._pause.remaining_s

    def _write_complete_blocks(self) -> None:
        """Start writing the complete blocks, as far as :meth:`may_write` allows."""
        while self._complete and self.may_write():
            block = self._complete.popleft()
            del self.open[block.number]
            results = [case.results[part] for case in block.cases for part in sorted(case.results)]
            payloads = [case.payloads[part] for case in block.cases for part in sorted(case.payloads)]
            if (task := self.procedure.write(block.number, results, payloads)) is not None:
                self.writing[task] = block
                self._write_began[block.number] = time.monotonic()
            else:
                self.committed(block.number, None)

    def _handle_finished_write(self, ref: Ref) -> None:
        """Handle the end of a write task.

        The write is repeated after a storage outage, or if it may have run on an unfit node. If payloads were lost, the
        whole block is processed again. Any other failure raises :class:`UserError`.
        """
        block = self.writing.pop(ref)
        started_at = self._write_began.pop(block.number)
        try:
            write_result = executor.get(ref)
        except list_call_errors() as error:
            if self._pause.begin(error) or was_misplaced(error, started_at):
                self.open[block.number] = block
                self._complete.appendleft(block)
                return
            if fault := find_disk_fault(find_cause(error)):
                raise make_disk_fault_error(fault, self.where) from fault
            if not lost_object(error):
                raise UserError(
                    f"cannot write block {block.number} to {self.where}: {reason(error)}; "
                    "fix the cause, then run the same command again"
                ) from None
            # Payloads were lost with their node before they were written, so the whole block is redone.
            self.progress.decided -= len(block.cases)
            for case in block.cases:
                self.progress.outcomes[self.label(case)] -= 1
            self.pools[0].queue.extendleft(reversed(self.open_block(block.number, [case.item for case in block.cases])))
            return
        self._pause.end(started_at)
        self.committed(block.number, write_result)

    def committed(self, block: int, write_result: Any) -> None:
        """Count a committed block, and pass ``write_result``, the result of its write, to the procedure."""
        # The set-up has now proved to work, so the run waits instead of ending if all suitable nodes become barred.
        record_work_started()
        self.progress.blocks_committed += 1
        self.procedure.committed(block, write_result)

    def _report_progress(self, now: float) -> None:
        """Update the progress with the current state of the pools and blocks, and pass it to the ``report`` callback."""
        progress = self.progress
        busy_workers = [(worker, pool.spec.name) for pool in self.pools for worker in pool.busy.values()]
        oldest_worker, oldest_pool = min(busy_workers, key=lambda entry: entry[0].since, default=(None, ""))
        progress.in_work = {pool.spec.name: len(pool.busy) for pool in self.pools}
        progress.workers = {pool.spec.name: pool.living for pool in self.pools}
        progress.recycled = {pool.spec.name: pool.recycled for pool in self.pools}
        progress.oldest = None
        if oldest_worker is not None and oldest_worker.job is not None:
            item = oldest_worker.job.case.item
            name = self.procedure.name(item)
            clip_id = self.procedure.identity(item)
            progress.oldest = OldestItem(name, clip_id, oldest_pool, now - oldest_worker.since)
        progress.blocks_open = len(self.open) + len(self.writing)

        # Update the estimates of items per second, and of seconds of footage per second.
        progress.pace.note(progress.decided, now)
        progress.footage_pace.note(progress.decided_s, now)
        self.report(progress)


def wait_for_any(calls: list[Ref]) -> tuple[list[Ref], list[Ref]]:
    """Wait up to one tick for a call to end, and return a list with at most one ended call, and a list of the others."""
    if not calls:
        time.sleep(TICK_S)
        return [], []
    ready_refs, pending_refs = executor.wait(calls, num_returns=1, timeout=TICK_S)
    return ready_refs, pending_refs
