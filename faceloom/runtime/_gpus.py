"""Keeps the work of a pool away from GPUs that fail.

Ray cannot be told to avoid a GPU, and gives the place of a lost worker to the next one. So a worker that starts on a bad GPU
stays there and gets no work.
"""

import functools
import socket
from collections import Counter
from dataclasses import dataclass
from logging import getLogger
from typing import Any

import ray

from faceloom.host._gpu_errors import is_caused_by_gpu, summarise_gpu_error

logger = getLogger("faceloom.pool")

_STRIKES = 3
"""A GPU is bad when so many new workers in a row were lost on it before any had finished an item."""


@dataclass(frozen=True)
class GpuLocation:
    """The GPUs of a worker, as its node numbers them."""

    node: str
    host: str
    ids: tuple[str, ...]

    def __str__(self) -> str:
        return f"GPU {', '.join(self.ids)} of {self.host}"


def make_gpu_actor(work: type) -> Any:
    """Like ``ray.remote(work)``, but an actor whose GPU fails while it starts lives on, to say which GPU that is."""
    load = work.__init__  # type: ignore[misc]

    @functools.wraps(load)
    def start(self: Any, *arguments: Any, **named: Any) -> None:
        try:
            load(self, *arguments, **named)
        except Exception as error:
            if not (is_caused_by_gpu(error) and ray.get_gpu_ids()):
                raise
            self._gpu_fault = summarise_gpu_error(error)

    return ray.remote(type(work.__name__, (work,), {"__init__": start, "__module__": work.__module__}))


def locate_worker(worker: object) -> tuple[str, GpuLocation | None, str | None]:
    """The node of a worker, its GPU, and how that failed while the worker started. The worker itself calls this."""
    node = str(ray.get_runtime_context().get_node_id())
    ids = tuple(map(str, ray.get_gpu_ids()))
    return node, GpuLocation(node, socket.gethostname(), ids) if ids else None, getattr(worker, "_gpu_fault", None)


class GpuHealth:
    """What the pool ``name`` has learnt about its GPUs. ``fault`` describes the last one that was found bad."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._strikes: Counter[GpuLocation | None] = Counter()
        self.fault: str | None = None

    def record_success(self, gpu: GpuLocation | None) -> None:
        """A worker has finished an item on ``gpu``."""
        self._strikes.pop(gpu, None)

    def record_failure(self, gpu: GpuLocation, told: str) -> None:
        """A new worker was lost on ``gpu``."""
        self._strikes[gpu] += 1
        if self._strikes[gpu] == _STRIKES:
            self.fault = f"{gpu} keeps failing ({told})"
            logger.warning("%s; the %s pool does without it", self.fault, self._name, extra={"stage": self._name})

    def is_bad(self, gpu: GpuLocation | None) -> bool:
        """Whether a worker that starts on ``gpu`` should get no work."""
        return self._strikes[gpu] >= _STRIKES
