"""Decide what happens after a worker has met a full disk, on one machine or on a cluster. The item never fails.

If the output's disk is full, the run ends. Otherwise the item is retried if there is room again, waits while other
workers' downloads are in its way, or moves to another node while its own is barred. If none of that helps, the run
ends too, with a message that says how to go on without a file that fits nowhere.

A node's :class:`ScratchSpace` has three sizes in bytes: ``free`` is what is free now, ``max_free`` is what would be
free without the workers' downloads, and ``total`` is the size of the disk.
"""

import math
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from faceloom.errors import UserError
from faceloom.runtime.executor import Ref, Remote, list_nodes
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.nodes.check import MIN_SCRATCH_BYTES, PathSnapshot, ScratchSpace, measure_scratch_space
from faceloom.runtime.nodes.needs import NodeRequirement
from faceloom.runtime.nodes.placement import list_checked_nodes
from faceloom.runtime.nodes.roster import Resources, bar_node, can_host_worker, is_checking_nodes, list_barred_nodes
from faceloom.storage.disk_space import find_scratch_root, is_in_output, make_disk_fault_error
from faceloom.storage.guard import suspend_guard
from faceloom.storage.location import location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote

type FullDiskRuling = Literal["wait", "redo"]
"""Whether an item that met a full disk keeps waiting, or is retried."""

_MAX_TRIES = 8
"""The run ends when one item has met a full disk this often. A quota, for example, does not show in the free space."""
_FULL_DISK_GRACE_S = 120.0
"""How long other programs may fill the disks before a file counts as too large."""
_MAX_WAIT_FOR_WORKERS_S = 3600.0
"""How long an item may wait for other workers on its node to delete their downloads."""
_MEASURE_TIMEOUT_S = 30.0
_MEASURE = Remote(measure_scratch_space, num_cpus=0, max_retries=0)
"""The Ray task that measures a node's scratch space."""


class FullDiskEvent(NamedTuple):
    """The report that a worker ran out of disk space for an item.

    Attributes:
        node: The id of the worker's node.
        needs: The resources that the worker reserves, which determine the other nodes that could take the item.
        files: The item's files.
        error: The error, from :func:`find_disk_fault`.
        times: How often the item has met a full disk.
        waited_s: How long ago it happened.
    """

    node: str
    needs: Resources
    files: Sequence[str]
    error: OSError
    times: int
    waited_s: float


class FullDiskJudge:
    """The driver's arbiter for full disks. It bars a node that is full, or too small for a file that fits on another
    node.

    Args:
        output: Where the run writes.
    """

    def __init__(self, output: str) -> None:
        self._output = output
        self._sizes: dict[str, int] = {}
        self._scratch_by_node: dict[str, ScratchSpace | None] = {}
        """The measurements for the current batch of events. None stands for a node that did not answer."""

    def make_rulings(self, events: Sequence[FullDiskEvent]) -> list[FullDiskRuling]:
        """Return one ruling for each event, based on fresh measurements of the disks.

        Raises:
            UserError: If the run cannot go on until the user makes room.
        """
        self._scratch_by_node = {}
        return list(map(self._rule_on, events))

    def _rule_on(self, event: FullDiskEvent) -> FullDiskRuling:
        """Decide whether one item is retried or waits, and bar its node if that is at fault."""
        if is_in_output(event.error, self._output):
            raise make_disk_fault_error(event.error, self._output) from event.error
        if event.times >= _MAX_TRIES:
            raise self._make_error(event) from event.error

        # If the node is already barred or does not answer, simply try the item again.
        if event.node in list_barred_nodes() or not (spaces := self._measure([event.node])):
            return "redo"

        # First consider the node itself: it may have space now, or once other workers delete their downloads.
        space = spaces[0]
        needed_bytes = sum(map(self._find_size, event.files))
        if space.free >= needed_bytes + MIN_SCRATCH_BYTES:
            return "redo"
        if space.max_free >= needed_bytes + MIN_SCRATCH_BYTES and event.waited_s < _MAX_WAIT_FOR_WORKERS_S:
            return "wait"

        if not is_checking_nodes():  # No other node can take over.
            raise self._make_error(event) from event.error

        # If the disk is full even without downloads, or the item has no download of known size, the node is at fault.
        if space.max_free < MIN_SCRATCH_BYTES or not needed_bytes:
            return self._bar(event.node, space.describe())

        # The files do not fit on this node, so see whether another one has space for them.
        checked_nodes = list_checked_nodes()
        other_nodes = {
            node
            for node, resources in list_nodes().items()
            if node != event.node and can_host_worker(resources, event.needs)
        }
        spaces = self._measure(other_nodes & checked_nodes.keys())
        if any(other_space.max_free >= needed_bytes + MIN_SCRATCH_BYTES for other_space in spaces):
            return self._bar(
                event.node, space.describe(f", which is not enough for {self._describe_files(event.files)}")
            )

        # Wait a little if some disk is large enough in principle, or if a node could not be measured.
        largest_disk_bytes = (
            max(any_space.total for any_space in (space, *spaces)) if len(spaces) == len(other_nodes) else math.inf
        )
        if largest_disk_bytes > needed_bytes and event.waited_s < _FULL_DISK_GRACE_S:
            return "wait"
        raise self._make_error(event) from event.error

    def _make_error(self, event: FullDiskEvent) -> UserError:
        """Create the error that ends the run. If the item's files are copied, it says how to go on without them."""
        advice = ""
        if event.files and (find_scratch_root(event.error) or any(map(self._find_size, event.files))):
            advice = (
                f"; if no node has enough space for {self._describe_files(event.files)}, remove that video from the "
                "footage, or set storage.source_mib below its size, so that only it fails"
            )
        return make_disk_fault_error(event.error, self._output, advice)

    def _describe_files(self, files: Sequence[str]) -> str:
        """Return the names of an item's files, with the size of their downloads if that is known."""
        num_bytes = sum(map(self._find_size, files))
        return scrubbed(" and ".join(files)) + (f" ({num_bytes / 2**20:.1f} MiB)" if num_bytes else "")

    def _bar(self, node: str, reason: str) -> FullDiskRuling:
        """Bar ``node`` until it has scratch space again, and return the ruling to retry the item."""
        # `snapshots` adds conditions to the check that lifts the bar. This one names no real path, and only demands the
        # free space in `min_free_bytes`.
        bar_node(
            node,
            reason,
            snapshots=[PathSnapshot(NodeRequirement("folder", "its scratch folder"), min_free_bytes=MIN_SCRATCH_BYTES)],
        )
        return "redo"

    def _measure(self, nodes: Collection[str]) -> list[ScratchSpace]:
        """Return the scratch space of each node that answers in time. A node is measured only once per batch of events."""
        if not is_checking_nodes():
            return [measure_scratch_space(current().config.scratch)]
        calls: dict[str, Ref] = {}
        for node in nodes:
            if node not in self._scratch_by_node:
                on_node = ray.util.scheduling_strategies.NodeAffinitySchedulingStrategy(node, soft=False)
                calls[node] = _MEASURE.options(scheduling_strategy=on_node).remote(current().config.scratch)
        deadline = time.monotonic() + _MEASURE_TIMEOUT_S
        for node, call in calls.items():
            self._scratch_by_node[node] = None
            with suppress(ray.exceptions.RayError):
                self._scratch_by_node[node] = ray.get(call, timeout=max(0.0, deadline - time.monotonic()))
        return [space for node in nodes if (space := self._scratch_by_node[node]) is not None]

    def _find_size(self, file: str) -> int:
        """Return the bytes that a download of ``file`` takes, or 0 if it is read in place or its size cannot be found."""
        if file not in self._sizes:
            # `suspend_guard` turns off retries, so that the driver does not wait for the storage here.
            with suppress(Exception), suspend_guard():  # every fsspec backend has its own exceptions
                self._sizes[file] = path.stat().st_size if is_remote(path := location(file)) else 0
        return self._sizes.get(file, 0)
