"""Size one of curation's worker pools for a command that runs no other pool."""

from collections.abc import Mapping

from faceloom.curation.config import VideoPoolConfig
from faceloom.errors import UserError
from faceloom.runtime.pools.workers import fits


def compute_pool_size(pool: VideoPoolConfig, key: str, resources: Mapping[str, float], threads: int, gib: float) -> int:
    """Return the size of one of curation's pools when it has the cluster to itself, or ``pool.workers`` if that is set.

    Args:
        key: The name of the pool's settings, for the error message.
        resources: The cluster's totals, as Ray reports them.
        threads: The number of CPU threads that one worker keeps busy.
        gib: The memory that one worker needs, in GiB.

    Raises:
        UserError: If the cluster cannot provide what one worker reserves.
    """
    if pool.workers:
        return pool.workers
    max_workers_by_resource = {
        resource: fits(resources.get(resource, 0.0), amount) for resource, amount in pool.needs.items() if amount
    }
    for resource, num_workers in max_workers_by_resource.items():
        if not num_workers:
            raise UserError(
                f"a worker needs {pool.needs[resource]:g} {resource}, but the cluster has {resources.get(resource, 0.0):g}; "
                f"lower cpus, gpus or resources in {key}, add nodes, or set {key}.workers to wait for nodes to join"
            )

    # `pool.cpus` is meant for two pools that share their CPUs. Here every worker computes all the time, so its real
    # threads and memory limit the size too.
    useful_limits = [fits(resources["CPU"], threads)]
    useful_limits += [fits(resources["memory"], gib * 2**30)] if "memory" in resources else []
    return max(1, min(*max_workers_by_resource.values(), *useful_limits))
