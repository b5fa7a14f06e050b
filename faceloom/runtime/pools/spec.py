"""What a command tells the engine about a pool of workers, and about each of their results."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Failure


@dataclass(frozen=True)
class PoolSpec[ItemT, ResultT]:
    """The description of one pool of workers.

    Attributes:
        name: The pool's name in messages and metrics.
        workers: The number of workers.
        create: Creates one actor.
        submit: Called as ``submit(actor, item, result, payload)`` with the result and payload from the previous pool,
            which are None in the first pool. It calls the actor, and returns references to the new result and the new
            payload, so that the engine can read the result without fetching the payload.
        max_parts: If set, an item may have up to this many parts, which are then processed, retried and recorded separately.
            Only the first pool may set it. The first reference from ``submit`` is then to a list of results, and the
            others are to their payloads. If there may be many parts, ``submit`` instead returns a stream, which
            yields the payloads and then the list of results. The number is then only an estimate for the memory budget.
        deadline_s: How long a call may take. A worker that has reported a download by then gets this time again.
        allow: Called as ``allow(actor, item)`` before ``submit``. It returns a reference to the seconds that are added
            to the deadline. It runs on the actor, because an item's size may be known only after opening it.
        recycle_after: The number of items after which a worker is replaced.
        needs: The resources that Ray reserves for each worker (CPU, GPU, ...). Messages name them if there is no room
            for a worker.
        close: Called on an actor without a job before it is stopped, so that it can remove its files.
    """

    name: str
    workers: int
    create: Callable[[], Any]
    submit: Callable[[Any, ItemT, ResultT | None, Ref | None], Any]
    max_parts: int | None = None
    deadline_s: float = math.inf
    allow: Callable[[Any, ItemT], Ref] | None = None
    recycle_after: int | None = None
    needs: Mapping[str, float] = field(default_factory=dict)
    close: Callable[[Any], Ref] | None = None
    attach: Callable[[ResultT, Ref], ResultT] | None = None
    """If set, the last payload belongs to the whole item, and this function returns the first result with a reference
    to it.
    """
    source: Callable[[ItemT], str | None] | None = None
    """Returns the URL that a worker must download for an item, or None.

    Items with the same URL go to the same node, unless other nodes would stay idle.
    """
    files: Callable[[ItemT], Sequence[str]] | None = None
    """Returns the files that a worker opens for an item. A node that cannot read them gets no work."""


@dataclass(frozen=True)
class Verdict:
    """The facts about a result that the engine acts on."""

    label: str
    """The outcome under which the result is counted, such as ``rejected: motion``. The part before a colon is its kind."""
    passed: bool
    """Whether the payload goes to the next pool or, from the last one, into the block."""
    suspicion: str | None = None
    """Where and why the item failed, if the worker may be to blame. The worker is then replaced."""
    needs_recycling: bool = False
    """Whether the worker uses so much memory that it should be replaced."""

    @classmethod
    def failed(cls, failure: Failure, needs_recycling: bool = False) -> "Verdict":
        """Return the verdict on a failed item. Its worker is suspected unless the item is certainly to blame."""
        suspicion = None if failure.of_item else f"{failure.stage} ({failure.error}: {failure.message})"
        return cls(f"failed: {failure.error}", passed=False, suspicion=suspicion, needs_recycling=needs_recycling)
