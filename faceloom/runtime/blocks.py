"""The engine's bookkeeping for the work in progress: blocks, their items, and the jobs that are in the pools."""

from dataclasses import dataclass, field

from faceloom.runtime.executor import Ref
from faceloom.runtime.pools.gpus import GpuLocation


@dataclass
class BlockItem[ItemT, ResultT]:
    """One item of a block, with the results and payloads that its parts have so far.

    Attributes:
        position: The item's index in its block.
        max_parts: The number of parts to assume while ``parts`` is unknown.
        parts: The number of parts, or None until it is known.
        results: The final results, by part index.
        payloads: The payloads of the parts that passed the last pool, by part index.
    """

    item: ItemT
    position: int
    max_parts: int
    parts: int | None = None
    results: dict[int, ResultT] = field(default_factory=dict)
    payloads: dict[int, Ref] = field(default_factory=dict)

    @property
    def decided(self) -> bool:
        """Whether every part has a result."""
        return self.parts == len(self.results)

    @property
    def num_payloads(self) -> int:
        """The number of this item's payloads that are in memory or may still be produced."""
        return (self.parts or self.max_parts) - len(self.results) + len(self.payloads)


@dataclass
class Block[ItemT, ResultT]:
    """A group of items that are written together.

    Its counts are updated incrementally, because they are read after every result.

    Attributes:
        cases: The record of each item, in order.
        num_pending: The number of items that still lack the result of a part.
        num_payloads: The number of payloads that are in memory or may still be produced.
    """

    number: int
    cases: list[BlockItem[ItemT, ResultT]]
    num_pending: int
    num_payloads: int

    @classmethod
    def of(cls, number: int, items: list[ItemT], max_parts: int) -> "Block[ItemT, ResultT]":
        """Create a block whose items have no results yet, and count as ``max_parts`` parts each until their parts are
        known.
        """
        cases: list[BlockItem[ItemT, ResultT]] = [
            BlockItem(item, position, max_parts) for position, item in enumerate(items)
        ]
        return cls(number, cases, len(items), max_parts * len(items))

    def divide(self, case: BlockItem[ItemT, ResultT], parts: int) -> None:
        """Record how many parts an item has."""
        self.num_payloads -= case.num_payloads
        case.parts = parts
        self.num_payloads += case.num_payloads

    def decide(self, case: BlockItem[ItemT, ResultT], part: int, result: ResultT, payload: Ref | None) -> None:
        """Record the result of a part and, if it passed the last pool, its payload."""
        self.num_payloads -= case.num_payloads
        case.results[part] = result
        if payload is not None:
            case.payloads[part] = payload
        self.num_payloads += case.num_payloads

        # The boolean counts as 1 if this was the item's last missing result.
        self.num_pending -= case.decided

    def restart(self, case: BlockItem[ItemT, ResultT]) -> BlockItem[ItemT, ResultT]:
        """Discard the results of an undecided item, and return the new record that replaces it. Jobs of the old record
        become stale.
        """
        self.num_payloads += case.max_parts - case.num_payloads
        self.cases[case.position] = BlockItem(case.item, case.position, case.max_parts)
        return self.cases[case.position]


@dataclass
class Job[ItemT, ResultT]:
    """One item, or one part of it, on its way through the worker pools.

    Attributes:
        case: The record of the job's item within its block.
        part: The index of the part.
        pool: The index of the job's current pool.
        losses: The number of workers of that pool whose loss is blamed on this job.
        nodes: The number of workers that were lost together with their node. The first few such losses count here
            instead of in ``losses``.
        result: The result from the previous pool, or None in the first pool.
        payload: The payload from the previous pool, or None in the first pool.
    """

    block: Block[ItemT, ResultT]
    case: BlockItem[ItemT, ResultT]
    part: int = 0
    pool: int = 0
    losses: int = 0
    nodes: int = 0
    result: ResultT | None = None
    payload: Ref | None = None
    failed_on: list[GpuLocation | None] = field(default_factory=list)
    """The GPU (or None) of each worker of the current pool that was lost on this job, whatever the cause."""
    full_disks: int = field(default=0, init=False)
    """How often the job was set aside because of a full disk."""
    disk_faults: int = field(default=0, init=False)
    """How often the job has met another disk fault."""

    @property
    def stale(self) -> bool:
        """Whether the job's item was restarted in the meantime, which makes this job's result useless."""
        return self.block.cases[self.case.position] is not self.case

    def advance(self, result: ResultT, payload: Ref) -> None:
        """Move the job to the next pool with the output of the current one, and reset its counts of lost workers."""
        self.pool = self.pool + 1
        self.result = result
        self.payload = payload
        self.losses = self.nodes = 0
        self.failed_on = []
