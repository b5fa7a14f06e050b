"""The engine of a run on Ray: one ``ray.wait`` loop sends blocks of items through a chain of actor pools, one item per call.

It opens blocks in order and gives each item to a worker of the first pool. Items that pass go on to the next pool.
When all items of a block have a result, the block is written. Payloads travel between workers through the object store; the
engine sees only results. On a cluster, each node runs an engine: see :mod:`faceloom.runtime._dealing.dealer`.

Workers start when there is work for them. Only where a later pool might then find no room does it start in advance.

If a worker is lost, its item is tried once more, and given up after a second loss. The first three losses of a whole node
do not count, and no error of a GPU does. While the storage is away, items and blocks wait. Only checked nodes work:
see :mod:`faceloom.runtime._nodes.roster`.

A :class:`Procedure` defines what items and results are, and what happens to them. For curation, an item is a clip, its parts
are the windows that passed, and a payload is a draft or a finished sample.
"""

import math
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from logging import getLogger
from typing import Any, Generic, NamedTuple, Protocol, TypeVar

import ray
from ray.exceptions import ActorUnavailableError, RayActorError, RayError, RayTaskError

from faceloom.errors import UserError
from faceloom.host._gpu_errors import GpuError, is_gpu_error, summarise_gpu_error
from faceloom.runtime._nodes.needs import require_on_nodes
from faceloom.runtime._nodes.placing import list_nodes
from faceloom.runtime._nodes.room import DISK_FULL_MESSAGE, FullDiskEvent, FullDiskJudge, FullDiskRuling
from faceloom.runtime._nodes.roster import (
    NODE_ERRORS,
    Resources,
    blame_node,
    check_nodes,
    describe_barred_nodes,
    is_checking_nodes,
    list_barred_nodes,
    record_work_started,
    was_misplaced,
)
from faceloom.runtime._pause import OutagePause
from faceloom.runtime.blocks import Block, Case, ItemT, Job, ResultT
from faceloom.runtime.failures import Loss, _OversizedItemLoss
from faceloom.runtime.failures import machine_is_at_fault as machine_is_at_fault  # its former place, in commit ab3663c
from faceloom.runtime.pool import Pool, PoolSpec, Verdict, Worker
from faceloom.runtime.progress import Oldest, Progress
from faceloom.runtime.ray_errors import lost_object, reason

logger = getLogger("faceloom.engine")

_LOSSES = 2
_NODES = 3
_GPU_FAULTS = 20
_FULL_DISKS = 8
"""So often an item is redone when there is room again. After that, a full disk is a loss like any other."""
_MOST_PARKED = 20
_WRITERS_PER_NODE = 2
_WRITER_OPTIONS: dict[str, Any] = {"num_cpus": 0, "scheduling_strategy": "SPREAD"}
"""For the task that writes a block. The pools may reserve all CPUs, so a writer that asked for one might never start."""
_MANY_CALLS = 64
"""A turn of the loop visits every call that is under way. From so many on, it handles all that have ended."""
_TICK_S = 0.5
_RESIZE_INTERVAL_S = 5.0
_STARVED_S = 30.0
_SLOW_START_S = 60.0
_LOADING_TIMEOUT_S = 180.0
_DOUBT_S = 120.0
_FINAL_WRITE_TIMEOUT_S = 30.0
_LOADING_MESSAGE = "it is loading its models, or other jobs use the cluster"

ItemT_contra = TypeVar("ItemT_contra", contravariant=True)


class Procedure(Protocol[ItemT_contra, ResultT]):
    """The work that the engine carries out."""

    def name(self, item: ItemT_contra) -> str:
        """Return the name of the item for people."""
        ...

    def identity(self, item: ItemT_contra) -> str:
        """Return the id by which logs name the item."""
        ...

    def verdict(self, result: ResultT) -> Verdict:
        """Return what the engine needs to know about a result."""
        ...

    def given_up(self, item: ItemT_contra, result: ResultT | None, loss: Loss) -> ResultT:
        """Return the result of an item, or of one part of it, that is given up.

        ``result`` comes from the previous pool. If it is None, it is not known whether the item has parts.

        The returned result must not depend on anything that differs between runs, such as process numbers.
        """
        ...

    def write(self, block: int, results: list[ResultT], payloads: list[ray.ObjectRef]) -> ray.ObjectRef | None:
        """Start the task that writes and commits a block, and return its reference; or commit it at once, and return None.

        ``results`` are in the order of the block's items, and for each item in the order of its parts. ``payloads`` have the
        same order, but only for results that passed the last pool.
        """
        ...

    def decided(self, item: ItemT_contra, result: ResultT) -> None:
        """Take note of the result of an item, or of one of its parts."""
        ...

    def committed(self, block: int, told: Any) -> None:
        """Take note that a block is committed. ``told`` is the return value of the task that :meth:`write` started."""
        ...


class _Parked(NamedTuple):
    """A job that has met a full disk on ``node``, and waits for a :class:`FullDiskRuling`."""

    job: Job[Any, Any]
    node: str
    since: float


class Engine(Generic[ItemT, ResultT]):
    """Carries out a :class:`Procedure` on the Ray cluster that this process is connected to.

    ``blocks`` yields the number and the items of each block to do. It is read only as far as memory allows: an item counts as
    ``item_mib`` while it is undecided or its payload waits to be written, and no further block is opened while ``held_mib``
    are reached. Each part of an item counts separately. Until the number of parts is known, the first pool's ``most``
    counts. ``report`` is called with ``progress`` up to twice per second. ``where`` tells users where blocks are written to.

    ``sizes`` returns the number of workers for each pool, given the resources of the cluster (Ray's totals). It is called
    again when nodes have joined or left. A pool that has work but no worker takes the place of another pool's worker. If no
    pool can spare one, the run ends after ``wait_s``.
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
        self._procedure = procedure
        self._specs = pools
        self._blocks = self._require_first(blocks)
        self._item_mib = item_mib
        self._held_mib = held_mib
        self._where = where
        self._progress = progress
        self._report = report
        self._sizes = sizes
        self._wait_s = wait_s
        self._pools: list[Pool[ItemT, ResultT]] = []
        self._open: dict[int, Block[ItemT, ResultT]] = {}
        self._complete: deque[Block[ItemT, ResultT]] = deque()
        self._writing: dict[ray.ObjectRef, Block[ItemT, ResultT]] = {}
        self._resources: dict[str, float] = {}
        self._nodes = 1
        self._barred: set[str] = set()
        self._parked: list[_Parked] = []
        self._judge = FullDiskJudge()
        self._starved: dict[str, float] = {}
        self._pause = OutagePause()
        self._write_began: dict[int, float] = {}
        self._all_opened = False
        self._ticked = self._resized = 0.0

    def run(self) -> None:
        """Process all blocks.

        Raises :class:`UserError` when workers cannot start, when 20 items in a row fail and workers may be to blame, when a
        pool has had work but no worker for ``wait_s``, or when a block cannot be written. Committed blocks are kept, and
        those that are being written are finished.
        """
        try:
            if not self._pools:
                self._make_pools(on_demand=True)
            self._loop()
        finally:
            self._stop()

    def _require_first(self, blocks: Iterator[tuple[int, list[ItemT]]]) -> Iterator[tuple[int, list[ItemT]]]:
        """Yield ``blocks``, once the nodes were checked for the files of the first item."""
        files = self._specs[0]._files if is_checking_nodes() else None
        for number, items in blocks:
            if files and items:
                require_on_nodes("source", *files(items[0]))
                self._check_nodes()
                files = None
            yield number, items

    def _check_nodes(self) -> set[str]:
        unfit = check_nodes(*(spec.needs for spec in self._specs), wait_s=self._wait_s)
        before = self._barred
        self._barred = set(list_barred_nodes())
        for pool in self._pools:
            pool._kill_idle([worker for worker in pool.idle if worker.node in self._barred])
            if before - self._barred:
                pool._restart_pending_workers()
        return unfit

    def _count_resources(self) -> dict[str, float]:
        """Ray's totals, without the nodes that may not work."""
        unfit = self._check_nodes()
        totals = Counter(ray.cluster_resources())
        for node, has in list_nodes().items() if unfit else ():
            totals.subtract(has if node in unfit else ())
        return dict(totals)

    def _stop(self) -> None:
        self._pause.end()
        for pool in self._pools:
            pool.stop()
        if self._writing:  # after an error or Ctrl-C; the end of this process would leave half a block
            ray.wait(list(self._writing), num_returns=len(self._writing), timeout=_FINAL_WRITE_TIMEOUT_S)

    def start(self) -> list[ray.ObjectRef]:
        """Start all workers at once, not when there is work for them. The references are ready when the workers are."""
        self._make_pools(on_demand=False)
        return [ref for pool in self._pools for ref in pool.starting]

    def _make_pools(self, on_demand: bool) -> None:
        self._check_nodes()
        self._resources, self._nodes = ray.cluster_resources(), _count_nodes()
        may_wait = self._places_are_safe([spec.workers for spec in self._specs])
        # Back to front: if not all workers fit, an earlier pool must not take the last place from a later one.
        for spec in reversed(self._specs):
            self._pools.insert(0, Pool(spec, on_demand and (may_wait or spec is self._specs[0])))

    def _places_are_safe(self, sizes: Sequence[int]) -> bool:
        """Whether workers of later pools will find room whenever they start: there is one node, and all workers fit.

        Among several nodes, the first pool might take the CPUs of just those that have GPUs.
        """
        fit = all(
            amount <= self._resources.get(kind, 0.0) + 1e-6
            for kind, amount in self._sum_requested_resources(sizes).items()
        )
        return fit and self._nodes == 1

    def _sum_requested_resources(self, sizes: Sequence[int]) -> dict[str, float]:
        """What pools of these sizes need together, by resource."""
        asked: dict[str, float] = defaultdict(float)
        for spec, size in zip(self._specs, sizes, strict=True):
            for kind, amount in spec.needs.items():
                asked[kind] += amount * size
        return asked

    def _loop(self) -> None:
        while True:
            self._admit_blocks()
            # Back to front: items that are closest to being written go first, which frees memory soonest.
            self._write_complete()
            for pool in reversed(self._pools):
                pool.dispatch()
            self._employ_idle()
            if self._is_done():
                self._report_progress(time.monotonic())
                return
            ready, others = _wait_for_any(self._list_pending_refs())
            now = time.monotonic()
            is_due = now - self._ticked >= _TICK_S
            # This loop may have stood still for hours. A call that has ended meanwhile has missed no deadline.
            if ready and others and (is_due or len(others) + 1 >= _MANY_CALLS):
                ready += ray.wait(others, num_returns=len(others), timeout=0)[0]
            for ref in ready:
                self._handle_ready_ref(ref)
            self._write_complete()  # an interruption from here on finishes what is being written
            if is_due:
                self._ticked = now
                self._tick(now)

    def _is_done(self) -> bool:
        return self._all_opened and not self._open and not self._writing

    def _employ_idle(self) -> None:
        """Open more blocks for idle workers. Only if that fails do they take the sources of other nodes."""
        first = self._pools[0]
        while first.idle and not first.queue:
            self._admit_blocks()
            if not first.queue:
                break
            first.dispatch()
        for pool in self._pools:
            pool.share_out()

    def _list_pending_refs(self) -> list[ray.ObjectRef]:
        return [*self._writing, *(ref for pool in reversed(self._pools) for ref in pool.refs)]

    def _tick(self, now: float) -> None:
        """Do what is due from time to time: check deadlines, follow the cluster, report."""
        for pool in self._pools:
            for worker in pool.overdue(now):
                if pool._pause.has_outage_since(worker.since):  # the storage may have taken its time
                    pool.replace(worker, worker.job)
                else:
                    self._handle_lost_worker(
                        pool, worker, "DeadlineExceeded", f"it took more than {now - worker.since:.0f} s"
                    )
            pool.ask_again()
            pool.release_stranded(now)
        self._staff(now)
        self._report_progress(now)

    def _staff(self, now: float) -> None:
        if now - self._resized >= _RESIZE_INTERVAL_S:
            self._resized = now
            self._unpark(self._judge.make_rulings(self._list_full_disk_events()))
            self._follow_cluster()
        self._feed_starved(now)
        self._dismiss_spare()

    def _park(self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], told: str) -> bool:
        """If ``told`` is of a full disk on a cluster, set the worker's job aside, and say so."""
        job = worker.job
        if (
            DISK_FULL_MESSAGE not in told
            or job is None
            or worker.node is None
            or job._full_disks >= _FULL_DISKS
            or not is_checking_nodes()
        ):
            return False
        job._full_disks += 1
        self._parked.append(_Parked(job, worker.node, time.monotonic()))
        self._retry(job, pool, "a disk is full")
        if worker.node in self._barred:
            pool.replace(worker, None)
        else:
            pool.keep(worker)
        return True

    def _list_full_disk_events(self) -> list[FullDiskEvent]:
        lacks = []
        for job, node, since in self._parked:
            spec = self._specs[job.pool]
            files = spec._files(job.case.item) if spec._files else ()
            lacks.append(FullDiskEvent(node, spec.needs, files, time.monotonic() - since))
        return lacks

    def _unpark(self, rulings: Sequence[FullDiskRuling]) -> None:
        """Carry out one ruling for each parked job."""
        ruled = list(zip(self._parked, rulings, strict=True))
        self._parked = []
        for parked, ruling in ruled:
            job = parked.job
            pool = self._pools[parked.job.pool]
            if job.stale:
                continue
            if ruling.action == "redo":
                pool.queue.appendleft(job)
            elif ruling.action == "wait":
                self._parked.append(parked)
                pool._free_scratch(parked.node)
            else:
                if pool._worked_at < parked.since:  # else other items succeed there
                    pool.count_failure(f"{pool.spec.name} ({ruling.told})")
                self._give_up(job, _OversizedItemLoss(pool.spec.name, job._full_disks, "OSError", ruling.told))

    def _dismiss_spare(self) -> None:
        """Let workers go that no more work can reach, so that later pools have their memory."""
        if not self._all_opened:
            return
        for pool in self._pools[:-1]:
            if not pool.queued:
                pool.dismiss_idle()
            if pool.has_jobs:
                return

    def _follow_cluster(self) -> None:
        """Adjust the number of workers when nodes have joined or left."""
        resources = self._count_resources()
        self._nodes = _count_nodes()
        before = self._resources
        self._resources = resources
        for spec in self._specs:  # on a new node, workers need their time to start
            if any(before.get(kind, 0.0) < amount <= resources.get(kind, 0.0) for kind, amount in spec.needs.items()):
                self._starved.pop(spec.name, None)
        kinds = {kind for spec in self._specs for kind in spec.needs}
        if self._sizes is None or all(resources.get(kind, 0.0) == before.get(kind, 0.0) for kind in kinds):
            return
        try:
            sizes = self._sizes(resources)
        except UserError:
            return  # there is no room for one worker of each pool; see _feed_starved
        for pool in self._pools[1:]:
            pool.on_demand = self._places_are_safe(sizes)
        for pool, size in reversed(list(zip(self._pools, sizes, strict=True))):
            if size != pool.target:
                logger.info("%s workers: %d now, %d before", pool.spec.name, size, pool.target)
            pool.resize(size)

    def _feed_starved(self, now: float) -> None:
        """Give a pool that has work but no worker the place of another pool's worker. If none can be spared, the run ends.

        After a node was lost, the replacements of its workers may have taken all the room that is left.
        """
        before = self._progress.waiting
        self._progress.waiting = {}
        for pool in self._pools:
            name = pool.spec.name
            if pool.living or pool.doubted or pool.unheard or not pool.queued:
                self._starved.pop(name, None)
                continue
            since = self._starved.setdefault(name, now)
            lacking = describe_barred_nodes(pool.spec.needs) or self._describe_shortage(pool)
            told = pool.gpus.fault or lacking or _LOADING_MESSAGE
            if pool.gpus.fault or lacking or now - since >= _SLOW_START_S:
                self._report_waiting(name, told, before)
            if now - since >= self._wait_s:
                raise UserError(
                    f"no {name} worker could start within {self._wait_s:g} s: {told}; fix this, then run the same "
                    "command again"
                )
            donor = max((other for other in self._pools if other is not pool), key=lambda p: p.living, default=None)
            patience_s = _STARVED_S if lacking else _LOADING_TIMEOUT_S
            if donor is not None and donor.living > 1 and now - since >= patience_s:
                logger.warning("stopping a %s worker to make room for a %s worker: %s", donor.spec.name, name, told)
                donor.resize(donor.living - 1)
                self._starved[name] = now

    def _report_waiting(self, pool: str, told: str, before: Mapping[str, str]) -> None:
        self._progress.waiting[pool] = told
        if told != before.get(pool):
            logger.info("no %s worker yet: %s", pool, told, extra={"stage": pool})

    def _describe_shortage(self, starved: Pool[ItemT, ResultT]) -> str | None:
        """Say which resource is too scarce for one worker beside those of the other pools. None if there is enough."""
        asked = self._sum_requested_resources([1 if pool is starved else pool.size for pool in self._pools])
        for kind, amount in starved.spec.needs.items():
            total = self._resources.get(kind, 0.0)
            if total < amount:
                return f"it needs {amount:g} {kind}, but the cluster has {total:g}"
            if amount and asked[kind] > total + 1e-6:
                return f"it needs {amount:g} {kind}, but other workers occupy the cluster's {total:g}"
        return None

    def _admit_blocks(self) -> None:
        """Open blocks while memory allows, until an item is waiting, and one for each worker that is still to come.

        If no block is open, the next one is always opened.
        """
        first = self._pools[0]
        while not self._all_opened and first.wants_jobs and self._has_room():
            following = next(self._blocks, None)
            if following is None:
                self._all_opened = True
                return
            first.queue.extend(self._open_block(*following))

    def _has_room(self) -> bool:
        # Blocks without payloads would pile up for hours.
        if (self._pause.is_active and self._complete) or len(self._parked) >= _MOST_PARKED:
            return False
        held = sum(block.held for block in [*self._open.values(), *self._writing.values()])
        return not self._open or held * self._item_mib < self._held_mib

    def _open_block(self, number: int, items: list[ItemT]) -> list[Job[ItemT, ResultT]]:
        """Open a block and return its jobs."""
        block: Block[ItemT, ResultT] = Block.of(number, items, self._specs[0].most or 1)
        self._open[number] = block
        if not items:
            self._complete.append(block)
        return [Job(block, case) for case in block.cases]

    def _handle_ready_ref(self, ref: ray.ObjectRef) -> None:
        if ref in self._writing:
            self._handle_finished_write(ref)
            return
        for pool in self._pools:
            if ref in pool.busy:
                self._returned(pool, ref)
            elif ref in pool.starting:
                pool.started(ref)
            elif ref in pool.doubted:
                self._answered(pool, ref)
            else:
                continue
            return

    def _returned(self, pool: Pool[ItemT, ResultT], ref: ray.ObjectRef) -> None:
        """Handle a call that has ended, with a result or with the loss of its worker."""
        worker = pool.busy.pop(ref)
        job = worker.job
        assert job is not None
        try:
            returned = self._collect(worker, ref)
        except RayError as error:
            if pool._pause.begin(error):
                pool.keep(worker)
                pool.idle.sort(key=lambda other: other.node != worker.node)  # the next try goes to another node
                pool.queue.appendleft(job)
            elif lost_object(error):
                # The node that held the payload is gone; neither the item nor the worker is to blame.
                pool.keep(worker)
                if not job.stale:
                    self._restart(job)
            elif isinstance(error, ActorUnavailableError):
                pool.doubt(worker, time.monotonic() + _DOUBT_S)
            else:
                self._died(pool, worker, error)
            return
        payloads = worker.payloads
        results: list[ResultT] = [returned] if pool.spec.most is None else returned
        if pool.spec.attach is not None:
            results[0] = pool.spec.attach(results[0], payloads[-1])
        verdicts = [self._procedure.verdict(result) for result in results]
        errors = {verdict.label.removeprefix("failed: ") for verdict in verdicts}
        suspicions = " ".join(verdict.suspicion or "" for verdict in verdicts)
        if self._park(pool, worker, suspicions) or self._moves_elsewhere(pool, worker, errors):
            return
        pool.release(worker, next((verdict for verdict in verdicts if verdict.suspicion), verdicts[0]))
        if job.stale:
            return
        for part, result, verdict, payload in zip(
            self._split_job(job, len(results)), results, verdicts, payloads, strict=False
        ):
            if verdict.passed and part.pool + 1 < len(self._pools):
                part.advance(result, payload)
                self._pools[part.pool].queue.append(part)
            else:
                self._record_result(part, result, payload if verdict.passed else None)

    def _moves_elsewhere(self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], errors: set[str]) -> bool:
        """If the worker's node is barred, or has caused one of ``errors``, queue its job again, and say so."""
        is_blamed = worker.node in self._barred
        if not is_blamed and (errors := errors & NODE_ERRORS) and worker.job and worker.node and is_checking_nodes():
            files = pool.spec._files(worker.job.case.item) if pool.spec._files else ()
            is_blamed = self._blame(worker.node, min(errors), files, pool.spec.needs)
        if is_blamed:
            pool.replace(worker, worker.job)
            self._check_nodes()
        return is_blamed

    def _blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        return blame_node(node, error, files, needs)

    def _collect(self, worker: Worker[ItemT, ResultT], ref: ray.ObjectRef) -> Any:
        return worker.returned(ref)

    def _split_job(self, job: Job[ItemT, ResultT], count: int) -> list[Job[ItemT, ResultT]]:
        """Return the jobs that continue from a result: this one and, after the first pool, one for each further part."""
        if job.case.parts is not None:
            return [job]
        job.block.divide(job.case, count)
        return [job, *(Job(job.block, job.case, part) for part in range(1, count))]

    def _restart(self, job: Job[ItemT, ResultT]) -> None:
        """Send the whole item back to the first pool, because its parts are known only from there."""
        if 0 in job.case.results:
            self._progress.outcomes[self._label(job.case)] -= 1
        self._retry(job, self._pools[0], "its payload was lost")
        self._pools[0].queue.appendleft(Job(job.block, job.block.restart(job.case)))

    def _answered(self, pool: Pool[ItemT, ResultT], ref: ray.ObjectRef) -> None:
        """Handle Ray's answer about a worker whose connection broke."""
        worker = pool.doubted.pop(ref)
        try:
            ray.get(ref)
        except ActorUnavailableError:
            if time.monotonic() < worker.until:
                pool.doubt(worker, worker.until)
            else:
                self._handle_lost_worker(pool, worker, "NodeLost", f"it did not respond for {_DOUBT_S:g} s")
        except RayError as error:
            self._died(pool, worker, error)
        else:
            self._handle_lost_worker(pool, worker, "NodeLost", "the connection to it broke")

    def _died(self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], error: RayError) -> None:
        """Handle a worker that is gone, or that raised an error."""
        kind = "WorkerDied"
        told = reason(error)
        if isinstance(error, RayTaskError) and is_gpu_error(error.cause):
            kind = GpuError.__name__
            told = summarise_gpu_error(error.cause)
        elif isinstance(error, RayTaskError):
            kind = type(error.cause or error).__name__
        elif isinstance(error, RayActorError):
            kind = "NodeLost" if error.preempted or worker.node not in list_nodes() else kind
        is_parked = isinstance(error, RayTaskError) and self._park(pool, worker, told)
        if not is_parked and not self._moves_elsewhere(pool, worker, {kind}):
            self._handle_lost_worker(pool, worker, kind, told)

    def _handle_lost_worker(
        self, pool: Pool[ItemT, ResultT], worker: Worker[ItemT, ResultT], error: str, told: str
    ) -> None:
        """Handle the loss of a worker. Its job is tried again, or given up if the item is likely to blame."""
        job = worker.job
        name = pool.spec.name
        assert job is not None
        self._progress.losses[f"{name}: {error}"] += 1
        logger.warning(
            *("the %s worker of %s was lost (%s): %s", name, self._procedure.name(job.case.item), error, told),
            extra=self._extra(job, name, error) | {"node": worker.node},
        )
        if error == "NodeLost":  # or the job would go from one dead worker to the next, and be blamed for it
            alive = list_nodes().keys() - {worker.node}
            pool._kill_idle([other for other in pool.idle if other.node not in alive])
        of_gpu = error == GpuError.__name__
        pool.suspect_gpu(worker, told, certain=of_gpu)
        job.failed_on.append(worker.gpu)
        if of_gpu:
            if len(job.failed_on) >= _GPU_FAULTS:
                ray.kill(worker.actor)
                raise UserError(
                    f"GPUs have failed {_GPU_FAULTS} times on {self._procedure.name(job.case.item)} ({told}); fix the "
                    "cause or leave it out, then run the same command again"
                )
        elif error == "NodeLost" and job.nodes < _NODES:
            job.nodes += 1  # after that, the item itself may be what brings nodes down
        else:
            job.losses += 1
        if job.stale:
            pool.replace(worker, None)
        elif job.losses < _LOSSES:
            self._retry(job, pool, error)
            pool.replace(worker, job)
        else:
            pool.count_failure(f"{name} ({told})")
            pool.replace(worker, None)
            self._give_up(job, Loss(name, job.losses, error, told))

    def _give_up(self, job: Job[ItemT, ResultT], loss: Loss) -> None:
        self._split_job(job, 1)
        self._record_result(job, self._procedure.given_up(job.case.item, job.result, loss), None)

    def _retry(self, job: Job[ItemT, ResultT], pool: Pool[ItemT, ResultT], cause: str) -> None:
        name = pool.spec.name
        self._progress.retries[name] += 1
        logger.info(
            *("retrying %s in the %s pool: %s", self._procedure.name(job.case.item), name, cause),
            extra=self._extra(job, name, cause),
        )

    def _extra(self, job: Job[ItemT, ResultT], pool: str, cause: str) -> dict[str, str]:
        item = job.case.item
        return {
            "clip_id": self._procedure.identity(item),
            "clip": self._procedure.name(item),
            "stage": pool,
            "cause": cause,
        }

    def _record_result(self, job: Job[ItemT, ResultT], result: ResultT, payload: ray.ObjectRef | None) -> None:
        block = job.block
        case = job.case
        block.decide(case, job.part, result, payload)
        self._procedure.decided(case.item, result)
        if job.part == 0:
            self._progress.outcomes[self._label(case)] += 1
        if case.decided:
            self._progress.decided += 1
        if not block.undecided:
            self._complete.append(block)

    def _label(self, case: Case[ItemT, ResultT]) -> str:
        """Return what an item is counted as, which depends on its first part."""
        return self._procedure.verdict(case.results[0]).label

    def _may_write(self) -> bool:
        return len(self._writing) < _WRITERS_PER_NODE * self._nodes and not self._pause.remaining_s

    def _write_complete(self) -> None:
        while self._complete and self._may_write():
            block = self._complete.popleft()
            del self._open[block.number]
            results = [case.results[part] for case in block.cases for part in sorted(case.results)]
            payloads = [case.payloads[part] for case in block.cases for part in sorted(case.payloads)]
            if (task := self._procedure.write(block.number, results, payloads)) is not None:
                self._writing[task], self._write_began[block.number] = block, time.monotonic()
            else:
                self._committed(block.number, None)

    def _handle_finished_write(self, ref: ray.ObjectRef) -> None:
        block = self._writing.pop(ref)
        began = self._write_began.pop(block.number)
        try:
            told = ray.get(ref)
        except RayError as error:
            if self._pause.begin(error) or was_misplaced(error, began):
                self._open[block.number] = block
                self._complete.appendleft(block)
                return
            if not lost_object(error):
                raise UserError(
                    f"cannot write block {block.number} to {self._where}: {reason(error)}; "
                    "free some space or fix the cause, then run the same command again"
                ) from None
            # Payloads were lost with their node before they were written, so the whole block is redone.
            self._progress.decided -= len(block.cases)
            for case in block.cases:
                self._progress.outcomes[self._label(case)] -= 1
            self._pools[0].queue.extendleft(
                reversed(self._open_block(block.number, [case.item for case in block.cases]))
            )
            return
        self._pause.end(began)
        self._committed(block.number, told)

    def _committed(self, block: int, told: Any) -> None:
        record_work_started()
        self._progress.blocks_committed += 1
        self._procedure.committed(block, told)

    def _report_progress(self, now: float) -> None:
        progress = self._progress
        busy = [(worker, pool.spec.name) for pool in self._pools for worker in pool.busy.values()]
        oldest, where = min(busy, key=lambda one: one[0].since, default=(None, ""))
        progress.in_work = {pool.spec.name: len(pool.busy) for pool in self._pools}
        progress.workers = {pool.spec.name: pool.living for pool in self._pools}
        progress.recycled = {pool.spec.name: pool.recycled for pool in self._pools}
        progress.oldest = None
        if oldest is not None and oldest.job is not None:
            item = oldest.job.case.item
            name = self._procedure.name(item)
            clip_id = self._procedure.identity(item)
            progress.oldest = Oldest(name, clip_id, where, now - oldest.since)
        progress.blocks_open = len(self._open) + len(self._writing)
        progress.pace.note(progress.decided, now)
        progress._footage_pace.note(progress._decided_s, now)
        self._report(progress)


def _wait_for_any(calls: list[ray.ObjectRef]) -> tuple[list[ray.ObjectRef], list[ray.ObjectRef]]:
    """A call that ends within a tick, if any, and the others."""
    if not calls:
        time.sleep(_TICK_S)
        return [], []
    ended, others = ray.wait(calls, num_returns=1, timeout=_TICK_S)
    return ended, others


def _count_nodes() -> int:
    return sum(node["Alive"] for node in ray.nodes())
