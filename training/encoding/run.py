"""Run ``faceloom encode`` on Ray: a pool of workers encodes the samples, and their latents are added to the dataset.

The latents form a *layer*, a group of sample fields with its own tars. It is written in *blocks* of consecutive clips.
:class:`LayerRunner` locks the layer and writes the blocks, so this module only supplies the workers. The *engine* is
the scheduler that hands them the samples.
"""

import math
from functools import partial

import ray

from faceloom.runtime.engine import Engine
from faceloom.runtime.nodes.placing import apply_placement
from faceloom.shards.derivation.layer_run import AGAIN, LayerRunner
from faceloom.shards.derivation.layer_work import BaseSample, Encoded
from faceloom.training.encoding.encoder import EncodeWorker
from faceloom.training.encoding.plan import EncodePlan, pool_size

_REMEDIES = {"": AGAIN, "DeadlineExceeded": "raise run.deadline_s"}
"""The advice for each type of failure. The empty key is the default."""


class EncodeRunner(LayerRunner[EncodePlan]):
    """The runner that carries out an :class:`EncodePlan`."""

    command = "encode"
    """The name of the command, for the layer's lock, the log and the metrics."""
    remedies = _REMEDIES

    def engine(self) -> Engine[BaseSample, Encoded]:
        """Create the engine that distributes the remaining samples over a pool of encoding workers."""
        plan = self.plan
        run_config = self.plan.config.run

        dataset_path = str(plan.dataset.absolute())
        config_ref = ray.put(plan.config)  # All workers share this one copy in Ray's object store.

        # The positional arguments are the pool's name, the samples of each remaining block, a function that starts a
        # worker, the worker's method to call, its deadline and resources, and a function that sizes the pool for a
        # cluster. ``wait_s`` is how long the pool may have work but no worker. ``item_mib`` is the size of one sample's
        # latents, and ``held_mib`` the memory for those that are not written yet. The deputy is a copy of this runner,
        # with which each node of a cluster can run its own engine.
        return self.make_single_pool_engine(
            "encoder",
            plan.blocks_left(),
            lambda: apply_placement(EncodeWorker, num_cpus=run_config.cpus, num_gpus=run_config.gpus).remote(
                dataset_path, config_ref, plan.backend, plan.codec_fingerprint
            ),
            "encode",
            run_config,
            partial(pool_size, run_config),
            wait_s=run_config.wait_s,
            workers=self.workers,
            item_mib=math.ceil(plan.sample_nbytes / 2**20),
            held_mib=run_config.held_mib,
            deputy=self.make_deputy,
        )
