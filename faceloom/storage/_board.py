"""Small notes that the driver and the workers of one Ray job share, in the cluster's key-value store. Never imports Ray."""

import json
import os
import sys
from typing import Any

_NAMESPACE = "faceloom"
_is_fork = False


def get_ray_job_id() -> str | None:
    """What tells this job on this cluster from all others; None without a cluster."""
    worker = _find_worker()
    return worker and f"{worker.node.session_name}/{worker.current_job_id.hex()}"


def is_ray_worker() -> bool:
    """Whether this process runs an actor or tasks."""
    return (worker := _find_worker()) is not None and worker.mode == sys.modules["ray"].WORKER_MODE


def put_shared_value(name: str, value: Any) -> None:
    """Store anything that JSON can represent. Does nothing without a cluster."""
    if job := get_ray_job_id():
        from ray.experimental.internal_kv import _internal_kv_put

        _internal_kv_put(f"{job}/{name}", json.dumps(value), namespace=_NAMESPACE)


def get_shared_value(name: str) -> Any:
    """What was last posted under ``name``, or None."""
    if job := get_ray_job_id():
        from ray.experimental.internal_kv import _internal_kv_get

        return json.loads(_internal_kv_get(f"{job}/{name}", namespace=_NAMESPACE) or "null")
    return None


def _find_worker() -> Any:
    worker = getattr(sys.modules.get("ray._private.worker"), "global_worker", None)
    return worker if worker is not None and worker.connected and not _is_fork else None


def _note_fork() -> None:
    """A loader's process must not use its parent's connection."""
    global _is_fork
    _is_fork = _is_fork or _find_worker() is not None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_note_fork)
