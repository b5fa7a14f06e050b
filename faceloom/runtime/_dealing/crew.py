"""A crew: the engine in an actor on one node, with its share of the workers. It holds all that its blocks need.

It works only in turns that the driver gives it, and the driver checks its lease before each. So a crew starts no write for a
driver that has stalled or lost its output.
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
from typing import Any, Protocol, TypeVar

import ray

from faceloom.errors import UserError
from faceloom.host._waiting import list_wait_reasons
from faceloom.runtime._dealing.shares import WorkerSlots
from faceloom.runtime._nodes.placing import Resources, prefer_node
from faceloom.runtime._nodes.room import FullDiskEvent, FullDiskRuling
from faceloom.runtime.engine import Engine, Procedure
from faceloom.runtime.pool import Pool, PoolSpec, Worker
from faceloom.runtime.progress import Pace, Progress
from faceloom.runtime.supervision import Watch
from faceloom.storage.transfers import Attempts, StorageConfig

MAX_TURN_S = 10.0
"""The longest turn. A lease that has passed its check lasts at least three times as long."""


class DelegableProcedure(Procedure[Any, Any], Protocol):
    """A procedure of which each crew gets a copy, its deputy. Only ``committed`` is then called in the driver."""

    progress: Progress
    _watch: Watch

    def _reopen(self, block: int, /) -> None:
        """Take note that another crew may have written files of this block."""


_DelegableT = TypeVar("_DelegableT", bound=DelegableProcedure)


def copy_procedure_for_node(procedure: _DelegableT) -> _DelegableT:
    """A copy with its own progress, and without the lease. Its paths must be absolute before it is sent."""
    deputy = copy.copy(procedure)
    deputy.progress, deputy._watch = Progress(0), _NodeWatch(procedure._watch)
    return deputy


class _NodeWatch(Watch):
    def __init__(self, watch: Watch) -> None:
        self._command = watch._command
        self._output = watch._output
        self._metrics = None

    def check(self) -> None:
        """The driver has done that."""


@dataclass(frozen=True)
class NodeEngineSpec:
    """What all crews of a run get. The names are the same as for an :class:`Engine`."""

    procedure: DelegableProcedure
    pools: Sequence[PoolSpec[Any, Any]]
    item_mib: int
    where: str
    storage: StorageConfig


@dataclass(frozen=True)
class TurnOrders:
    """What a turn begins with."""

    share: WorkerSlots
    held_mib: float
    block: tuple[int, list[Any]] | None
    is_redone: bool
    has_more: bool
    """Whether it is worth asking for another block."""
    rulings: Sequence[FullDiskRuling] = ()
    """On the ``lacks`` of the last report."""


@dataclass(frozen=True)
class TurnReport:
    """What a turn ends with. ``progress`` counts from the crew's start; ``committed`` and ``log`` are new."""

    progress: Progress
    open_decided: int
    open_outcomes: Counter[str]
    """These two are the part of the progress that would be lost with the crew."""
    committed: list[tuple[int, Any]]
    wants_block: bool
    waiting: tuple[str, ...]
    log: list[logging.LogRecord]
    error: UserError | None
    doubts: Sequence[tuple[str, str, Sequence[str], Resources]] = ()
    """The node, error, files and needs of each failed item that the driver must look at before its block is written."""
    lacks: Sequence[FullDiskEvent] = ()


class NodeEngine(Engine[Any, Any]):
    """The engine of the node ``home``."""

    def __init__(self, brief: NodeEngineSpec, home: str) -> None:
        self._deputy = brief.procedure
        self._home = home
        self._attempts = Attempts(brief.storage)
        with self._attempts.in_use():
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
            self._pools = [Pool(spec, on_demand=True) for spec in brief.pools]
        self._log = _collect_log()
        self._new: list[tuple[int, Any]] = []
        self._doubts: list[tuple[str, str, Sequence[str], Resources]] = []
        self._has_more = False
        self._until = 0.0

    def take_turn(self, orders: TurnOrders) -> TurnReport:
        """Work until a block is committed, another is wanted, or the turn is over."""
        self._until = time.monotonic() + MAX_TURN_S
        self._new = []
        self._doubts = []
        error = None
        with self._attempts.in_use(), prefer_node(self._home):
            try:
                self._obey(orders)
                self._loop()
            except UserError as raised:
                error = raised
        cases = [case for block in (*self._open.values(), *self._writing.values()) for case in block.cases]
        return TurnReport(
            replace(self._progress, pace=Pace(), _footage_pace=Pace()),
            sum(case.decided for case in cases),
            Counter(self._label(case) for case in cases if 0 in case.results),
            self._new,
            self._wants_block(),
            list_wait_reasons(),
            [self._log.get() for _ in range(self._log.qsize())],
            error,
            self._doubts,
            self._list_full_disk_events(),
        )

    def leave(self) -> None:
        """Stop the workers, and finish the blocks that are being written."""
        self._stop()
        self._attempts.close()

    def _obey(self, orders: TurnOrders) -> None:
        self._has_more, self._held_mib, self._nodes = orders.has_more, orders.held_mib, len(orders.share[0])
        for pool, seats in reversed(list(zip(self._pools, orders.share, strict=True))):
            if seats != pool._seats:
                pool._set_node_quotas(seats, insist=pool is self._pools[0])
        self._unpark(orders.rulings)
        if orders.block is not None:
            if orders.is_redone:
                self._deputy._reopen(orders.block[0])
            self._pools[0].queue.extend(self._open_block(*orders.block))

    def _wants_block(self) -> bool:
        # With a single block, all other workers would wait for its last item.
        has_room = len(self._open) + len(self._writing) < 2 or self._has_room()
        return all(pool.living for pool in self._pools) and self._pools[0].wants_jobs and has_room

    def _is_done(self) -> bool:
        return bool(self._new) or time.monotonic() >= self._until or (self._has_more and self._wants_block())

    def _may_write(self) -> bool:
        return super()._may_write() and time.monotonic() < self._until

    def _blame(self, node: str, error: str, files: Sequence[str], needs: Resources) -> bool:
        """End the turn. If the node is to blame, there is no other turn."""
        self._doubts.append((node, error, files, needs))
        self._until = -math.inf
        return False

    def _park(self, pool: Pool[Any, Any], worker: Worker[Any, Any], told: str) -> bool:
        """End the turn, because only the driver knows the other nodes."""
        if is_parked := super()._park(pool, worker, told):
            self._until = -math.inf
        return is_parked

    def _committed(self, block: int, told: Any) -> None:
        self._new.append((block, told))

    def _collect(self, worker: Worker[Any, Any], ref: ray.ObjectRef) -> Any:
        """Payloads come here at once, not when they are written. So the loss of another node spoils no block."""
        returned = worker.returned(ref)
        if worker.node != self._home:
            worker.payloads = [each if (value := ray.get(each)) is None else ray.put(value) for each in worker.payloads]
        return returned

    def _admit_blocks(self) -> None:
        """Blocks come with the orders."""

    def _staff(self, now: float) -> None:
        """The driver follows the cluster, and takes the blocks from a crew that lacks workers."""


def _collect_log() -> "SimpleQueue[logging.LogRecord]":
    lines: SimpleQueue[logging.LogRecord] = SimpleQueue()
    logger = logging.getLogger("faceloom")
    logger.addHandler(QueueHandler(lines))
    logger.setLevel(logging.INFO)
    return lines
