"""Hand the stored samples of a dataset to a pool of workers. Subclasses commit the results."""

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Protocol

from faceloom.runtime import executor
from faceloom.runtime.failures import Failure
from faceloom.runtime.nodes.needs import NodeRequirement
from faceloom.runtime.pools.gpus import make_gpu_actor
from faceloom.runtime.pools.starting import start_worker
from faceloom.runtime.runner import SinglePoolRunner
from faceloom.runtime.scheduler.node_engine import DelegableProcedure
from faceloom.shards.derivation.plan import SampleWorkers
from faceloom.shards.derivation.samples import refuse_unreadable_shard


class _Sample(Protocol):
    """A sample as a worker receives it, as far as the runner needs to know it."""

    @property
    def clip_id(self) -> str:
        """The sample's id."""
        ...


class _SampleResult(Protocol):
    """The result of one sample, as far as the runner needs to know it."""

    @property
    def failure(self) -> Failure | None:
        """Why the sample failed, or None if it succeeded."""
        ...


class SampleRunner[SampleT: _Sample, ResultT: _SampleResult](SinglePoolRunner[SampleT, ResultT]):
    """The base class of the runners over stored samples. Its ``output`` is the dataset's folder.

    A subclass calls :meth:`process_blocks` inside ``with self.watch``, which holds the lease, and defines ``commit``,
    which stores the results of one block.
    """

    result_class: Callable[..., ResultT]
    """The class of the workers' results. It takes a sample's id, and the keyword ``failure``."""

    def process_blocks(
        self,
        workers: SampleWorkers,
        blocks: Iterator[tuple[int, list[SampleT]]],
        deputy: Callable[[], DelegableProcedure] | None = None,
    ) -> None:
        """Start the workers, let them process all samples, and commit each block once it has all of its results.

        Args:
            blocks: Yields the number and the samples of each block.
            deputy: Creates a copy of this runner for another node. With it, each node may commit blocks of its own.
        """
        self.remedies = workers.remedies

        # All workers share one copy of the arguments, which may hold the user's code and data.
        arguments = [executor.put(argument) for argument in workers.arguments]
        actor = make_gpu_actor(workers.worker_class)
        self.make_single_pool_engine(
            workers.name,
            blocks,
            partial(start_worker, actor, workers.config.needs, workers.memory_mib, *arguments),
            "process",
            workers.config,
            workers.count,
            wait_s=workers.wait_s,
            recycle_after=workers.recycle_after,
            item_mib=math.ceil(workers.fields_nbytes / 2**20),
            held_mib=workers.held_mib,
            make_node_procedure=deputy,
        ).run()

    def allow_read_only_nodes(self) -> None:
        """Accept nodes that can read the dataset but not write to it, because only this process writes."""
        self.watch.needs = [NodeRequirement.from_path("folder", self.output)]

    def identity(self, sample: SampleT, /) -> str:
        """Return the sample's id, by which logs name it."""
        return sample.clip_id

    def make_failed_result(self, sample: SampleT, failure: Failure, /) -> ResultT:
        """Create the result of a sample that has failed."""
        return self.result_class(sample.clip_id, failure=failure)

    def decided(self, sample: SampleT, result: ResultT, /) -> None:
        """Log a failed sample. Raise :class:`UserError` if its shard could not be read."""
        refuse_unreadable_shard(self.output, result.failure)
        super().decided(sample, result)
