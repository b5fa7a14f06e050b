"""The state of a run: its open blocks, what is known about each item, and the jobs in progress."""

from dataclasses import dataclass, field
from typing import Generic, TypeVar

import ray

from faceloom.runtime._gpus import GpuLocation

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")


@dataclass
class Case(Generic[ItemT, ResultT]):
    """One item of a block, with the results and payloads of its parts so far.

    ``parts`` is None until their number is known. Meanwhile, it counts as ``most``.
    """

    item: ItemT
    position: int
    most: int
    parts: int | None = None
    results: dict[int, ResultT] = field(default_factory=dict)
    payloads: dict[int, ray.ObjectRef] = field(default_factory=dict)

    @property
    def decided(self) -> bool:
        """Whether every part has a result."""
        return self.parts == len(self.results)

    @property
    def held(self) -> int:
        """How many payloads are in memory, or may still be produced."""
        return (self.parts or self.most) - len(self.results) + len(self.payloads)


@dataclass
class Block(Generic[ItemT, ResultT]):
    """One block. Its counts are updated rather than recomputed, because they are read with every result."""

    number: int
    cases: list[Case[ItemT, ResultT]]
    undecided: int
    held: int

    @classmethod
    def of(cls, number: int, items: list[ItemT], most: int) -> "Block[ItemT, ResultT]":
        """Create a block whose items have no results yet."""
        cases: list[Case[ItemT, ResultT]] = [Case(item, position, most) for position, item in enumerate(items)]
        return cls(number, cases, len(items), most * len(items))

    def divide(self, case: Case[ItemT, ResultT], parts: int) -> None:
        """Record how many parts an item has."""
        self.held -= case.held
        case.parts = parts
        self.held += case.held

    def decide(self, case: Case[ItemT, ResultT], part: int, result: ResultT, payload: ray.ObjectRef | None) -> None:
        """Record the result of a part and, if it passed the last pool, its payload."""
        self.held -= case.held
        case.results[part] = result
        if payload is not None:
            case.payloads[part] = payload
        self.held += case.held
        self.undecided -= case.decided

    def restart(self, case: Case[ItemT, ResultT]) -> Case[ItemT, ResultT]:
        """Replace the case of an undecided item by a new one, and return that. Jobs of the old case become stale."""
        self.held += case.most - case.held
        self.cases[case.position] = Case(case.item, case.position, case.most)
        return self.cases[case.position]


@dataclass
class Job(Generic[ItemT, ResultT]):
    """One item, or one part of it, on its way through the pools.

    ``losses`` counts the workers of its current pool that were lost while working on it. The first few that were lost
    together with their node count in ``nodes`` instead.
    """

    block: Block[ItemT, ResultT]
    case: Case[ItemT, ResultT]
    part: int = 0
    pool: int = 0
    losses: int = 0
    nodes: int = 0
    result: ResultT | None = None
    payload: ray.ObjectRef | None = None
    failed_on: list[GpuLocation | None] = field(default_factory=list)
    """The GPU of each worker that was lost, whoever was to blame."""
    _full_disks: int = field(default=0, init=False)
    """How often it has met a full disk."""

    @property
    def stale(self) -> bool:
        """Whether its item was restarted in the meantime, which makes the result of this job useless."""
        return self.block.cases[self.case.position] is not self.case

    def advance(self, result: ResultT, payload: ray.ObjectRef) -> None:
        """Move to the next pool, with the result and payload of the current one."""
        self.pool = self.pool + 1
        self.result = result
        self.payload = payload
        self.losses = self.nodes = 0
        self.failed_on = []
