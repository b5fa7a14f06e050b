"""Does the same work on every item, with one pool of workers: for encode, add, measure, captions, exports and batches."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

import ray

from faceloom.errors import UserError
from faceloom.runtime._dealing.crew import DelegableProcedure
from faceloom.runtime._dealing.dealer import BlockScheduler
from faceloom.runtime.blocks import ItemT
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, Loss
from faceloom.runtime.lease import Lease
from faceloom.runtime.pool import PoolSpec, Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.supervision import Watch
from faceloom.runtime.workers import PoolConfig


class _Result(Protocol):
    @property
    def failure(self) -> Failure | None: ...


ResultT = TypeVar("ResultT", bound=_Result)


class SinglePoolRunner(ABC, Generic[ItemT, ResultT]):
    """The engine's procedure for a run of ``command`` that writes to ``output``. It works inside ``with self._watch``."""

    _noun = "sample"
    """What messages call an item."""
    _label: str
    """How items are counted that did not fail."""
    _remedies: Mapping[str, str]
    """By the error for which an item was given up; "" is any other."""

    def __init__(
        self, command: str, lease: Path | Lease, output: Path, report: Callable[[Progress], None], progress: Progress
    ) -> None:
        self._watch = Watch(command, lease, output, report)
        self._output = output
        self.progress = progress

    @abstractmethod
    def identity(self, item: ItemT, /) -> str:
        """The id by which logs name the item."""

    @abstractmethod
    def _make_failed_result(self, item: ItemT, failure: Failure, /) -> ResultT:
        """The result of an item that failed."""

    @abstractmethod
    def _commit(self, block: int, results: list[ResultT], payloads: list[ray.ObjectRef], /) -> ray.ObjectRef | None:
        """Commit a block, or start a task that commits it and returns the bytes that it wrote."""

    def name(self, item: ItemT, /) -> str:
        """The item's name for people."""
        return self.identity(item)

    def verdict(self, result: ResultT, /) -> Verdict:
        """How the result is counted, and whether its worker should be replaced."""
        if result.failure is not None:
            return Verdict.failed(result.failure)
        return Verdict(self._label, passed=True, worn=getattr(result, "worn", False))

    def given_up(self, item: ItemT, _result: ResultT | None, loss: Loss, /) -> ResultT:
        """The result of an item over which workers were lost."""
        return self._make_failed_result(item, Failure(loss.pool, loss.error, loss.message(self._noun, self._remedies)))

    def decided(self, item: ItemT, result: ResultT, /) -> None:
        """Log an item that failed."""
        if result.failure is not None:
            self._watch.failed(self.identity(item), self.name(item), result.failure)

    def write(self, block: int, results: list[ResultT], payloads: list[ray.ObjectRef], /) -> ray.ObjectRef | None:
        """Commit a block, unless another driver has taken over."""
        self._watch.check()
        try:
            return self._commit(block, results, payloads)
        except OSError as error:
            raise make_write_error(self._output, error) from None

    def committed(self, _block: int, told: Any, /) -> None:
        """Update the metrics."""
        if isinstance(told, int):
            self._watch.metrics.committed(told)

    def _reopen(self, _block: int, /) -> None:
        """A commit replaces the files of an earlier attempt."""

    def _make_single_pool_engine(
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
        close: Callable[[Any], ray.ObjectRef] | None = None,
        source: Callable[[ItemT], str | None] | None = None,
        files: Callable[[ItemT], Sequence[str]] | None = None,
        deputy: Callable[[], DelegableProcedure] | None = None,
    ) -> Engine[ItemT, ResultT]:
        """An engine whose workers are the actors that ``start`` makes. Their ``method`` returns an item's result and payload.

        ``size`` is the number of workers for a cluster's resources; the run begins with ``workers``, if that is given.
        ``item_mib`` is the size of a payload, and ``held_mib`` limits those that wait to be written. With a ``deputy``,
        the blocks are dealt out to the nodes of a cluster.
        """
        spec: PoolSpec[ItemT, ResultT] = PoolSpec(
            name,
            size(ray.cluster_resources()) if workers is None else workers,
            start,
            lambda worker, item, _result, _payload: getattr(worker, method).options(num_returns=2).remote(item),
            deadline_s=pool.deadline_s,
            recycle_after=recycle_after,
            needs=pool.needs,
            close=close,
            source=source,
            _files=files,
        )
        engine: Callable[..., Engine[ItemT, ResultT]] = partial(BlockScheduler, deputy=deputy) if deputy else Engine
        return engine(
            self,
            (spec,),
            blocks,
            item_mib=item_mib,
            held_mib=held_mib,
            where=str(self._output),
            progress=self.progress,
            report=self._watch.report,
            sizes=lambda resources: [size(resources)],
            wait_s=wait_s,
        )


def make_write_error(output: Path, error: OSError) -> UserError:
    """The error for an ``output`` that cannot be written."""
    return UserError(f"cannot write to {output}: {error.strerror}; fix its permissions or free some space")
