"""Share small values between the driver and the workers of one Ray job, through the cluster's key-value store.

This module uses Ray only if the process is already connected to a cluster, so other processes do not pay for importing
it.
"""

import itertools
import json
import os
import sys
import threading
import uuid
from collections.abc import Iterator
from typing import Any

_NAMESPACE = "faceloom"
_is_fork = False
"""Whether this process was forked from one that was connected to Ray."""
_item_keys = map(f"{uuid.uuid4().hex}/{{:012d}}".format, itertools.count())
"""The keys of this process's queued items, which sort in the order of their creation."""
_item_lock = threading.Lock()


def get_ray_job_id() -> str | None:
    """Return an id that is unique to this Ray job and this cluster, or None if the process is not connected to a cluster."""
    worker = _find_ray_connection()
    return worker and f"{worker.node.session_name}/{worker.current_job_id.hex()}"


def is_ray_worker() -> bool:
    """Return whether this process is a Ray worker, which runs an actor or tasks."""
    return (worker := _find_ray_connection()) is not None and worker.mode == sys.modules["ray"].WORKER_MODE


def put_shared_value(name: str, value: Any) -> None:
    """Store a JSON-serialisable value for all processes of this job. Without a cluster, this does nothing."""
    if job_id := get_ray_job_id():
        from ray.experimental.internal_kv import _internal_kv_put

        _internal_kv_put(f"{job_id}/{name}", json.dumps(value), namespace=_NAMESPACE)


def get_shared_value(name: str) -> Any:
    """Return the value that was last stored under ``name``, or None if there is none or there is no cluster."""
    if job_id := get_ray_job_id():
        from ray.experimental.internal_kv import _internal_kv_get

        return json.loads(_internal_kv_get(f"{job_id}/{name}", namespace=_NAMESPACE) or "null")
    return None


def put_actor_value(name: str, value: Any) -> None:
    """Store a JSON-serialisable value about the Ray actor that runs in this process. Elsewhere, this does nothing."""
    if is_ray_worker() and not (actor_id := _find_ray_connection().actor_id).is_nil():
        put_shared_value(f"{name}/{actor_id.hex()}", value)


def get_actor_value(actor: Any, name: str) -> Any:
    """Return the value that the actor with this handle last stored with :func:`put_actor_value`, or None."""
    return get_shared_value(f"{name}/{actor._actor_id.hex()}")  # noqa: SLF001 - Ray has no public name for it


def append_shared_item(name: str, item: Any) -> None:
    """Add a JSON-serialisable item to this job's queue ``name``. Without a cluster, this does nothing."""
    with _item_lock:
        put_shared_value(f"{name}/{next(_item_keys)}", item)


def take_shared_items(name: str) -> Iterator[Any]:
    """Remove and yield the items of a queue, those of each process in their order. A queue may have only one reader."""
    if job_id := get_ray_job_id():
        from ray.experimental.internal_kv import _internal_kv_del, _internal_kv_get, _internal_kv_list

        for key in sorted(_internal_kv_list(f"{job_id}/{name}/", namespace=_NAMESPACE)):
            item = json.loads(_internal_kv_get(key, namespace=_NAMESPACE))
            _internal_kv_del(key, namespace=_NAMESPACE)
            yield item


def _find_ray_connection() -> Any:
    """Return Ray's ``global_worker`` object, or None if this process has no connection of its own to a cluster."""
    worker = getattr(sys.modules.get("ray._private.worker"), "global_worker", None)
    return worker if worker is not None and worker.connected and not _is_fork else None


def _record_fork() -> None:
    """Mark a forked child, such as a data loader's process, so that it does not use its parent's Ray connection."""
    global _is_fork
    _is_fork = _is_fork or _find_ray_connection() is not None


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_record_fork)
