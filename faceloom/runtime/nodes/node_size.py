"""Determine the cores, memory and GPUs that this machine offers, as a new Ray node or to the local executor.

Ray sees only the limits at the root of the control groups, as a container has them. It would take the whole machine in
a Slurm job, in a systemd unit and under ``taskset``. It also counts every entry of ``CUDA_VISIBLE_DEVICES`` as a GPU,
even ``-1``, and Apple's GPU, on which no worker can compute.
"""

import os
import shutil
from pathlib import Path

from faceloom.host import machine
from faceloom.host.gpu.visibility import read_visible_ids
from faceloom.host.system import MACOS

OBJECT_STORE_FRACTION = 0.3
"""The fraction of a node's memory that Ray gives to its object store."""
_MAX_MACOS_STORE_BYTES = 2 << 30
_MAX_STORE_BYTES_ON_DISK = 10**10
_AMD_DEVICE = Path("/dev/kfd")
"""The device file through which a process computes on an AMD GPU."""


def divide_node_memory(total_bytes: int | None = None) -> tuple[int, int]:
    """Divide memory as Ray divides a machine's, and return the bytes for workers and object store.

    Args:
        total_bytes: By default, all that this process may use.
    """
    total_bytes = total_bytes or machine.memory_bytes()
    max_store_bytes: float = _MAX_MACOS_STORE_BYTES
    if not MACOS:  # Ray refuses a large store that exceeds /dev/shm, and keeps a small one on disk
        shared_folder = Path("/dev/shm")  # noqa: S108 - it is only measured
        shared_bytes = shutil.disk_usage(shared_folder).free if shared_folder.exists() else 0
        max_store_bytes = max(_MAX_STORE_BYTES_ON_DISK, 0.95 * shared_bytes)
    store_bytes = int(min(total_bytes * OBJECT_STORE_FRACTION, max_store_bytes))
    return total_bytes - store_bytes, store_bytes


def find_limits_ray_misses() -> dict[str, int]:
    """Return the arguments of ``ray.init`` for the limits of this process that Ray does not detect."""
    from ray._common.utils import get_system_memory
    from ray._private.utils import get_num_cpus

    limits = {}
    if read_visible_ids() is not None or MACOS:
        limits["num_gpus"] = len(machine.gpus())
    if machine.cores() < get_num_cpus(override_docker_cpu_warning=True):
        limits["num_cpus"] = machine.cores()
    if machine.memory_bytes() < get_system_memory():
        limits["_memory"], limits["object_store_memory"] = divide_node_memory()
    return limits


def may_have_gpus() -> bool:
    """Return whether a new Ray node might offer GPUs. This does not import Ray."""
    return has_resource_override() or _AMD_DEVICE.exists() or bool(machine.gpus())


def has_resource_override() -> bool:
    """Return whether the user tells Ray which resources a new node has."""
    return "RAY_OVERRIDE_RESOURCES" in os.environ


def describe_local_resources() -> dict[str, float]:
    """Return the CPUs and the bytes of memory that a new Ray node would have. This does not import Ray."""
    import psutil

    memory = psutil.virtual_memory()
    limit_bytes = machine.memory_bytes()
    worker_bytes, store_bytes = divide_node_memory(limit_bytes if limit_bytes < memory.total else memory.available)
    return {"CPU": float(machine.cores()), "memory": float(worker_bytes), "object_store_memory": float(store_bytes)}
