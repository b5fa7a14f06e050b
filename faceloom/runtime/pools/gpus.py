"""Keep the work of a worker pool away from GPUs that fail.

Ray cannot be told to avoid a GPU, and it assigns the GPU of a lost worker to the next worker. A worker that starts on a
bad GPU is therefore left there to occupy it, and gets no work.
"""

import functools
import socket
from collections import Counter
from dataclasses import dataclass
from logging import getLogger
from typing import Any

from faceloom.host.gpu.errors import is_caused_by_gpu, summarise_gpu_error
from faceloom.runtime.executor import LOCAL_NODE, Remote
from faceloom.runtime.lazy_ray import ray

logger = getLogger(__name__)

_MAX_CONSECUTIVE_FAILURES = 3
"""A GPU counts as bad once this many new workers in a row were lost on it before any had finished an item."""


@dataclass(frozen=True)
class GpuLocation:
    """The GPUs that one worker uses.

    Attributes:
        node: Ray's id of the worker's node.
        host: The node's host name.
        ids: The ids of the GPUs, as that node numbers them.
    """

    node: str
    host: str
    ids: tuple[str, ...]

    def __str__(self) -> str:
        return f"GPU {', '.join(self.ids)} of {self.host}"


def make_gpu_actor(worker_class: type) -> Remote:
    """Make an actor class whose actors survive a GPU error in their constructor.

    Such an actor stores the error, so that :func:`locate_worker` can report which GPU failed. Other errors are raised
    as usual, and so are GPU errors in an actor that has no GPU.
    """
    original_init = worker_class.__init__  # type: ignore[misc]

    @functools.wraps(original_init)
    def start(self: Any, *arguments: Any, **keywords: Any) -> None:
        try:
            original_init(self, *arguments, **keywords)
        except Exception as error:
            if not (is_caused_by_gpu(error) and ray.is_initialized() and ray.get_gpu_ids()):
                raise
            self._gpu_fault = summarise_gpu_error(error)

    return Remote(
        type(worker_class.__name__, (worker_class,), {"__init__": start, "__module__": worker_class.__module__})
    )


def locate_worker(worker: object) -> tuple[str, GpuLocation | None, str | None]:
    """Report where a worker runs. This must be called inside the worker's process.

    Returns:
        The node id, the worker's GPUs (None if it has none), and the GPU error that its constructor met (None if it met
        none).
    """
    if not ray.is_initialized():
        return LOCAL_NODE, None, None
    node = str(ray.get_runtime_context().get_node_id())
    gpu_ids = tuple(map(str, ray.get_gpu_ids()))
    return (
        node,
        GpuLocation(node, socket.gethostname(), gpu_ids) if gpu_ids else None,
        getattr(worker, "_gpu_fault", None),
    )


class GpuHealth:
    """The record of recent failures on the GPUs of one pool.

    Args:
        name: The pool's name, for log messages.

    Attributes:
        fault: A description of the last GPU that was found to be bad, or None.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._failure_counts: Counter[GpuLocation | None] = Counter()
        self.fault: str | None = None

    def record_success(self, gpu: GpuLocation | None) -> None:
        """Reset the failure count of ``gpu``, because a worker has finished an item on it."""
        self._failure_counts.pop(gpu, None)

    def record_failure(self, gpu: GpuLocation, message: str) -> None:
        """Count the loss of a new worker on ``gpu``, and log a warning when that makes the GPU count as bad."""
        self._failure_counts[gpu] += 1
        if self._failure_counts[gpu] == _MAX_CONSECUTIVE_FAILURES:
            self.fault = f"{gpu} keeps failing ({message})"
            logger.warning("%s; the %s pool no longer uses it", self.fault, self._name, extra={"stage": self._name})

    def is_bad(self, gpu: GpuLocation | None) -> bool:
        """Return whether ``gpu`` has failed so often that a worker that starts on it should get no work."""
        return self._failure_counts[gpu] >= _MAX_CONSECUTIVE_FAILURES
