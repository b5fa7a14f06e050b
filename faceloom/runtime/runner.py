"""The base class for commands that do the same work on every item with a single pool of workers.

It is used for encoding, adding layers, measures, captions, exports and batches. The engine calls the runner's public
methods to interpret results and to write blocks, and gives up an item on which workers keep being lost. The runner's
:class:`Watch` holds the lease, and reports progress, failures and metrics.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from faceloom.runtime import executor
from faceloom.runtime.engine import Engine
from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Failure, Loss, make_write_error
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.supervision import Watch
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.pools.workers import PoolConfig
from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.node_engine import DelegableProcedure
from faceloom.runtime.scheduler.scheduler import BlockScheduler


class _Result(Protocol):
    """The result of one item, as far as the runner needs to know it."""

    @property
    def failure(self) -> Failure | None:
        """Why the item failed, or None if it succeeded."""
        ...


class SinglePoolRunner[ItemT, ResultT: _Result](ABC):
    """The engine's ``Procedure`` for a run with one worker pool. Subclasses do their work inside ``with self.watch``.

    Args:
        command: The name of the command, for the lease, logs and metrics.
        lease: The lease that keeps other runs away from the output, or the path of its file.
        output: Where the run writes.
        report: Called to display the progress.
    """

    noun = "sample"
    """The word that messages use for an item."""
    label: str
    """The outcome under which successful items are counted."""
    remedies: Mapping[str, str]
    """Advice for the user, keyed by the error for which an item was given up. The key ``""`` covers all other errors."""

    def __init__(
        self, command: str, lease: Path | Lease, output: Path, report: Callable[[Progress], None], progress: Progress
    ) -> None:
        self.watch = Watch(command, lease, output, report)
        self.output = output
        self.progress = progress
        self.progress.noun = self.noun

    @abstractmethod
    def identity(self, item: ItemT, /) -> str:
        """Return the id by which logs name the item."""

    @abstractmethod
    def make_failed_result(self, item: ItemT, failure: Failure, /) -> ResultT:
        """Create the result of an item that failed."""

    @abstractmethod
    def commit(self, block: int, results: list[ResultT], payloads: list[Ref], /) -> Ref | None:
        """Commit a block and return None, or return a task that commits it and whose result is the number of bytes
        written.
        """

    def name(self, item: ItemT, /) -> str:
        """Return the item's name for messages, which is its id by default."""
        return self.identity(item)

    def verdict(self, result: ResultT, /) -> Verdict:
        """Return how a result is counted, and whether its worker should be replaced."""
        if result.failure is not None:
            return Verdict.failed(result.failure)

        # `passed` keeps the payload for the block. Some result types have a field `needs_recycling`, which says that
        # the worker uses so much memory that it should be replaced.
        return Verdict(self.label, passed=True, needs_recycling=getattr(result, "needs_recycling", False))

    def given_up(self, item: ItemT, _result: ResultT | None, loss: Loss, /) -> ResultT:
        """Return a failed result for an item that the engine has given up because of ``loss``."""
        return self.make_failed_result(item, Failure(loss.pool, loss.error, loss.message(self.noun, self.remedies)))

    def decided(self, item: ItemT, result: ResultT, /) -> None:
        """Log the item if it has failed."""
        if result.failure is not None:
            self.watch.failed(self.identity(item), self.name(item), result.failure)

    def write(self, block: int, results: list[ResultT], payloads: list[Ref], /) -> Ref | None:
        """Commit a block, or start the task that does so and return its reference.

        Raises:
            UserError: If another run has taken over the output, or if the output cannot be written.
        """
        # Verify that this run still holds the lease before anything is written.
        self.watch.check()
        try:
            return self.commit(block, results, payloads)
        except OSError as error:
            raise make_write_error(self.output, error) from None

    def committed(self, _block: int, write_result: Any, /) -> None:
        """Add the size of a committed block to the metrics, if its write task returned a number of bytes."""
        if isinstance(write_result, int):
            self.watch.metrics.committed(write_result)

    def reopen(self, _block: int, /) -> None:  # noqa: B027 - most subclasses have nothing to do
        """Do nothing when a block is redone, because a commit replaces the files of an earlier attempt."""

    def make_single_pool_engine(
        self,
        name: str,
        blocks: Iterator[tuple[int, list[ItemT]]],
        start: Callable[[], Any],
        method: str,
        pool: PoolConfig,
        size: Callable[[Mapping[str, float]], int],
        *,
        wait_s: float,
        workers: int | None = None,
        recycle_after: int | None = None,
        item_mib: int = 0,
        held_mib: float = math.inf,
        close: Callable[[Any], Ref] | None = None,
        source: Callable[[ItemT], str | None] | None = None,
        files: Callable[[ItemT], Sequence[str]] | None = None,
        make_node_procedure: Callable[[], DelegableProcedure] | None = None,
    ) -> Engine[ItemT, ResultT]:
        """Create the engine that runs this procedure on one pool of workers.

        Args:
            name: The name of the pool.
            blocks: Yields the number and the items of each block.
            start: Creates one worker actor.
            method: The name of the actor's method that takes an item and returns its result and payload.
            pool: The deadline and the resources of each worker.
            size: Returns the number of workers for a cluster's total resources.
            wait_s: How long the pool may have work but no worker before the run ends.
            workers: The initial number of workers. By default, it is computed with ``size``.
            recycle_after: The number of items after which a worker is replaced.
            item_mib: The size of one payload.
            held_mib: The memory budget for payloads that are not written yet.
            close: Called on an idle actor before it is stopped, so that it can remove its files.
            source: Returns the URL that must be downloaded for an item, or None. Items with the same URL prefer the
                same node.
            files: Returns the files that a worker opens for an item.
            make_node_procedure: Creates the copy of this procedure that is sent to the nodes. If it is passed, the
                blocks may be distributed to an engine on each node of a cluster.
        """
        # The lambda submits one item. It ignores the result and payload of a previous pool, because there is none, and
        # asks for two references so that the engine can read the result without fetching the payload.
        spec: PoolSpec[ItemT, ResultT] = PoolSpec(
            name,
            size(executor.count_resources()) if workers is None else workers,
            start,
            lambda worker, item, _result, _payload: getattr(worker, method).options(num_returns=2).remote(item),
            deadline_s=pool.deadline_s,
            recycle_after=recycle_after,
            needs=pool.needs,
            close=close,
            source=source,
            files=files,
        )

        # `BlockScheduler` is the subclass of `Engine` that can hand whole blocks to the nodes.
        make_engine: Callable[..., Engine[ItemT, ResultT]] = (
            partial(BlockScheduler, make_node_procedure=make_node_procedure) if make_node_procedure else Engine
        )
        return make_engine(
            self,
            (spec,),
            blocks,
            item_mib=item_mib,
            held_mib=held_mib,
            where=str(self.output),
            progress=self.progress,
            report=self.watch.report,
            sizes=lambda resources: [size(resources)],
            wait_s=wait_s,
        )
