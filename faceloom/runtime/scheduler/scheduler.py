"""Schedule the blocks of a run over a cluster, from the driver.

The driver starts a node engine on each node that has room for the first pool. An engine asks for a block when its
workers run out of items, and the blocks of a lost engine are handed out again. If there are fewer blocks than nodes, or
fewer workers of a later pool, an engine gets the workers of several nodes.

The driver runs the engine itself where node engines do not help: on a single node, for just a few blocks, when no node
engine gets its workers, and for a block with which several node engines were lost. Such a block is a *suspect*, because
one of its items may be bringing nodes down.

From :class:`Engine` come ``specs`` (the description of each pool, with its number of ``workers`` and the resources that
one ``needs``), ``staffing`` (whose ``sizes`` computes those numbers), ``pools`` (the driver's own workers), ``judge``
(which decides on jobs that met a full disk) and ``resized`` (when the cluster was last surveyed; setting it to minus
infinity forces a new survey).
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from logging import getLogger
from typing import Any, cast

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.host.messages.wait_reasons import set_wait_reason
from faceloom.runtime.call_errors import reason
from faceloom.runtime.engine import (
    FINAL_WRITE_TIMEOUT_S,
    RESIZE_INTERVAL_S,
    TICK_S,
    Engine,
    wait_for_any,
)
from faceloom.runtime.executor import Ref, Remote, list_nodes
from faceloom.runtime.jobs.lease import check_held_leases
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.bars import MAX_BAR_S
from faceloom.runtime.nodes.full_disk import FullDiskRuling
from faceloom.runtime.nodes.placement import AutoscalerDemand, list_checked_nodes
from faceloom.runtime.nodes.roster import (
    Resources,
    bar_node,
    blame_node,
    can_host_worker,
    list_barred_nodes,
    record_work_started,
)
from faceloom.runtime.pools.pool import CannotStaff
from faceloom.runtime.pools.staffing import LOADING_MESSAGE, LOADING_TIMEOUT_S, SLOW_START_S
from faceloom.runtime.scheduler.block_queue import BlockQueue, NumberedBlock
from faceloom.runtime.scheduler.node_engine import (
    MAX_TURN_S,
    DelegableProcedure,
    NodeEngine,
    NodeEngineSpec,
    TurnOrders,
    TurnReport,
)
from faceloom.runtime.scheduler.totals import add_report_counts, subtract_uncommitted, update_live_progress
from faceloom.runtime.scheduler.worker_slots import WorkerSlots, allocate_worker_slots, divide_worker_slots
from faceloom.storage.transfers import current

logger = getLogger(__name__)

_MIN_BLOCKS_TO_DISTRIBUTE = 4
_NODE_TIMEOUT_S = 600.0
"""How long to wait for a node engine to answer or to reach its storage, and for any engine to get its workers.

After giving up on the node engines, the driver works alone for the same time.
"""
_MAX_CONSECUTIVE_LOSSES = 3
"""A node is barred once this many of its engines in a row were lost."""
_CREW = Remote(NodeEngine)
"""The Ray actor class of a node engine."""


@dataclass(eq=False)
class _NodeEngineHandle:
    """The driver's record of one node engine.

    Attributes:
        home: The id of the engine's node.
        called_at: When its latest turn began, on the monotonic clock.
        share: For each pool, how many workers it may have on each node.
        blocks: The items of its uncommitted blocks, by block number.
        last: Its latest report, or None before the first.
        rulings: The decisions on its jobs that met a full disk, to be sent with the next turn.
    """

    home: str
    actor: Any
    called_at: float = 0.0
    stuck_s: float = 0.0
    """How long it has been stuck. This is counted in turns, so that time in which the driver stood still does not count."""
    share: WorkerSlots = ()
    blocks: dict[int, list[Any]] = field(default_factory=dict)
    last: TurnReport | None = None
    rulings: Sequence[FullDiskRuling] = ()

    @property
    def is_staffed(self) -> bool:
        """Whether each of its pools had a worker at its latest report."""
        return self.last is not None and all(self.last.progress.workers.values())

    @property
    def is_waiting(self) -> bool:
        """Whether it last reported that it is waiting for something, such as its storage."""
        return self.last is not None and bool(self.last.waiting)

    @property
    def is_well(self) -> bool:
        """Whether it has workers in each pool and is not waiting for anything."""
        return self.is_staffed and not self.is_waiting


class BlockScheduler[ItemT, ResultT](Engine[ItemT, ResultT]):
    """An :class:`Engine` that hands its blocks to node engines where that helps, and otherwise processes them itself.

    Args:
        make_node_procedure: Creates the copy of ``procedure`` that the node engines get. Further arguments go to
            :class:`Engine`.
    """

    def __init__(
        self,
        procedure: DelegableProcedure,
        *arguments: Any,
        make_node_procedure: Callable[[], DelegableProcedure],
        **options: Any,
    ) -> None:
        super().__init__(procedure, *arguments, **options)
        self._deputy = make_node_procedure
        self._deck = BlockQueue(self.blocks)
        """The blocks that nobody is working on. ``count(n)`` counts them up to ``n``, without the suspects."""
        self._demand = AutoscalerDemand()
        self._engines_by_home: dict[str, _NodeEngineHandle] = {}
        self._turns: dict[Ref, _NodeEngineHandle] = {}
        """The engines that are taking a turn, by the reference of that call."""
        self._leaving: dict[Ref, _NodeEngineHandle] = {}
        """The engines that are shutting down, by the reference of that call."""
        self._cluster: dict[str, Resources] = {}
        """The resources of each node that may work."""
        self._seats: WorkerSlots = ()
        """For each pool, the number of seats on each node."""
        self._consecutive_losses: Counter[str] = Counter()
        self._must_work_alone = False
        """Whether a node has failed that could not be barred, so that the driver's own engine must take over."""
        self._alone_until = -math.inf
        """The time on the monotonic clock before which no node engines are started again."""
        self._shortage: str | None = None

    def run(self) -> None:
        """Process all blocks, switching between node engines and the driver's own engine as the cluster allows.

        This raises the same errors as :meth:`Engine.run`.
        """
        while True:
            # The pools exist already if the caller has started the workers in advance, and those are then used.
            if not self.pools and self._can_distribute():
                self._schedule_blocks()
                self._alone_until = time.monotonic() + _NODE_TIMEOUT_S
            else:
                # Let the base class process blocks until this iterator ends. It kills its workers when it returns.
                self.blocks = self._iter_local_blocks()
                self.all_opened = False
                super().run()
                self.pools = []
            if not self._deck.count(1) and not self._deck.suspects:
                return

    def _can_distribute(self) -> bool:
        """Return whether to use node engines now: there are several nodes, seats for every pool, and enough blocks.

        It is False for a while after node engines were last used.
        """
        if time.monotonic() < self._alone_until:
            return False
        self._survey_cluster()
        return (
            len(self._cluster) > 1
            and all(self._seats)
            and self._deck.count(_MIN_BLOCKS_TO_DISTRIBUTE) == _MIN_BLOCKS_TO_DISTRIBUTE
        )

    def _iter_local_blocks(self) -> Iterator[NumberedBlock]:
        """Yield blocks for the driver's own engine, beginning with the suspect ones, until node engines can take over."""
        while self._deck.suspects:
            yield self._deck.suspects.pop()
        while (block := self._deck.pop_block()) is not None:
            yield block
            if self.nodes > 1 and self._can_distribute():
                return

    def _survey_cluster(self) -> None:
        """Update the list of usable nodes, the sizes of the pools and their seats for the current cluster."""
        previous_nodes = self._cluster or list_nodes()
        self._cluster = list_checked_nodes(*(spec.needs for spec in self.specs), wait_s=self.wait_s)
        if previous_nodes != self._cluster and self.staffing.sizes is not None:
            with suppress(UserError):  # Too few resources are left, so keep asking for the old sizes.
                sizes = self.staffing.sizes(self.count_resources())
                self.specs = [replace(spec, workers=size) for spec, size in zip(self.specs, sizes, strict=True)]
        needs = [spec.needs for spec in self.specs]
        sizes = [spec.workers for spec in self.specs]
        self._seats = allocate_worker_slots(self._cluster, needs, sizes)

    def _schedule_blocks(self) -> None:
        """Hand out blocks to node engines until none is left, or until the engines cannot do the work. Then stop them
        all.
        """
        engine_spec = ray.put(NodeEngineSpec(self._deputy(), self.specs, self.item_mib, self.where, current().config))
        now = time.monotonic()
        unstaffed_s = 0.0
        self.resized = -math.inf
        self._must_work_alone = False
        self.suspensions.start()
        try:
            while self._deck.count(1) or any(engine.blocks for engine in self._engines_by_home.values()):
                if any(engine.is_staffed for engine in self._engines_by_home.values()):
                    unstaffed_s = 0.0
                if now - self.resized >= RESIZE_INTERVAL_S or not self._engines_by_home:
                    self.resized = now
                    self._drop_unresponsive_engines(now)
                    self._rebalance_engines(engine_spec)
                if (
                    not self._engines_by_home
                    or self._must_work_alone
                    or unstaffed_s >= min(_NODE_TIMEOUT_S, self.wait_s)
                ):
                    return

                self._give_turns()
                if now - self.ticked >= TICK_S:
                    self.ticked = now
                    self._report_cluster_progress(unstaffed_s)

                # Limit each step of `unstaffed_s`, so that time in which the driver stood still hardly counts.
                ended_calls, pending_calls = wait_for_any([*self._turns, *self._leaving])
                unstaffed_s += min(time.monotonic() - now, MAX_TURN_S)
                now = time.monotonic()
                for call in (
                    ended_calls + ray.wait(pending_calls, num_returns=len(pending_calls), timeout=0)[0]
                    if pending_calls
                    else ended_calls
                ):
                    self._handle_turn_result(call)
            self._report_cluster_progress(0.0)
        finally:
            self.suspensions.stop()
            self._stop_all_engines()

    def _rebalance_engines(self, engine_spec: Ref) -> None:
        """Stop the engines on barred nodes, start as many as can have blocks and workers, and divide the seats among
        them.
        """
        self._survey_cluster()
        self._request_missing_nodes()
        for home in self._engines_by_home.keys() & list_barred_nodes():
            self._kill_engine(self._engines_by_home[home])

        # Each engine needs a block, and a seat in each later pool. New engines go to the nodes with the most seats.
        first_pool_seats, *later_pool_seats = self._seats
        num_blocks = self._deck.count(len(first_pool_seats)) + sum(
            bool(engine.blocks) for engine in self._engines_by_home.values()
        )
        num_engines = min([num_blocks, *(sum(seats.values()) for seats in later_pool_seats)])
        vacant_nodes = sorted(
            first_pool_seats.keys() - self._engines_by_home.keys(), key=lambda node: (-first_pool_seats[node], node)
        )
        for node in vacant_nodes[: max(0, num_engines - len(self._engines_by_home))]:
            on_node = ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(node, soft=False)
            self._engines_by_home[node] = _NodeEngineHandle(
                node, _CREW.options(num_cpus=0, scheduling_strategy=on_node).remote(engine_spec, node)
            )

        if shares := {home: engine.share for home, engine in self._engines_by_home.items()}:
            for home, share in divide_worker_slots([first_pool_seats, *later_pool_seats], shares).items():
                self._engines_by_home[home].share = share

    def _request_missing_nodes(self) -> None:
        """Ask the autoscaler for room for the workers that have no seat, and report the shortage."""
        num_unseated = [spec.workers - sum(seats.values()) for spec, seats in zip(self.specs, self._seats, strict=True)]
        short_pools = [(spec, count) for spec, count in zip(self.specs, num_unseated, strict=True) if count]
        self._demand.request_nodes(
            [(spec.needs, count) for spec, count in short_pools if self._deck.count(1)], self._cluster
        )
        summary = " and ".join(
            f"{count} of {pluralize(spec.workers, f'{spec.name} worker')}" for spec, count in short_pools
        )
        shortage = f"requesting more nodes: the cluster has no capacity for {summary}" if short_pools else None
        if shortage and shortage != self._shortage:
            logger.info(shortage)
        set_wait_reason(self, shortage)
        self._shortage = shortage

    def _drop_unresponsive_engines(self, now: float) -> None:
        """Treat the engines whose turn has lasted far too long as lost."""
        for engine in list(self._turns.values()):
            if self.suspensions.count_running_s(engine.called_at, now) >= _NODE_TIMEOUT_S:
                self._handle_lost_engine(engine, f"it did not respond for {_NODE_TIMEOUT_S:g} s")

    def _give_turns(self) -> None:
        """Start a turn for each engine that has none, with a new block if it wants one. Dismiss engines for which no
        work is left.
        """
        busy_engines = set(self._turns.values())
        for engine in [engine for engine in self._engines_by_home.values() if engine not in busy_engines]:
            if (block := self._deck.pop_block() if engine.last and engine.last.wants_block else None) is not None:
                engine.blocks[block[0]] = block[1]
            has_more = bool(self._deck.count(1))
            if not engine.blocks and not has_more:  # Its nodes go to the engines that still have work.
                self._leaving[engine.actor.leave.remote()] = self._forget_engine(engine)
                continue

            # Divide the memory budget in proportion to the seats of the first pool.
            held_mib = self.held_mib * sum(engine.share[0].values()) / max(1, sum(self._seats[0].values()))

            # A block that an engine has lost before may have left files behind.
            is_redone = block is not None and block[0] in self._deck.losses
            orders = TurnOrders(engine.share, held_mib, block, is_redone, has_more, engine.rulings)

            # An engine may write during its turn, so raise if another driver has taken over the lock on the output.
            check_held_leases()
            engine.called_at = time.monotonic()
            self._turns[engine.actor.take_turn.remote(orders)] = engine

    def _handle_turn_result(self, call: Ref) -> None:
        """Handle an engine's finished turn or shutdown: take in its report, and stop the engine if it cannot do its work."""
        if call in self._leaving:
            ray.kill(self._leaving.pop(call).actor)
            return
        engine = self._turns.pop(call)
        try:
            report: TurnReport = ray.get(call)
        except (
            ray.exceptions.RayTaskError
        ):  # An engine reports expected errors in `report.error`, so this one is unexpected.
            raise
        except ray.exceptions.RayError as error:
            self._handle_lost_engine(engine, reason(error))
            return

        # Find out whether a node, rather than an item, caused the failures of this turn. `lacks` lists the jobs that
        # met a full disk, and ruling on them may bar their nodes. `doubts` lists errors such as a missing file, for
        # which `blame_node` examines the node and returns whether to redo the item.
        engine.rulings = self.judge.make_rulings(report.lacks)
        is_unfit = any(event.node in list_barred_nodes() for event in report.lacks)
        is_unfit = is_unfit or any(blame_node(*doubt) for doubt in report.doubts)
        for record in () if is_unfit else report.log:  # The log of an unfit engine would wrongly blame the items.
            if (record_logger := getLogger(record.name)).isEnabledFor(record.levelno):
                record_logger.handle(record)

        add_report_counts(self.progress, engine.last, report)
        engine.last = report
        for block, write_result in report.committed:
            # The set-up has now proved to work, so the run waits instead of ending if all suitable nodes become barred.
            record_work_started()
            del engine.blocks[block], self._consecutive_losses[engine.home]
            self.procedure.committed(block, write_result)

        if is_unfit:
            self._kill_engine(engine)
            self.resized = -math.inf
        elif isinstance(report.error, CannotStaff):
            # One of the engine's pools cannot get any worker. `preferred_node` is the node on which the last one should
            # have started, if that is known.
            self._handle_lost_engine(
                engine, f"cannot work: {report.error}", broken_node=report.error.preferred_node or engine.home
            )
        elif report.error is not None:
            raise report.error
        else:
            self._relieve_if_stuck(engine, report)

    def _relieve_if_stuck(self, engine: _NodeEngineHandle, report: TurnReport) -> None:
        """Take the blocks away from an engine that has long lacked workers or its storage, if other nodes may do better."""
        # Other nodes may do better if another engine is well, or if this is the only engine and other nodes have seats.
        # If all of several engines are waiting, the fault is unlikely to lie with one node.
        is_only_engine_waiting = len(self._engines_by_home) == 1 and len(self._seats[0]) > 1 and engine.is_waiting
        is_stuck = (
            engine.blocks
            and not engine.is_well
            and (is_only_engine_waiting or any(other_engine.is_well for other_engine in self._engines_by_home.values()))
        )
        engine.stuck_s = engine.stuck_s + MAX_TURN_S if is_stuck and not report.committed else 0.0
        if engine.is_waiting and engine.stuck_s >= _NODE_TIMEOUT_S:
            self._handle_lost_engine(engine, f"is still {report.waiting[0]}", broken_node=engine.home)
        elif not engine.is_waiting and engine.stuck_s >= LOADING_TIMEOUT_S:
            self._handle_lost_engine(engine, f"one of its pools has had no worker for {LOADING_TIMEOUT_S:g} s")

    def _handle_lost_engine(self, engine: _NodeEngineHandle, message: str, broken_node: str | None = None) -> None:
        """Kill an engine that has failed and requeue its blocks. Bar its node if this keeps happening.

        Args:
            message: What happened. With a broken node, it must read as the continuation of that node's name.
            broken_node: A node that is to blame, and is barred at once.
        """
        blocks_text = pluralize(len(engine.blocks), "block")
        self._kill_engine(engine)
        self._consecutive_losses[engine.home] += 1
        if broken_node:
            self._bar(broken_node, message)
        elif self._consecutive_losses[engine.home] >= _MAX_CONSECUTIVE_LOSSES and engine.home in list_nodes():
            self._bar(engine.home, f"has failed {_MAX_CONSECUTIVE_LOSSES} times in a row: {message}")
        elif engine.blocks:
            logger.warning(
                "the work of a node was lost: %s; redoing %s", message, blocks_text, extra={"node": engine.home}
            )

    def _bar(self, node: str, message: str) -> None:
        """Bar a failing node for the longest period, because the node check may not detect its fault.

        If a pool cannot do without the node, the driver's own engine takes over instead.
        """
        other_resources = [resources for other_node, resources in list_checked_nodes().items() if other_node != node]
        is_dispensable = all(
            any(can_host_worker(resources, spec.needs) for resources in other_resources) for spec in self.specs
        )
        self.resized = -math.inf
        if not (is_dispensable and bar_node(node, message, pause_s=MAX_BAR_S)):
            logger.warning("the work of a node was lost: it %s", message, extra={"node": node})
            self._must_work_alone = node in list_nodes() or self._must_work_alone

    def _kill_engine(self, engine: _NodeEngineHandle) -> None:
        """Kill an engine, count its running jobs as lost and retried, and requeue its blocks."""
        ray.kill(engine.actor)  # its workers and writers end with it
        if engine.last is not None:
            for pool, num_busy in engine.last.progress.in_work.items():
                self.progress.losses += Counter({f"{pool}: NodeLost": num_busy})
                self.progress.retries += Counter({pool: num_busy})
        self._forget_engine(engine)

    def _forget_engine(self, engine: _NodeEngineHandle) -> _NodeEngineHandle:
        """Forget an engine, requeue its blocks, and subtract their progress. Return the engine's record."""
        self._turns = {call: other_engine for call, other_engine in self._turns.items() if other_engine is not engine}
        self._deck.requeue(engine.blocks.items())

        # Tell the procedure that files of these blocks may already exist.
        for block in engine.blocks:
            cast(DelegableProcedure, self.procedure).reopen(block)
        if engine.last is not None:
            subtract_uncommitted(self.progress, engine.last)
        return self._engines_by_home.pop(engine.home)

    def _stop_all_engines(self) -> None:
        """Withdraw the requests for nodes, give the engines time to finish their writes, and then kill them."""
        self._demand.withdraw()

        # Clear the two messages that `faceloom status` shows: the shortage of nodes, and what the engines wait for. The
        # first argument is only a key.
        set_wait_reason(self, None)
        set_wait_reason(self._deck, None)
        for engine in list(self._engines_by_home.values()):
            if engine.blocks or engine not in self._turns.values():
                self._leaving[engine.actor.leave.remote()] = engine
            else:  # it is still starting
                ray.kill(engine.actor)
            self._forget_engine(engine)
        try:
            if self._leaving:
                ray.wait(
                    list(self._leaving), num_returns=len(self._leaving), timeout=MAX_TURN_S + FINAL_WRITE_TIMEOUT_S
                )
        finally:
            while self._leaving:
                ray.kill(self._leaving.popitem()[1].actor)

    def _report_cluster_progress(self, unstaffed_s: float) -> None:
        """Update the progress from the engines' latest reports, and pass it to the ``report`` callback.

        Args:
            unstaffed_s: How long no engine has had a worker in each of its pools.
        """
        progress = self.progress
        reports = [engine.last for engine in self._engines_by_home.values() if engine.last]
        update_live_progress(progress, [spec.name for spec in self.specs], reports)
        progress.blocks_open = sum(len(engine.blocks) for engine in self._engines_by_home.values())
        previous_reasons = progress.waiting
        progress.waiting = {}
        for spec, seats in zip(self.specs, self._seats, strict=True):
            min_workers = min((report.progress.workers[spec.name] for report in reports), default=0)
            if not seats or (unstaffed_s >= SLOW_START_S and not min_workers):
                self.staffing.report_waiting(
                    spec.name,
                    LOADING_MESSAGE if seats else "no node has enough free resources for it",
                    previous_reasons,
                )
        set_wait_reason(self._deck, next((line for report in reports for line in report.waiting), None))
        self.report(progress)
