"""Keep the ranks of ``train --ray`` on nodes that have the same code and see the same files as the driver.

Rank 0 need not be on the driver's node. A node that fails the check is *barred*. This module also inspects a cluster
for ``train --plan``.
"""

from contextlib import suppress
from pathlib import Path
from typing import Any

import ray
from ray.exceptions import RayError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.errors import UserError
from faceloom.host.gpu.old_gpus import is_old_gpu_name
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.cluster import connect
from faceloom.runtime.nodes.needs import GPU_RESOURCE_PREFIX, NodeRequirement, requirement_scope
from faceloom.runtime.nodes.placement import NO_GPU_NODE_SELECTOR, make_exclusion_selector
from faceloom.runtime.nodes.roster import check_nodes, list_barred_nodes
from faceloom.runtime.nodes.shutdown import disconnect
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.gpus import (
    GpuSpec,
    HardwareSurvey,
    count_ranks,
    find_limiting_gpu,
    list_visible_gpu_specs,
)
from faceloom.training.distributed.rank_counts import advise_workers
from faceloom.training.distributed.ranks import list_required_records
from faceloom.training.job import Job

_GPU_QUERY_TIMEOUT_S = 30.0


def select_nodes(config: TrainConfig, device: str, ranks: int) -> dict[str, str]:
    """Check new nodes, and return a Ray label selector that excludes the barred ones.

    Only barred nodes that have the resource ``device``, which is ``GPU`` or ``CPU``, are excluded. A run on CPUs also
    excludes GPU nodes, so that the autoscaler does not start one for it.

    Raises:
        UserError: If the other nodes have too little of that resource for the ranks.
    """
    # The paths to check come from the caller's `requirement_scope`. The argument gives the resources that one rank
    # needs.
    check_nodes({device: 1.0}, wait=True)
    barred_ids = list_barred_nodes()
    nodes = [node for node in ray.nodes() if node["Alive"] and node["Resources"].get(device)] if barred_ids else []
    barred_hosts = ", ".join(sorted({node["NodeManagerHostname"] for node in nodes if node["NodeID"] in barred_ids}))
    selector = NO_GPU_NODE_SELECTOR if device == "CPU" else {}
    if not barred_hosts:
        return selector
    num_usable = sum(int(node["Resources"][device]) for node in nodes if node["NodeID"] not in barred_ids)
    if num_usable < ranks:
        raise UserError(
            f"without {barred_hosts}, the cluster has {pluralize(num_usable, device)} for {pluralize(ranks, 'rank')}; "
            f"fix the problems above{advise_workers(config, num_usable)}"
        )
    return selector | make_exclusion_selector(barred_ids)


def survey_cluster(address: str, job: Job, workers: int | None, out: Path | None) -> HardwareSurvey:
    """Find the ranks and the GPU that a job would get on the Ray cluster at ``address``, for ``--plan``.

    This writes nothing, and disconnects from Ray afterwards. A :class:`UserError` is returned as the survey's ``fault``.

    Args:
        workers: The value of ``--workers``, if any.
        out: The run's folder, if the nodes should be checked for access to it.
    """
    survey = HardwareSurvey(workers or 1)
    try:
        resources = connect(address)
        num_gpus = int(resources.get("GPU", 0))
        survey.ranks = workers or num_gpus or 1

        # Nodes must be able to read the JSON files that describe the datasets, and the checkpoint to start from, if
        # any.
        required_records = list_required_records([*job.data, job.held_out], job.start)
        survey.card = _query_limiting_gpu()

        # This is called only for its error if the cluster is too small, and its note on idle GPUs.
        count_ranks(job.config, workers, resources)

        # A `folder` must only be shared. Unlike an `output`, it is checked without writing to it.
        with requirement_scope(
            *([NodeRequirement.from_path("folder", out)] if out else []), *required_records.values()
        ):
            select_nodes(job.config, "GPU" if num_gpus else "CPU", survey.ranks)
    except UserError as error:  # Users may plan a run before they start its cluster.
        survey.fault = str(error)
    finally:
        disconnect()
    return survey


def _query_limiting_gpu() -> GpuSpec | None:
    """Ask the cluster's nodes for their GPUs, and return the one that limits a run, or None if there is none.

    Ray does not know the memory of GPUs, so its names of their models are used only if no node answers.
    """
    nodes = [node for node in ray.nodes() if node["Alive"] and node["Resources"].get("GPU")]
    # The task reserves no GPU, but must see those that its node offers.
    runtime_env = {"env_vars": {"RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "0"}}
    list_task: Any = ray.remote(num_cpus=0, max_retries=0, runtime_env=runtime_env)(list_visible_gpu_specs)
    strategies = [NodeAffinitySchedulingStrategy(node["NodeID"], soft=False) for node in nodes]
    calls = [list_task.options(scheduling_strategy=strategy).remote() for strategy in strategies]
    cards: list[GpuSpec] = []
    for call in ray.wait(calls, num_returns=len(calls), timeout=_GPU_QUERY_TIMEOUT_S)[0] if calls else ():
        with suppress(RayError):  # A node with other code is reported by the check of the nodes.
            cards += ray.get(call)
    kinds = [
        name.removeprefix(GPU_RESOURCE_PREFIX)
        for node in nodes
        for name in node["Resources"]
        if name.startswith(GPU_RESOURCE_PREFIX)
    ]
    return find_limiting_gpu(cards or [GpuSpec(kind, None, is_old_gpu_name(kind)) for kind in kinds])
