"""The run of ``faceloom add``: a pool like curation's flow pool makes one layer."""

from functools import partial

import ray

from faceloom.curation.workers import start_worker
from faceloom.managing.adding.plan import AddPlan, pool_size
from faceloom.managing.adding.worker import AddWorker
from faceloom.runtime.engine import Engine
from faceloom.shards._deriving.layer_run import AGAIN, LayerRunner
from faceloom.shards._deriving.layer_work import BaseSample, Encoded

_SAMPLE_MIB = 2
"""The tokens of a sample have 1.6 MiB, and its flow has less."""
_REMEDIES = {
    "": AGAIN,
    "DeadlineExceeded": "raise run.flow.deadline_s",
    "MemoryLimitError": "raise run.flow.memory_mib",
}


class AddRunner(LayerRunner[AddPlan]):
    """Carries out an :class:`AddPlan`."""

    _command = "add"
    _remedies = _REMEDIES

    def _engine(self) -> Engine[BaseSample, Encoded]:
        plan = self._plan
        run = self._plan.config.run
        arguments = str(plan.dataset.absolute()), ray.put(plan.config), plan.record.config.get("encoder_fingerprint")
        return self._make_single_pool_engine(
            plan.record.layer,
            plan.blocks_left(),
            lambda: start_worker(AddWorker, run.flow, *arguments),
            "add",
            run.flow,
            partial(pool_size, plan.config),
            wait_s=run.wait_s,
            workers=self._workers,
            recycle_after=run.flow.recycle_clips,
            item_mib=_SAMPLE_MIB,
            held_mib=run.held_mib,
            deputy=self._make_deputy,
        )
