"""Determine the cores, memory and GPUs that a new Ray node should offer.

Ray sees only the limits at the root of the control groups, as a container has them. It would take the whole machine in
a Slurm job, in a systemd unit and under ``taskset``. It also counts every entry of ``CUDA_VISIBLE_DEVICES`` as a GPU,
even ``-1``.
"""

from ray._common.utils import get_system_memory
from ray._private import ray_constants
from ray._private.utils import get_num_cpus, get_shared_memory_bytes

from faceloom.host import machine
from faceloom.host.gpu.visibility import read_visible_ids
from faceloom.host.system import MACOS


def divide_node_memory() -> tuple[int, int]:
    """Divide the memory that this process may use as Ray divides a machine's, and return the bytes for workers and
    object store.
    """
    total_bytes = machine.memory_bytes()
    max_store_bytes: float = ray_constants.MAC_DEGRADED_PERF_MMAP_SIZE_LIMIT
    if not MACOS:  # Ray refuses a large store that exceeds /dev/shm, and keeps a small one on disk
        max_store_bytes = max(ray_constants.REQUIRE_SHM_SIZE_THRESHOLD, 0.95 * get_shared_memory_bytes())
    store_bytes = int(min(total_bytes * ray_constants.DEFAULT_OBJECT_STORE_MEMORY_PROPORTION, max_store_bytes))
    return total_bytes - store_bytes, store_bytes


def find_limits_ray_misses() -> dict[str, int]:
    """Return the arguments of ``ray.init`` for the limits of this process that Ray does not detect."""
    limits = {}
    if read_visible_ids() is not None:
        limits["num_gpus"] = len(machine.gpus())
    if machine.cores() < get_num_cpus(override_docker_cpu_warning=True):
        limits["num_cpus"] = machine.cores()
    if machine.memory_bytes() < get_system_memory():
        limits["_memory"], limits["object_store_memory"] = divide_node_memory()
    return limits
