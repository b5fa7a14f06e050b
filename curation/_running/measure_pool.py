"""The measure pool: workers on GPUs that run the measures with ``uses_gpu`` for all face workers."""

from typing import Any

import cv2
import ray

from faceloom.curation.config import CurationConfig, _list_pool_measures
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure._loading.own import MeasureError
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime._service import ServiceCall, ServiceReply, call_service
from faceloom.runtime.failures import _raise_if_machine_fault
from faceloom.runtime.pool import PoolSpec
from faceloom.weights.node_models import bring_to_node

_RECYCLE_CALLS = 10_000
"""Models leak memory."""
_REMEDIES = {"DeadlineExceeded": "raise run.measure.deadline_s", "": "fix the measure or the machine"}


class MeasureWork:
    """Keeps the measures loaded. Raises :class:`UserError` if one cannot be."""

    def __init__(self, config: CurationConfig) -> None:
        cv2.setNumThreads(1)
        served = {own.declaration.name: own for own in _list_pool_measures(config)}
        bring_to_node({model: f"measures.{name}" for name, own in served.items() for model in own.models})
        self._ready = {name: own.open("cuda") for name, own in served.items()}

    def answer(self, made: ServiceCall) -> tuple[ServiceReply, None]:
        """The answer to :func:`call_measure_pool`. There is no payload."""
        try:
            name, function, *arguments = ray.get(made.request)
            return ServiceReply(function(self._ready[name], *arguments)), None
        except Exception as error:
            _raise_if_machine_fault(error)
            told = str(error) if isinstance(error, MeasureError) else f"{type(error).__name__}: {error}"
            return ServiceReply(error=told), None


_MeasureWorker = make_gpu_actor(MeasureWork)


def create_measure_pool_spec(config: CurationConfig, workers: int) -> PoolSpec[ServiceCall, ServiceReply]:
    """Its workers reserve no CPU: while one of them works, a face worker waits."""
    pool = config.run.measure
    settings = ray.put(config)
    return PoolSpec(
        "measure",
        workers,
        lambda: apply_placement(_MeasureWorker, num_cpus=0, num_gpus=pool.gpus).remote(settings),
        lambda worker, made, _answer, _payload: worker.answer.options(num_returns=2).remote(made),
        deadline_s=pool.deadline_s,
        recycle_after=_RECYCLE_CALLS,
        needs={"GPU": pool.gpus},
    )


def call_measure_pool(mailbox: Any, clip: Clip, *request: object) -> Any:
    """What a worker returns for ``request``. Raises :class:`MeasureError` if the measure fails, or costs two workers."""
    answer = call_service(mailbox, clip.source_key, clip.clip_id, request)
    if answer.loss is not None:
        raise MeasureError(answer.loss.message("clip", _REMEDIES))
    if answer.error is not None:
        raise MeasureError(answer.error)
    return answer.value


def compute_max_wait_s(config: CurationConfig) -> float:
    """How long a face worker may have to wait while the pool replaces workers, before it gives up or ends the run."""
    return 2 * (config.run.wait_s + config.run.measure.deadline_s) if _list_pool_measures(config) else 0.0
