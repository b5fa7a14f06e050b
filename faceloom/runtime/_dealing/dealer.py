"""The driver's part on a cluster: it starts a crew on each node that has room for the first pool, and deals out blocks.

A crew asks for a block when its workers run out of items. The blocks of a lost crew are dealt again. With fewer blocks than
nodes, or fewer workers of a later pool, a crew has the workers of several nodes.

The driver runs the engine itself where crews are of no use: on one node, for a few blocks, when no crew gets its workers,
and for a block with which several crews were lost.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from logging import getLogger
from typing import Any, cast

import ray
from ray.exceptions import RayError, RayTaskError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.host._waiting import set_wait_reason
from faceloom.runtime._dealing.crew import (
    MAX_TURN_S,
    DelegableProcedure,
    NodeEngine,
    NodeEngineSpec,
    TurnOrders,
    TurnReport,
)
from faceloom.runtime._dealing.deck import BlockQueue, NumberedBlock
from faceloom.runtime._dealing.shares import WorkerSlots, allocate_worker_slots, divide_worker_slots
from faceloom.runtime._dealing.totals import add_report_counts, subtract_uncommitted, update_live_progress
from faceloom.runtime._nodes.bars import MAX_BAR_S
from faceloom.runtime._nodes.placing import AutoscalerDemand, Resources, list_checked_nodes, list_nodes
from faceloom.runtime._nodes.room import FullDiskRuling
from faceloom.runtime._nodes.roster import bar_node, blame_node, can_host_worker, list_barred_nodes, record_work_started
from faceloom.runtime.blocks import ItemT, ResultT
from faceloom.runtime.engine import (
    _FINAL_WRITE_TIMEOUT_S,
    _LOADING_MESSAGE,
    _LOADING_TIMEOUT_S,
    _RESIZE_INTERVAL_S,
    _SLOW_START_S,
    _TICK_S,
    Engine,
    _wait_for_any,
)
from faceloom.runtime.lease import _check_held_leases
from faceloom.runtime.pool import _CannotStaff
from faceloom.runtime.ray_errors import reason
from faceloom.storage.transfers import current

logger = getLogger("faceloom.engine")

_FEW_BLOCKS = 4
_PATIENCE_S = 600.0
"""For a crew to answer, and for any crew to have its workers. The driver then works alone for as long."""
_STRIKES = 3
"""A node is barred after so many of its crews in a row were lost."""
_CREW: Any = ray.remote(NodeEngine)


@dataclass(eq=False)
class _Hand:
    """A crew as the driver knows it."""

    home: str
    actor: Any
    called_at: float = 0.0
    stuck_s: float = 0.0
    """Counted in turns, so that the time in which the driver stood still does not count."""
    share: WorkerSlots = ()
    blocks: dict[int, list[Any]] = field(default_factory=dict)
    last: TurnReport | None = None
    rulings: Sequence[FullDiskRuling] = ()

    @property
    def is_staffed(self) -> bool:
        return self.last is not None and all(self.last.progress.workers.values())

    @property
    def is_waiting(self) -> bool:
        return self.last is not None and bool(self.last.waiting)

    @property
    def is_well(self) -> bool:
        return self.is_staffed and not self.is_waiting


class BlockScheduler(Engine[ItemT, ResultT]):
    """An engine that leaves its blocks to crews where it can. They get the procedure that ``deputy`` makes."""

    def __init__(
        self, procedure: DelegableProcedure, *arguments: Any, deputy: Callable[[], DelegableProcedure], **options: Any
    ) -> None:
        super().__init__(procedure, *arguments, **options)
        self._deputy, self._deck, self._demand = deputy, BlockQueue(self._blocks), AutoscalerDemand()
        self._hands: dict[str, _Hand] = {}
        self._turns: dict[ray.ObjectRef, _Hand] = {}
        self._leaving: dict[ray.ObjectRef, _Hand] = {}
        self._cluster: dict[str, Resources] = {}
        self._seats: WorkerSlots = ()
        self._strikes: Counter[str] = Counter()
        self._is_spent = False
        """Whether a node has failed that could not be barred."""
        self._alone_until = -math.inf
        self._shortage: str | None = None

    def run(self) -> None:
        """As :meth:`Engine.run`."""
        while True:
            if not self._pools and self._can_deal():
                self._schedule_blocks()
                self._alone_until = time.monotonic() + _PATIENCE_S
            else:
                self._blocks = self._draw_own()
                self._all_opened = False
                super().run()
                self._pools = []
            if not self._deck.count(1) and not self._deck.suspects:
                return

    def _can_deal(self) -> bool:
        if time.monotonic() < self._alone_until:
            return False
        self._survey_cluster()
        return len(self._cluster) > 1 and all(self._seats) and self._deck.count(_FEW_BLOCKS) == _FEW_BLOCKS

    def _draw_own(self) -> Iterator[NumberedBlock]:
        """The blocks for the driver's own engine. They end when crews can take over."""
        while self._deck.suspects:
            yield self._deck.suspects.pop()
        while (block := self._deck.pop_block()) is not None:
            yield block
            if self._nodes > 1 and self._can_deal():
                return

    def _survey_cluster(self) -> None:
        """Find the sizes of the pools and their seats, for the cluster as it is now."""
        before = self._cluster or list_nodes()
        self._cluster = list_checked_nodes(*(spec.needs for spec in self._specs), wait_s=self._wait_s)
        if before != self._cluster and self._sizes is not None:
            with suppress(UserError):  # too little is left; the old sizes are asked for
                sizes = self._sizes(self._count_resources())
                self._specs = [replace(spec, workers=size) for spec, size in zip(self._specs, sizes, strict=True)]
        needs = [spec.needs for spec in self._specs]
        sizes = [spec.workers for spec in self._specs]
        self._seats = allocate_worker_slots(self._cluster, needs, sizes)

    def _schedule_blocks(self) -> None:
        """Deal until no block is left, or no crew gets its workers."""
        brief = ray.put(NodeEngineSpec(self._deputy(), self._specs, self._item_mib, self._where, current().config))
        now = time.monotonic()
        unstaffed_s = 0.0
        self._resized = -math.inf
        self._is_spent = False
        try:
            while self._deck.count(1) or any(hand.blocks for hand in self._hands.values()):
                if any(hand.is_staffed for hand in self._hands.values()):
                    unstaffed_s = 0.0
                if now - self._resized >= _RESIZE_INTERVAL_S or not self._hands:
                    self._resized = now
                    self._drop_silent(now)
                    self._regroup(brief)
                if not self._hands or self._is_spent or unstaffed_s >= min(_PATIENCE_S, self._wait_s):
                    return
                self._give_turns()
                if now - self._ticked >= _TICK_S:
                    self._ticked = now
                    self._show_crews(unstaffed_s)
                ended, others = _wait_for_any([*self._turns, *self._leaving])
                unstaffed_s += min(time.monotonic() - now, MAX_TURN_S)
                now = time.monotonic()
                for call in ended + ray.wait(others, num_returns=len(others), timeout=0)[0] if others else ended:
                    self._handle_turn_result(call)
            self._show_crews(0.0)
        finally:
            self._disband()

    def _regroup(self, brief: ray.ObjectRef) -> None:
        """Start the crews that can have blocks and workers, and divide the seats among all."""
        self._survey_cluster()
        self._ask_for_lacking()
        for home in self._hands.keys() & list_barred_nodes():
            self._give_back(self._hands[home])
        usable, *later = self._seats
        blocks = self._deck.count(len(usable)) + sum(bool(hand.blocks) for hand in self._hands.values())
        wanted = min([blocks, *(sum(seats.values()) for seats in later)])
        vacant = sorted(usable.keys() - self._hands.keys(), key=lambda node: (-usable[node], node))
        for node in vacant[: max(0, wanted - len(self._hands))]:
            there = NodeAffinitySchedulingStrategy(node, soft=False)
            self._hands[node] = _Hand(node, _CREW.options(num_cpus=0, scheduling_strategy=there).remote(brief, node))
        if shares := {home: hand.share for home, hand in self._hands.items()}:
            for home, share in divide_worker_slots([usable, *later], shares).items():
                self._hands[home].share = share

    def _ask_for_lacking(self) -> None:
        counts = [spec.workers - sum(seats.values()) for spec, seats in zip(self._specs, self._seats, strict=True)]
        lacking = [(spec, count) for spec, count in zip(self._specs, counts, strict=True) if count]
        self._demand.request_nodes(
            [(spec.needs, count) for spec, count in lacking if self._deck.count(1)], self._cluster
        )
        told = " and ".join(f"{count} of {pluralize(spec.workers, f'{spec.name} worker')}" for spec, count in lacking)
        shortage = f"asking for nodes: the cluster has no room for {told}" if lacking else None
        if shortage and shortage != self._shortage:
            logger.info(shortage)
        set_wait_reason(self, shortage)
        self._shortage = shortage

    def _drop_silent(self, now: float) -> None:
        for hand in [hand for hand in self._turns.values() if now - hand.called_at >= _PATIENCE_S]:
            self._lose(hand, f"it did not respond for {_PATIENCE_S:g} s")

    def _give_turns(self) -> None:
        working = set(self._turns.values())
        for hand in [hand for hand in self._hands.values() if hand not in working]:
            if (block := self._deck.pop_block() if hand.last and hand.last.wants_block else None) is not None:
                hand.blocks[block[0]] = block[1]
            has_more = bool(self._deck.count(1))
            if not hand.blocks and not has_more:  # its nodes go to the crews that still have work
                self._leaving[hand.actor.leave.remote()] = self._remove(hand)
                continue
            held_mib = self._held_mib * sum(hand.share[0].values()) / max(1, sum(self._seats[0].values()))
            is_redone = block is not None and block[0] in self._deck.losses
            orders = TurnOrders(hand.share, held_mib, block, is_redone, has_more, hand.rulings)
            _check_held_leases()
            hand.called_at = time.monotonic()
            self._turns[hand.actor.take_turn.remote(orders)] = hand

    def _handle_turn_result(self, call: ray.ObjectRef) -> None:
        if call in self._leaving:
            ray.kill(self._leaving.pop(call).actor)
            return
        hand = self._turns.pop(call)
        try:
            report: TurnReport = ray.get(call)
        except RayTaskError:
            raise
        except RayError as error:
            self._lose(hand, reason(error))
            return
        hand.rulings = self._judge.make_rulings(report.lacks)
        is_unfit = any(lack.node in list_barred_nodes() for lack in report.lacks)
        is_unfit = is_unfit or any(blame_node(*doubt) for doubt in report.doubts)
        for line in () if is_unfit else report.log:  # it would blame the items
            if (own := getLogger(line.name)).isEnabledFor(line.levelno):
                own.handle(line)
        add_report_counts(self._progress, hand.last, report)
        hand.last = report
        for block, told in report.committed:
            record_work_started()
            del hand.blocks[block], self._strikes[hand.home]
            self._procedure.committed(block, told)
        if is_unfit:
            self._give_back(hand)
            self._resized = -math.inf
        elif isinstance(report.error, _CannotStaff):
            self._lose(hand, f"cannot work: {report.error}", broken=report.error.seat or hand.home)
        elif report.error is not None:
            raise report.error
        else:
            self._relieve_if_stuck(hand, report)

    def _relieve_if_stuck(self, hand: _Hand, report: TurnReport) -> None:
        """Take the blocks from a crew that lacks workers or its storage, if other nodes may do better."""
        is_last = len(self._hands) == 1 and len(self._seats[0]) > 1 and hand.is_waiting
        is_stuck = hand.blocks and not hand.is_well and (is_last or any(each.is_well for each in self._hands.values()))
        hand.stuck_s = hand.stuck_s + MAX_TURN_S if is_stuck and not report.committed else 0.0
        if hand.is_waiting and hand.stuck_s >= _PATIENCE_S:
            self._lose(hand, f"is still {report.waiting[0]}", broken=hand.home)
        elif not hand.is_waiting and hand.stuck_s >= _LOADING_TIMEOUT_S:
            self._lose(hand, f"one of its pools has had no worker for {_LOADING_TIMEOUT_S:g} s")

    def _lose(self, hand: _Hand, told: str, broken: str | None = None) -> None:
        """End a crew that has failed. With a ``broken`` node, ``told`` follows the name of that."""
        again = pluralize(len(hand.blocks), "block")
        self._give_back(hand)
        self._strikes[hand.home] += 1
        if broken:
            self._bar(broken, told)
        elif self._strikes[hand.home] >= _STRIKES and hand.home in list_nodes():
            self._bar(hand.home, f"has lost its work {_STRIKES} times in a row: {told}")
        elif hand.blocks:
            logger.warning("the work of a node was lost: %s; redoing %s", told, again, extra={"node": hand.home})

    def _bar(self, node: str, told: str) -> None:
        """The check may not find this trouble, so the bar is long. On the last node, the driver's own engine tries."""
        others = [has for other, has in list_checked_nodes().items() if other != node]
        is_spare = all(any(can_host_worker(has, spec.needs) for has in others) for spec in self._specs)
        self._resized = -math.inf
        if not (is_spare and bar_node(node, told, pause_s=MAX_BAR_S)):
            logger.warning("the work of a node was lost: it %s", told, extra={"node": node})
            self._is_spent = node in list_nodes() or self._is_spent

    def _give_back(self, hand: _Hand) -> None:
        ray.kill(hand.actor)  # its workers and writers end with it
        if hand.last is not None:
            for pool, busy in hand.last.progress.in_work.items():
                self._progress.losses += Counter({f"{pool}: NodeLost": busy})
                self._progress.retries += Counter({pool: busy})
        self._remove(hand)

    def _remove(self, hand: _Hand) -> _Hand:
        """Forget a crew, and take its blocks back."""
        self._turns = {call: other for call, other in self._turns.items() if other is not hand}
        self._deck.requeue(hand.blocks.items())
        for block in hand.blocks:
            cast(DelegableProcedure, self._procedure)._reopen(block)
        if hand.last is not None:
            subtract_uncommitted(self._progress, hand.last)
        return self._hands.pop(hand.home)

    def _disband(self) -> None:
        self._demand.withdraw()
        set_wait_reason(self, None)
        set_wait_reason(self._deck, None)
        for hand in list(self._hands.values()):
            if hand.blocks or hand not in self._turns.values():
                self._leaving[hand.actor.leave.remote()] = hand
            else:  # it is still starting
                ray.kill(hand.actor)
            self._remove(hand)
        try:
            if self._leaving:
                ray.wait(
                    list(self._leaving), num_returns=len(self._leaving), timeout=MAX_TURN_S + _FINAL_WRITE_TIMEOUT_S
                )
        finally:
            while self._leaving:
                ray.kill(self._leaving.popitem()[1].actor)

    def _show_crews(self, unstaffed_s: float) -> None:
        progress = self._progress
        reports = [hand.last for hand in self._hands.values() if hand.last]
        update_live_progress(progress, [spec.name for spec in self._specs], reports)
        progress.blocks_open = sum(len(hand.blocks) for hand in self._hands.values())
        before = progress.waiting
        progress.waiting = {}
        for spec, seats in zip(self._specs, self._seats, strict=True):
            fewest = min((each.progress.workers[spec.name] for each in reports), default=0)
            if not seats or (unstaffed_s >= _SLOW_START_S and not fewest):
                self._report_waiting(spec.name, _LOADING_MESSAGE if seats else "no node has room for it", before)
        set_wait_reason(self._deck, next((line for report in reports for line in report.waiting), None))
        self._report(progress)
