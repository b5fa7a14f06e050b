"""Divide a cluster's CPUs, GPUs and memory between the face pool and the flow pool."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from faceloom.curation.config import CurationConfig, RunConfig, VideoPoolConfig
from faceloom.curation.planning.worker_memory import estimate_worker_gib
from faceloom.errors import UserError
from faceloom.runtime.pools.workers import fits


@dataclass(frozen=True)
class PoolSizes:
    """The number of workers in each pool."""

    face: int
    flow: int
    measure: int = 0


def size_face_and_flow_pools(
    run: RunConfig, resources: Mapping[str, float], config: CurationConfig | None
) -> PoolSizes:
    """Divide a cluster's resources between the face pool and the flow pool, as ``preflight.pool_sizes`` describes."""
    if not (run.face.workers and run.flow.workers):
        _refuse_small_cluster(run, resources)

    # Size the flow pool first, leaving CPUs for the face workers that are set, or for at least one. `workers` is 0
    # unless the user has set it. `fits(amount, need)` is the number of workers with this need that fit into the amount.
    num_cpus = resources.get("CPU", 0.0)
    face_pool_cpus = max(1, run.face.workers) * run.face.cpus
    if run.flow.workers:
        num_flow_workers = run.flow.workers
    elif run.flow.gpus:
        num_flow_workers = min(fits(resources["GPU"], run.flow.gpus), fits(num_cpus - face_pool_cpus, run.flow.cpus))
    elif run.face.workers:
        num_flow_workers = fits(num_cpus - face_pool_cpus, run.flow.cpus)
    else:
        num_flow_workers = fits(num_cpus, run.face.cpus + run.flow.cpus)
    num_gpus = resources.get("GPU", 0.0)
    if run.face.gpus and run.flow.gpus and not run.flow.workers:
        num_flow_workers = min(num_flow_workers, fits(num_gpus / 2, run.flow.gpus))
    num_flow_workers = max(1, min(num_flow_workers, _get_worker_limit(run.flow, resources)))

    # The face pool takes what is left.
    num_face_workers = fits(num_cpus - num_flow_workers * run.flow.cpus, run.face.cpus)
    if run.face.gpus:
        num_face_workers = min(num_face_workers, fits(num_gpus - num_flow_workers * run.flow.gpus, run.face.gpus))
    if run.flow.gpus and run.face.cpus < 1 and "cpus" not in run.face.model_fields_set:
        # The default of half a CPU assumes a core that is shared with a flow worker.
        num_face_workers = min(num_face_workers, int(num_cpus) - num_flow_workers)
    sizes = PoolSizes(
        face=run.face.workers or max(1, min(num_face_workers, _get_worker_limit(run.face, resources))),
        flow=num_flow_workers,
    )
    if "memory" not in resources:
        return sizes
    return _shrink_to_memory(sizes, run, resources["memory"] / 2**30, config or CurationConfig())


def _shrink_to_memory(sizes: PoolSizes, run: RunConfig, memory_gib: float, config: CurationConfig) -> PoolSizes:
    """Shrink the face and flow pools until they fit into ``memory_gib``, keeping at least one worker in each.

    Pools on CPUs shrink in proportion, but a flow pool on GPUs may take half of the memory first. A pool whose size is
    set does not shrink.
    """
    face_gib, flow_gib = estimate_worker_gib(config, bool(run.flow.gpus))
    fitting_fraction = memory_gib / (sizes.face * face_gib + sizes.flow * flow_gib)
    if fitting_fraction >= 1:
        return sizes
    if run.face.workers:
        flow_pool_gib = memory_gib - sizes.face * face_gib
    else:
        flow_pool_gib = max(fitting_fraction * sizes.flow * flow_gib, memory_gib / 2 if run.flow.gpus else 0)
    num_flow_workers = run.flow.workers or max(1, min(sizes.flow, fits(flow_pool_gib, flow_gib)))
    return PoolSizes(
        run.face.workers or max(1, min(sizes.face, fits(memory_gib - num_flow_workers * flow_gib, face_gib))),
        num_flow_workers,
    )


def _get_worker_limit(pool: VideoPoolConfig, resources: Mapping[str, float]) -> int:
    """Return the pool's size if it is set, or else how many workers its custom Ray ``resources`` allow.

    A pool that needs no custom resources is unlimited, which is returned as ``2**31``.
    """
    if pool.workers:
        return pool.workers
    return min((fits(resources[kind], amount) for kind, amount in pool.resources.items() if amount), default=2**31)


def _refuse_small_cluster(run: RunConfig, resources: Mapping[str, float]) -> None:
    """Raise :class:`UserError` if the cluster cannot run one face worker and one flow worker together."""
    needed_resources = Counter(run.face.needs)
    needed_resources.update(run.flow.needs)
    insufficient_resources = {
        kind: amount for kind, amount in needed_resources.items() if resources.get(kind, 0.0) < amount
    }
    if insufficient_resources:
        missing_text = ", ".join(
            f"{amount:g} {kind} (the cluster has {resources.get(kind, 0.0):g})"
            for kind, amount in insufficient_resources.items()
        )
        raise UserError(
            f"a face worker and a flow worker together need {missing_text}; lower cpus, gpus or resources in run.face and "
            "run.flow, add nodes, or set run.face.workers and run.flow.workers to wait for nodes to join"
        )
