"""Run ``faceloom add``: a pool of Ray workers computes one layer of a finished dataset.

A *layer* is a group of fields with its own tars, here optical flow or face tokens (SigLIP's encoding of the face). For
both, the pool is configured by ``run.flow``, like the one that computes them while a dataset is first made. A *block*
is a group of samples whose results are committed together.
"""

from functools import partial

import ray

from faceloom.curation.execution.workers import start_worker
from faceloom.features.layers.plan import AddPlan, pool_size
from faceloom.features.layers.worker import AddWorker
from faceloom.runtime.engine import Engine
from faceloom.shards.derivation.layer_run import AGAIN, LayerRunner
from faceloom.shards.derivation.layer_work import BaseSample, Encoded

_SAMPLE_MIB = 2
"""An upper estimate of one sample's result, in MiB. Its face tokens take 1.6 MiB, and its flow takes less."""
_REMEDIES = {
    "": AGAIN,
    "DeadlineExceeded": "increase run.flow.deadline_s",
    "MemoryLimitError": "increase run.flow.memory_mib",
}
"""The advice for failed samples, by the name of the error. The empty name stands for all other errors."""


class AddRunner(LayerRunner[AddPlan]):
    """Carries out an :class:`AddPlan` on a Ray cluster.

    The base class runs the engine that :meth:`engine` creates, and commits its results. It also provides ``plan``,
    and ``workers``, the initial number of workers.
    """

    command = "add"
    remedies = _REMEDIES

    def engine(self) -> Engine[BaseSample, Encoded]:
        """Create the engine that sends the samples of the remaining blocks to the workers."""
        plan = self.plan
        run_config = self.plan.config.run

        # These are computed outside the lambda, so that the configuration goes into Ray's object store only once.
        dataset_path = str(plan.dataset.absolute())
        config_ref = ray.put(plan.config)

        # The workers check their SigLIP against this fingerprint. It is None for a layer of flow.
        encoder_fingerprint = plan.record.config.get("encoder_fingerprint")

        # "add" is the worker's method. A worker is replaced after `recycle_after` samples, and `held_mib` limits the
        # memory of results that are not written yet. A deputy is a copy of this runner that handles some blocks on
        # another node.
        return self.make_single_pool_engine(
            plan.record.layer,
            plan.blocks_left(),
            lambda: start_worker(AddWorker, run_config.flow, dataset_path, config_ref, encoder_fingerprint),
            "add",
            run_config.flow,
            partial(pool_size, plan.config),
            wait_s=run_config.wait_s,
            workers=self.workers,
            recycle_after=run_config.flow.recycle_clips,
            item_mib=_SAMPLE_MIB,
            held_mib=run_config.held_mib,
            deputy=self.make_deputy,
        )
