"""Compute a user's layer for the samples of a finished dataset, on a Ray cluster.

A *layer* is a group of sample fields with its own tars, one for each *part* (block of clips). The arrays of a part wait
in Ray's object store, which spills to disk when it is full, until a task writes them one sample at a time.
"""

import math
from functools import partial
from typing import Any

import ray

from faceloom.curation.execution.workers import start_worker
from faceloom.errors import UserError
from faceloom.features.arrays.plan import OwnLayerPlan
from faceloom.features.arrays.worker import OwnLayerWorker
from faceloom.features.columns.stored_window import iter_stored_samples
from faceloom.runtime.engine import Engine
from faceloom.runtime.pools.pool import Verdict
from faceloom.shards.derivation.layer_run import AGAIN, LayerRunner
from faceloom.shards.derivation.layer_work import Encoded

_MAX_FIRST_FAILURES = 20
"""The run of a layer that has no samples yet ends if this many fail before any has worked."""
_REMEDIES = {
    "": AGAIN,
    "DeadlineExceeded": "increase window_s in the layer's class",
    "MemoryLimitError": "increase memory_gib in the layer's class",
}
"""The advice for samples on which workers were lost, by the name of the error. The empty name stands for all others."""


class OwnLayerRunner(LayerRunner[OwnLayerPlan]):
    """Carries out an :class:`OwnLayerPlan`. The base class runs the engine, and commits its results."""

    command = "add"
    remedies = _REMEDIES
    _num_first_failures = 0
    _has_worked = False

    def verdict(self, result: Encoded, /) -> Verdict:
        """Return how a result is counted. A failed or skipped sample has no arrays to write."""
        if result.failure is not None:
            return Verdict.failed(result.failure, result.worn)
        return Verdict("skipped", passed=False, worn=result.worn) if result.is_skipped else super().verdict(result)

    def decided(self, item: Any, result: Encoded, /) -> None:
        """Log a failed sample. Raise :class:`UserError` if a new layer seems to fail on all samples."""
        super().decided(item, result)
        self._has_worked |= result.failure is None
        if result.failure is not None and not self._has_worked and not self.plan.has_samples:
            self._num_first_failures += 1
            if self._num_first_failures >= _MAX_FIRST_FAILURES:
                raise UserError(
                    f"the layer {self.plan.name} failed on its first {_MAX_FIRST_FAILURES} samples, most recently "
                    f"with {result.failure.error}: {result.failure.message}; fix it, or return None for such samples"
                )

    def engine(self) -> Engine[Any, Encoded]:
        """Create the engine that sends the samples of the remaining parts to the workers."""
        plan = self.plan
        pool = plan.pool
        remaining_parts = [part for part in plan.parts if part not in plan.done]

        # Stored samples take the place of the base class's items. They also say where the face tokens are.
        blocks: Any = iter_stored_samples(plan.dataset, plan.base, remaining_parts)
        return self.make_single_pool_engine(
            plan.name,
            blocks,
            partial(
                start_worker,
                OwnLayerWorker,
                pool,
                str(plan.dataset.absolute()),
                ray.put(plan.declared),
                plan.config.storage,
                pool.recycle_mib,
            ),
            "add",
            pool,
            plan.count_workers,
            wait_s=plan.config.run.wait_s,
            workers=self.workers,
            recycle_after=pool.recycle_clips,
            item_mib=math.ceil(plan.sample_bytes / 2**20),
            held_mib=plan.config.run.held_mib,
            deputy=self.make_deputy,
        )
