"""Compare the worker pools of a plan with the hardware, and name the setting that gives a pool more workers.

A pool's settings are under ``run.face``, ``run.flow`` or ``run.measure``: ``cpus`` and ``gpus`` are what one worker
reserves, and ``workers`` fixes their number. A fixed number may exceed the hardware, because nodes can join later.
Until they do, the surplus workers do not start.
"""

import math
from dataclasses import asdict

from faceloom.curation.config import RunConfig
from faceloom.curation.planning.hardware import GPU_GIB_PER_WORKER, ClusterHardware
from faceloom.curation.planning.pools import PoolSizes
from faceloom.runtime.pools.workers import fits


def count_startable_workers(sizes: PoolSizes, run: RunConfig, hardware: ClusterHardware) -> PoolSizes:
    """Return how many workers of each pool the hardware's CPUs and GPUs can hold at once.

    Pools that were sized automatically fit already, so they take their resources first. If a pool would get no worker,
    the build must wait for nodes to join, and ``sizes`` is returned unchanged.
    """
    wanted = {name: count for name, count in asdict(sizes).items() if count}
    # Measure workers reserve no CPU.
    reservations = {
        name: {"CPU": 0.0 if name == "measure" else getattr(run, name).cpus, "GPU": getattr(run, name).gpus}
        for name in wanted
    }

    # Each pool gets one worker before any pool gets a second.
    free = {kind: hardware.total(kind) - sum(needs[kind] for needs in reservations.values()) for kind in ("CPU", "GPU")}
    if min(free.values()) < -1e-9:
        return sizes

    startable = asdict(sizes)
    for name in sorted(wanted, key=lambda name: (bool(getattr(run, name).workers), not reservations[name]["GPU"])):
        needs = {kind: amount for kind, amount in reservations[name].items() if amount}
        num_further = min([wanted[name] - 1, *(fits(free[kind], amount) for kind, amount in needs.items())])
        for kind, amount in needs.items():
            free[kind] -= num_further * amount
        startable[name] = 1 + num_further
    return PoolSizes(**startable)


def warn_of_surplus_workers(
    sizes: PoolSizes, startable: PoolSizes, run: RunConfig, hardware: ClusterHardware
) -> list[str]:
    """Return a warning for each pool that has more workers than ``startable``, which the hardware can hold."""
    warnings = []
    for name, num_wanted in asdict(sizes).items():
        if (num_startable := getattr(startable, name)) == num_wanted:
            continue
        pool = getattr(run, name)
        lacks_gpus = name == "measure" or (pool.gpus and not _has_spare_gpus(pool.gpus, startable, run, hardware))
        key, unit = ("gpus", "GPU") if lacks_gpus else ("cpus", "CPU")
        warnings.append(
            f"warning: only {num_startable:,} of the {num_wanted:,} {name} workers can start, because each reserves "
            f"{getattr(pool, key):g} {unit} and the cluster has {hardware.total(unit):g}. The forecast assumes "
            f"{num_startable:,}. Add nodes, or lower run.{name}.{key} or run.{name}.workers."
        )
    return warnings


def advise_on_pool(name: str, startable: PoolSizes, run: RunConfig, hardware: ClusterHardware) -> str:
    """Say which setting gives more workers to the pool ``name``, which is ``flow`` or ``measure``."""
    pool = getattr(run, name)
    if not pool.gpus or (pool.workers and _has_spare_gpus(pool.gpus, startable, run, hardware)):
        return f"more workers would help (run.{name}.workers), if there is enough memory for them"

    # The workers have reserved all GPUs, so more of them can start only if each reserves less.
    smaller_fraction = min(1.0, pool.gpus) / 2
    needed_gib = math.floor(1 / smaller_fraction) * GPU_GIB_PER_WORKER
    if any((gpu.free_mib or 0) < needed_gib * 1024 for gpu in hardware.gpus):
        return "more GPUs would help; the present ones do not have enough memory for more workers"
    more_workers = f" and a higher run.{name}.workers" if pool.workers == getattr(startable, name) else ""
    return (
        f"more workers would help: --set run.{name}.gpus={smaller_fraction:g}{more_workers}, which needs {needed_gib} "
        "GiB on each GPU"
    )


def _has_spare_gpus(gpus: float, startable: PoolSizes, run: RunConfig, hardware: ClusterHardware) -> bool:
    """Return whether the started workers leave enough of the GPUs for another worker that reserves ``gpus``."""
    reserved = sum(count * getattr(run, name).gpus for name, count in asdict(startable).items())
    return bool(fits(hardware.total("GPU") - reserved, gpus))
