"""Run the engine in an actor on one node of a cluster, with a share of the run's workers.

A node engine receives blocks from the driver, and holds everything that they need, including their payloads. It works
only during its turns, before each of which the driver checks its lease. It therefore starts no write for a driver that
has stalled or lost its output.

The ``loop`` of the base class, :class:`Engine`, runs until ``is_done`` returns True, and calls the hooks that are
overridden here. That class keeps uncommitted blocks in ``open`` and, once their write has started, in ``writing``.
"""

import copy
import logging
import math
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from logging.handlers import QueueHandler
from queue import SimpleQueue
from typing import Any, Protocol

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import list_wait_reasons
from faceloom.runtime import executor
from faceloom.runtime.engine import Engine
from faceloom.runtime.executor import Ref
from faceloom.runtime.jobs.supervision import Watch
from faceloom.runtime.nodes.full_disk import FullDiskEvent, FullDiskRuling
from faceloom.runtime.nodes.placement import prefer_node
from faceloom.runtime.nodes.roster import Resources
from faceloom.runtime.pools.pool import Pool, Worker
from faceloom.runtime.pools.spec import PoolSpec
from faceloom.runtime.procedure import Procedure
from faceloom.runtime.progress import Pace, Progress
from faceloom.runtime.scheduler.worker_slots import WorkerSlots
from faceloom.storage.transfers import Attempts, StorageConfig

MAX_TURN_S = 10.0
"""The time after which a turn ends. The driver checks its lease before each turn, and a lease that passes cannot expire
for at least another 30 s, so no write starts under an expired lease.
"""


class DelegableProcedure(Procedure[Any, Any], Protocol):
    """A procedure of which each node engine gets a copy, called its deputy.

    For the blocks of node engines, the original in the driver only receives calls of ``committed`` and ``reopen``.
    """

    progress: Progress
    watch: Watch

    def reopen(self, block: int, /) -> None:
        """Record that another node engine may already have written files of this block."""


def copy_procedure_for_node[DelegableT: DelegableProcedure](procedure: DelegableT) -> DelegableT:
    """Return a shallow copy of ``procedure`` for a node engine, with fresh progress and without the lease.

    The caller must make the copy's paths absolute before it is sent.
    """
    deputy = copy.copy(procedure)
    deputy.progress = Progress(0)
    deputy.watch = _NodeWatch(procedure.watch)
    return deputy


class _NodeWatch(Watch):
    """A :class:`Watch` for a node engine, which logs failures and records metrics but holds no lease."""

    def __init__(self, watch: Watch) -> None:
        self.command = watch.command
        self.output = watch.output
        self.started_metrics = None

    def check(self) -> None:
        """Do nothing, because the driver checks the lease before each turn."""


@dataclass(frozen=True)
class NodeEngineSpec:
    """The arguments that all node engines of a run share.

    Attributes:
        procedure: The copy of the run's procedure.
        pools: The worker pools, in the order in which an item passes through them.
        item_mib: The memory that one payload counts as.
        where: The destination of the blocks, for error messages.
        storage: The settings for transfers.
    """

    procedure: DelegableProcedure
    pools: Sequence[PoolSpec[Any, Any]]
    item_mib: int
    where: str
    storage: StorageConfig


@dataclass(frozen=True)
class TurnOrders:
    """The driver's instructions for one turn of a node engine.

    Attributes:
        share: For each pool, how many workers the engine may have on each node.
        held_mib: The engine's memory budget for payloads.
        block: The number and the items of a new block, or None.
        is_redone: Whether an earlier attempt at that block was lost, and may have left files.
    """

    share: WorkerSlots
    held_mib: float
    block: tuple[int, list[Any]] | None
    is_redone: bool
    has_more: bool
    """Whether the driver has further blocks, so that it is worth asking for another."""
    rulings: Sequence[FullDiskRuling] = ()
    """What to do with each job that met a full disk, in the order of the last report's ``lacks``."""


@dataclass(frozen=True)
class TurnReport:
    """What a node engine tells the driver at the end of a turn.

    Attributes:
        progress: The progress since the engine started.
        committed: The number and the write result of each block that was committed in this turn.
        wants_block: Whether the engine can use another block.
        waiting: Messages that say what the engine is waiting for, such as its storage.
        log: The log records since the last report.
        error: The error that ended the turn, if any.
        lacks: One event for each job that is set aside because it met a full disk.
    """

    progress: Progress
    open_decided: int
    """The number of finished items in uncommitted blocks. This part of the progress would be lost with the engine."""
    open_outcomes: Counter[str]
    """The counts of the outcomes in uncommitted blocks, which would also be lost with the engine."""
    committed: list[tuple[int, Any]]
    wants_block: bool
    waiting: tuple[str, ...]
    log: list[logging.LogRecord]
    error: UserError | None
    doubts: Sequence[tuple[str, str, Sequence[str], Resources]] = ()
    """The failures that a node may have caused, which the driver must examine before their blocks are written.

    Each entry has the node, the name of the error, the item's files and the resources that its worker needs.
    """
    lacks: Sequence[FullDiskEvent] = ()


class NodeEngine(Engine[Any, Any]):
    """An engine that runs as an actor on one node, and works in turns on the blocks that the driver hands to it.

    Args:
        brief: The settings that all node engines of the run share.
        home: The id of its node.
    """

    def __init__(self, brief: NodeEngineSpec, home: str) -> None:
        self._deputy = brief.procedure
        self._home = home

        # While this object is in use, transfers to and from remote storage follow the run's settings.
        self._attempts = Attempts(brief.storage)
        with self._attempts.in_use():
            # The blocks and the memory budget arrive with each turn's orders, and the progress goes into its report.
            super().__init__(
                brief.procedure,
                brief.pools,
                iter(()),
                item_mib=brief.item_mib,
                held_mib=0,
                where=brief.where,
                progress=brief.procedure.progress,
                report=lambda _: None,
            )
            self.pools = [Pool(spec, on_demand=True) for spec in brief.pools]
        self._log = _collect_log()
        self._new_commits: list[tuple[int, Any]] = []
        self._doubts: list[tuple[str, str, Sequence[str], Resources]] = []
        self._has_more = False
        self._turn_deadline = 0.0
        self.suspensions.start()  # The workers also run between turns.

    def take_turn(self, orders: TurnOrders) -> TurnReport:
        """Follow ``orders``, work until a block is committed, another block is wanted or the turn is over, and report
        back.
        """
        self._turn_deadline = time.monotonic() + MAX_TURN_S
        self._new_commits = []
        self._doubts = []
        error = None
        with self._attempts.in_use(), prefer_node(self._home):
            try:
                self._apply_orders(orders)
                self.loop()
            except UserError as user_error:
                error = user_error

        # A case is one item of a block, with its results by part. It is `decided` once all parts have one, but its
        # outcome is counted as soon as part 0 has. The report's rate estimators are emptied, because the driver
        # computes the rates of the whole run itself.
        open_cases = [case for block in (*self.open.values(), *self.writing.values()) for case in block.cases]
        return TurnReport(
            replace(self.progress, pace=Pace(), footage_pace=Pace()),
            sum(case.decided for case in open_cases),
            Counter(self.label(case) for case in open_cases if 0 in case.results),
            self._new_commits,
            self._wants_block(),
            list_wait_reasons(),
            [self._log.get() for _ in range(self._log.qsize())],
            error,
            self._doubts,
            self.list_full_disk_events(),
        )

    def leave(self) -> None:
        """Stop the workers, and wait for the blocks that are being written."""
        self.stop()
        self._attempts.close()

    def _apply_orders(self, orders: TurnOrders) -> None:
        """Resize the pools, apply the rulings on full disks, and open the new block if there is one."""
        self._has_more = orders.has_more
        self.held_mib = orders.held_mib

        # The base class limits the number of concurrent writes in proportion to this number of nodes.
        self.nodes = len(orders.share[0])

        # Resize the last pool first, so that an earlier one cannot take its room. `seats` is the number of workers per
        # node. Only the first pool's workers must stay on those nodes, while the others may go wherever there is room.
        for pool, seats in reversed(list(zip(self.pools, orders.share, strict=True))):
            if seats != pool.node_quotas:
                pool.set_node_quotas(seats, strict=pool is self.pools[0])

        # Retry the jobs that were set aside because of a full disk, or let them keep waiting.
        self.unpark(orders.rulings)
        if orders.block is not None:
            if orders.is_redone:
                self._deputy.reopen(orders.block[0])
            self.pools[0].queue.extend(self.open_block(*orders.block))

    def _wants_block(self) -> bool:
        """Return whether every pool has a worker, the first pool wants more jobs, and there is room for another block."""
        # Always allow two blocks. With only one, all other workers would wait for its last item.
        has_room = len(self.open) + len(self.writing) < 2 or self.has_room()
        return all(pool.living for pool in self.pools) and self.pools[0].wants_jobs and has_room

    def is_done(self) -> bool:
        """Return whether the turn should end: a block was committed, the time is up, or another block is wanted and
        available.
        """
        return (
            bool(self._new_commits)
            or time.monotonic() >= self._turn_deadline
            or (self._has_more and self._wants_block())
        )

    def may_write(self) -> bool:
        """Return whether another write may start, which it may not once the turn's time is up."""
        return super().may_write() and time.monotonic() < self._turn_deadline

    def blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        """End the turn so that the driver can examine the node, and return False.

        If the node is to blame, the driver stops this engine, so the failure is never written.
        """
        self._doubts.append((node, error, files, needs))
        self._turn_deadline = -math.inf
        return False

    def park(self, pool: Pool[Any, Any], worker: Worker[Any, Any], full_disk: OSError) -> None:
        """Set aside the job of a worker that has met a full disk.

        That also ends the turn, because only the driver knows the other nodes and can decide what to do with the job.
        """
        super().park(pool, worker, full_disk)
        self._turn_deadline = -math.inf

    def committed(self, block: int, write_result: Any) -> None:
        """Remember a committed block and the result of its write for the turn's report."""
        self._new_commits.append((block, write_result))

    def collect(self, worker: Worker[Any, Any], ref: Ref) -> Any:
        """Fetch a worker's result, and copy its payloads to this node if it runs on another one.

        Copying them now instead of when they are written means that the loss of another node spoils no block.
        """
        result = worker.returned(ref)
        if worker.node != self._home:
            worker.payloads = [
                payload if (value := executor.get(payload)) is None else executor.put(value)
                for payload in worker.payloads
            ]
        return result

    def admit_blocks(self) -> None:
        """Do nothing, because blocks arrive with the driver's orders."""

    def staff(self, now: float) -> None:
        """Do nothing, because the driver follows the cluster, and takes the blocks away from an engine that lacks
        workers.
        """


def _collect_log() -> "SimpleQueue[logging.LogRecord]":
    """Return a queue that receives this process's log records from now on, so that they can be sent to the driver."""
    records: SimpleQueue[logging.LogRecord] = SimpleQueue()
    logger = logging.getLogger("faceloom")
    logger.addHandler(QueueHandler(records))
    logger.setLevel(logging.INFO)
    return records
