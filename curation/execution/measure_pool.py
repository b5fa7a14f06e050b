"""Run measures in a separate pool of GPU workers, which all face workers share.

If ``run.measure.gpus`` is set, a face worker sends each call of a measure with ``uses_gpu`` to this pool, and waits for
the reply.
"""

from typing import Any

import cv2

from faceloom.curation.config import CurationConfig, list_pool_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.loading.own import MeasureError
from faceloom.runtime import executor
from faceloom.runtime.failures import raise_if_machine_fault
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.pools.gpus import make_gpu_actor
from faceloom.runtime.pools.service import ServiceCall, ServiceReply, call_service
from faceloom.runtime.pools.spec import PoolSpec
from faceloom.weights.node_models import bring_to_node

_RECYCLE_CALLS = 10_000
"""The number of calls after which a worker is replaced, because models leak memory."""
_REMEDIES = {"DeadlineExceeded": "raise run.measure.deadline_s", "": "fix the measure or the machine"}
"""Advice for a call on which workers were repeatedly lost, by error name. The empty key covers all other errors."""


class MeasureWork:
    """A worker of the measure pool, which keeps the measures loaded on its GPU.

    Raises:
        UserError: If a measure cannot be loaded.
    """

    def __init__(self, config: CurationConfig) -> None:
        cv2.setNumThreads(1)
        measures = {measure.declaration.name: measure for measure in list_pool_measures(config)}

        # Make the model files available on this node. Each name maps to the setting that asks for it.
        bring_to_node({model: f"measures.{name}" for name, measure in measures.items() for model in measure.models})
        self._loaded_measures = {name: measure.open("cuda") for name, measure in measures.items()}

    def answer(self, call: ServiceCall) -> tuple[ServiceReply, None]:
        """Run one request from :func:`call_measure_pool`.

        Args:
            call: The call, with a reference to its request.

        Returns:
            The reply, and None in place of the payload that the engine expects. An exception is reported in the reply,
            unless the machine is to blame.
        """
        try:
            name, function, *arguments = executor.get(call.request)
            return ServiceReply(function(self._loaded_measures[name], *arguments)), None
        except Exception as error:
            raise_if_machine_fault(error)
            message = str(error) if isinstance(error, MeasureError) else f"{type(error).__name__}: {error}"
            return ServiceReply(error=message), None


_MeasureWorker = make_gpu_actor(MeasureWork)


def create_measure_pool_spec(config: CurationConfig, workers: int) -> PoolSpec[ServiceCall, ServiceReply]:
    """Describe a measure pool with this number of workers for the engine.

    Its workers reserve no CPU, because a face worker is waiting while one of them works.
    """
    pool = config.run.measure
    config_ref = executor.put(config)
    return PoolSpec(
        "measure",
        workers,
        lambda: apply_placement(_MeasureWorker, num_cpus=0, num_gpus=pool.gpus).remote(config_ref),
        lambda worker, call, _answer, _payload: worker.answer.options(num_returns=2).remote(call),
        deadline_s=pool.deadline_s,
        recycle_after=_RECYCLE_CALLS,
        needs={"GPU": pool.gpus},
    )


def call_measure_pool(mailbox: Any, clip: Clip, *request: object) -> Any:
    """Run a request in the measure pool, and return its result.

    Args:
        mailbox: The actor that receives the pool's requests.
        clip: The video that is being processed, for messages and logs.
        request: The name of a measure, a function, and further arguments. The worker calls the function with the loaded
            measure and these arguments.

    Raises:
        MeasureError: If the measure fails, or if two workers are lost on the request.
    """
    reply = call_service(mailbox, clip.source_key, clip.clip_id, request)
    if reply.loss is not None:
        raise MeasureError(reply.loss.message("video", _REMEDIES))
    if reply.error is not None:
        raise MeasureError(reply.error)
    return reply.value


def compute_max_wait_s(config: CurationConfig) -> float:
    """Return how many seconds a face worker may have to wait for the measure pool, or 0 if there is none.

    This covers the time in which the pool replaces workers, before it gives up the request or ends the run. A request
    gets two attempts, and each may wait ``run.wait_s`` for a worker and then run until its deadline.
    """
    return 2 * (config.run.wait_s + config.run.measure.deadline_s) if list_pool_measures(config) else 0.0
