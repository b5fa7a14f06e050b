"""Predict the resources that a run would have, for ``--plan``, without starting Ray."""

import os
from collections import defaultdict

from faceloom.runtime.cluster import connect
from faceloom.runtime.executor import list_nodes
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.losses import wait_for_lost_gpu_nodes
from faceloom.runtime.nodes.node_size import describe_local_resources, find_limits_ray_misses, may_have_gpus
from faceloom.runtime.nodes.placement import list_checked_nodes
from faceloom.runtime.nodes.roster import Resources, check_nodes, list_barred_nodes
from faceloom.runtime.tasks import is_connected


def predict_node_resources(address: str | None) -> list[Resources]:
    """Return Ray's resources for each node on which a run could work.

    If a cluster is already connected or has an address, it is joined and its nodes are checked. Otherwise, the result
    describes the single node that would be started on this machine.
    """
    if ray.is_initialized() or (address or os.environ.get("RAY_ADDRESS") or "local") != "local":
        connect(address)

        # Wait for each node to show that it has this process's code and can see the required files.
        check_nodes(wait=True)

        # Settings depend on whether there are GPUs, so give the only nodes with GPUs time to restart if they just died.
        # A node may also have restarted during the first check, and counts only once it has passed its own.
        wait_for_lost_gpu_nodes()
        check_nodes(wait=True)
        return list(list_checked_nodes().values())
    if not may_have_gpus():
        return [describe_local_resources()]
    from ray._private.resource_and_label_spec import ResourceAndLabelSpec

    # Count the resources as a new node would, with the limits of a container and CUDA_VISIBLE_DEVICES.
    limits = {name.lstrip("_"): amount for name, amount in find_limits_ray_misses().items()}  # ray.init has `_memory`
    resources = ResourceAndLabelSpec(**limits).resolve(is_head=True).to_resource_dict()
    return [{kind: float(amount) for kind, amount in resources.items()}]


def list_barred_resources() -> list[Resources]:
    """Return Ray's resources for each live node that is barred, and may yet come back."""
    barred_nodes = list_barred_nodes()
    return [resources for node, resources in list_nodes().items() if node in barred_nodes] if barred_nodes else []


def predict_total_resources(address: str | None) -> dict[str, float]:
    """Return the total of each resource over the nodes of :func:`predict_node_resources`."""
    totals: defaultdict[str, float] = defaultdict(float)
    for node in predict_node_resources(address):
        for kind, amount in node.items():
            totals[kind] += amount
    return dict(totals)


def join_if_running(address: str | None) -> float:
    """Join a run's cluster if one is already running, and return its number of CPUs. Otherwise return 0."""
    resources = predict_total_resources(address)
    return resources.get("CPU", 0.0) if is_connected() else 0.0
