"""The cores and memory of a new node of Ray.

Ray sees only the limits at the root of the control groups, as a container has them. It would take the whole machine in a
Slurm job, in a systemd unit and under ``taskset``.
"""

from ray._common.utils import get_system_memory
from ray._private import ray_constants
from ray._private.utils import get_num_cpus, get_shared_memory_bytes

from faceloom.host import machine
from faceloom.host._system import MACOS


def divide_node_memory() -> tuple[int, int]:
    """Bytes for workers and for the object store: what this process may use, divided as Ray divides a machine's memory."""
    total = machine.memory_bytes()
    room: float = ray_constants.MAC_DEGRADED_PERF_MMAP_SIZE_LIMIT
    if not MACOS:  # Ray refuses a large store that exceeds /dev/shm, and keeps a small one on disk
        room = max(ray_constants.REQUIRE_SHM_SIZE_THRESHOLD, 0.95 * get_shared_memory_bytes())
    store = int(min(total * ray_constants.DEFAULT_OBJECT_STORE_MEMORY_PROPORTION, room))
    return total - store, store


def find_limits_ray_misses() -> dict[str, int]:
    """The arguments of ``ray.init`` for those limits of this process that Ray does not see."""
    limits = {}
    if machine.cores() < get_num_cpus(override_docker_cpu_warning=True):
        limits["num_cpus"] = machine.cores()
    if machine.memory_bytes() < get_system_memory():
        limits["_memory"], limits["object_store_memory"] = divide_node_memory()
    return limits
