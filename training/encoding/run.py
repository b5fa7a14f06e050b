"""The encoding run: a pool of encoders makes a layer of latents."""

import math
from functools import partial

import ray

from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime.engine import Engine
from faceloom.shards._deriving.layer_run import AGAIN, LayerRunner
from faceloom.shards._deriving.layer_work import BaseSample, Encoded
from faceloom.training.encoding.encoder import EncodeWorker
from faceloom.training.encoding.plan import EncodePlan, pool_size

_REMEDIES = {"": AGAIN, "DeadlineExceeded": "raise run.deadline_s"}


class EncodeRunner(LayerRunner[EncodePlan]):
    """Carries out an :class:`EncodePlan`."""

    _command = "encode"
    _remedies = _REMEDIES

    def _engine(self) -> Engine[BaseSample, Encoded]:
        plan = self._plan
        run = self._plan.config.run
        arguments = str(plan.dataset.absolute()), ray.put(plan.config), plan.backend, plan.codec_fingerprint
        return self._make_single_pool_engine(
            "encoder",
            plan.blocks_left(),
            lambda: apply_placement(EncodeWorker, num_cpus=run.cpus, num_gpus=run.gpus).remote(*arguments),
            "encode",
            run,
            partial(pool_size, run),
            wait_s=run.wait_s,
            workers=self._workers,
            item_mib=math.ceil(plan.sample_nbytes / 2**20),
            held_mib=run.held_mib,
            deputy=self._make_deputy,
        )
