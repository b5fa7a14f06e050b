"""The resources that a run would have, for ``--plan``. No Ray is started to find them."""

import os
from collections import defaultdict

import ray
from ray._private.resource_and_label_spec import ResourceAndLabelSpec

from faceloom.runtime._nodes.node_size import unseen_limits
from faceloom.runtime._nodes.placing import Resources, list_checked_nodes, list_nodes
from faceloom.runtime._nodes.roster import check_nodes, list_barred
from faceloom.runtime.cluster import connect


def nodes(address: str | None) -> list[Resources]:
    """Ray's resources of each node that may work. A cluster that is running is joined and checked."""
    if ray.is_initialized() or (address or os.environ.get("RAY_ADDRESS") or "local") != "local":
        connect(address)
        check_nodes(wait=True)
        return list(list_checked_nodes().values())
    # As a new node counts them, with the limits of a container and CUDA_VISIBLE_DEVICES.
    limits = {name.lstrip("_"): amount for name, amount in unseen_limits().items()}  # ray.init has `_memory`
    found = ResourceAndLabelSpec(**limits).resolve(is_head=True).to_resource_dict()
    return [{kind: float(amount) for kind, amount in found.items()}]


def list_resting() -> list[Resources]:
    """Ray's resources of each barred node, which may yet come back."""
    barred = list_barred()
    return [has for node, has in list_nodes().items() if node in barred] if barred else []


def resources(address: str | None) -> dict[str, float]:
    """The sums over :func:`nodes`."""
    totals: defaultdict[str, float] = defaultdict(float)
    for node in nodes(address):
        for kind, amount in node.items():
            totals[kind] += amount
    return dict(totals)
