"""Wait until a Ray cluster has the resources for all ranks of a training run."""

import time
from collections.abc import Mapping
from logging import getLogger

import ray
from ray.util.placement_group import placement_group, remove_placement_group

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE

logger = getLogger(__name__)

_FIRST_NOTE_S = 10.0
"""The wait before the first log message about missing resources."""
_MAX_NOTE_INTERVAL_S = 600.0


def wait_for_room(needs: Mapping[str, float], ranks: int, wait_s: float, nodes: dict[str, str] | None = None) -> None:
    """Block until the resources for all ranks are free at once. Ray's autoscaler adds nodes for them if it can.

    What is lacking is logged after 10 s, and then at intervals that double up to ten minutes. Nothing stays reserved on
    return, so another job may still take the resources first.

    Args:
        needs: The Ray resources of one rank, such as ``{"GPU": 1.0}``.
        ranks: The number of ranks.
        nodes: Ray's label selector for the allowed nodes.

    Raises:
        UserError: If there is still no room after ``wait_s`` seconds.
    """
    group = placement_group([dict(needs)] * ranks, bundle_label_selector=[nodes] * ranks if nodes else None)
    start_time = time.monotonic()
    next_note_s = _FIRST_NOTE_S
    try:
        while not group.wait(1):  # Wait one second at a time, because Ctrl-C takes effect only once this call returns.
            waited_s = time.monotonic() - start_time
            if waited_s >= wait_s:
                raise UserError(
                    f"the ranks did not start within {wait_s:g} s (parallel.wait_s): {_describe_shortage(needs, ranks)}; "
                    "run the same command with --resume when enough resources are free, or with fewer --workers"
                )
            if waited_s >= next_note_s:
                logger.log(NOTE, "waiting to start the ranks: %s", _describe_shortage(needs, ranks))
                next_note_s += min(next_note_s, _MAX_NOTE_INTERVAL_S)
    finally:
        remove_placement_group(group)


def _describe_shortage(needs: Mapping[str, float], ranks: int) -> str:
    """Return a message that says how much of each resource the ranks need, the cluster has, and other jobs hold."""
    cluster_totals = ray.cluster_resources()
    available = ray.available_resources()
    phrases = []
    for resource, amount in needs.items():
        total = cluster_totals.get(resource, 0.0)
        in_use = total - available.get(resource, 0.0)
        phrases.append(
            f"they need {amount * ranks:g} {resource}, but the cluster has {total:g}"
            + (f", and other jobs are using {in_use:g} of them" if in_use else "")
        )
    return "; ".join(phrases)
