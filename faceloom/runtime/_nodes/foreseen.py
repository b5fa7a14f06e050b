"""The resources that a run would have, for ``--plan``. No Ray is started to find them."""

import os
from collections import defaultdict

import ray
from ray._private.resource_and_label_spec import ResourceAndLabelSpec

from faceloom.runtime._nodes.node_size import find_limits_ray_misses
from faceloom.runtime._nodes.placing import Resources, list_checked_nodes, list_nodes
from faceloom.runtime._nodes.roster import check_nodes, list_barred_nodes
from faceloom.runtime.cluster import connect


def predict_node_resources(address: str | None) -> list[Resources]:
    """Ray's resources of each node that may work. A cluster that is running is joined and checked."""
    if ray.is_initialized() or (address or os.environ.get("RAY_ADDRESS") or "local") != "local":
        connect(address)
        check_nodes(wait=True)
        return list(list_checked_nodes().values())
    # As a new node counts them, with the limits of a container and CUDA_VISIBLE_DEVICES.
    limits = {name.lstrip("_"): amount for name, amount in find_limits_ray_misses().items()}  # ray.init has `_memory`
    found = ResourceAndLabelSpec(**limits).resolve(is_head=True).to_resource_dict()
    return [{kind: float(amount) for kind, amount in found.items()}]


def list_barred_resources() -> list[Resources]:
    """Ray's resources of each barred node, which may yet come back."""
    barred = list_barred_nodes()
    return [has for node, has in list_nodes().items() if node in barred] if barred else []


def predict_total_resources(address: str | None) -> dict[str, float]:
    """The sums over :func:`predict_node_resources`."""
    totals: defaultdict[str, float] = defaultdict(float)
    for node in predict_node_resources(address):
        for kind, amount in node.items():
            totals[kind] += amount
    return dict(totals)
