"""Waiting until a Ray cluster has room for all ranks of a run."""

import time
from collections.abc import Mapping
from logging import getLogger

import ray
from ray.util.placement_group import placement_group, remove_placement_group

from faceloom.errors import UserError
from faceloom.runtime.logs import NOTE

logger = getLogger(__name__)

_FIRST_NOTE_S = 10.0
_NOTES_APART_S = 600.0


def wait_for_room(needs: Mapping[str, float], ranks: int, wait_s: float, _nodes: dict[str, str] | None = None) -> None:
    """Return when ``ranks`` times the resources ``needs`` are free at once. Ray's autoscaler adds nodes for them if it can.

    Notes in the log say what is lacking: after 10 s, then in intervals that double up to ten minutes. Raises
    :class:`UserError` after ``wait_s`` seconds. Nothing is reserved on return, so another job may still be quicker.
    """
    group = placement_group([dict(needs)] * ranks, bundle_label_selector=[_nodes] * ranks if _nodes else None)
    began = time.monotonic()
    note_s = _FIRST_NOTE_S
    try:
        while not group.wait(1):  # Ctrl-C must wait as long as this call
            waited_s = time.monotonic() - began
            if waited_s >= wait_s:
                raise UserError(
                    f"the ranks did not start within {wait_s:g} s (parallel.wait_s): {_lacking(needs, ranks)}; run the same "
                    "command with --resume when there is room, or with fewer --workers"
                )
            if waited_s >= note_s:
                logger.log(NOTE, "waiting to start the ranks: %s", _lacking(needs, ranks))
                note_s += min(note_s, _NOTES_APART_S)
    finally:
        remove_placement_group(group)


def _lacking(needs: Mapping[str, float], ranks: int) -> str:
    """Say how much the ranks need of each resource, how much there is, and how much of that is taken."""
    there = ray.cluster_resources()
    free = ray.available_resources()
    told = []
    for kind, amount in needs.items():
        total = there.get(kind, 0.0)
        held = total - free.get(kind, 0.0)
        told.append(
            f"they need {amount * ranks:g} {kind}, but the cluster has {total:g}"
            + (f", and other jobs hold {held:g} of them" if held else "")
        )
    return "; ".join(told)
