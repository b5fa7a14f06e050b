"""Decides what becomes of an item that has met a full disk on a cluster: is the node too full, or the file too large?"""

import errno
import math
import os
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple

import ray
from ray.exceptions import RayError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from faceloom.runtime._nodes.check import MIN_SCRATCH_BYTES, PathSnapshot, ScratchSpace, measure_scratch_space
from faceloom.runtime._nodes.needs import NodeRequirement
from faceloom.runtime._nodes.placing import list_checked_nodes, list_nodes
from faceloom.runtime._nodes.roster import Resources, bar_node, can_host_worker, list_barred_nodes
from faceloom.storage._guard import suspend_guard
from faceloom.storage.location import is_remote, location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.transfers import current

DISK_FULL_MESSAGE = os.strerror(errno.ENOSPC)
_MOMENT_S = 120.0
"""So long may other programs fill the disks before a file counts as too large."""
_CROWDED_S = 3600.0
"""The same for the copies of other workers."""
_ANSWER_S = 30.0
_MEASURE: Any = ray.remote(num_cpus=0, max_retries=0)(measure_scratch_space)


class FullDiskEvent(NamedTuple):
    """A worker with these ``needs`` found no room on ``node`` for an item with these ``files``, ``waited_s`` ago."""

    node: str
    needs: Resources
    files: Sequence[str]
    waited_s: float = 0.0


class FullDiskRuling(NamedTuple):
    """What to do with the item. ``told`` says why it fails."""

    action: Literal["wait", "redo", "fail"]
    told: str = ""


class FullDiskJudge:
    """Works in the driver. It bars a node that is full, or too small for a file that fits on another."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}
        self._rooms: dict[str, ScratchSpace | None] = {}

    def make_rulings(self, lacks: Sequence[FullDiskEvent]) -> list[FullDiskRuling]:
        """One ruling for each lack, by the disks as they are now."""
        self._rooms = {}
        return list(map(self._rule_on, lacks))

    def _rule_on(self, lack: FullDiskEvent) -> FullDiskRuling:
        if lack.node in list_barred_nodes() or not (rooms := self._measure([lack.node])):
            return FullDiskRuling("redo")
        room = rooms[0]
        size = sum(map(self._find_size, lack.files))
        named = f"{scrubbed(' and '.join(lack.files))} ({size / 2**20:.1f} MiB)"
        if room.free >= size + MIN_SCRATCH_BYTES:
            return FullDiskRuling("redo")
        if room.most >= size + MIN_SCRATCH_BYTES and lack.waited_s < _CROWDED_S:
            return FullDiskRuling("wait")
        if room.most < MIN_SCRATCH_BYTES or not size:
            return self._bar(lack.node, room.describe())
        checked = list_checked_nodes()
        others = {node for node, has in list_nodes().items() if node != lack.node and can_host_worker(has, lack.needs)}
        rooms = self._measure(others & checked.keys())
        if any(other.most >= size + MIN_SCRATCH_BYTES for other in rooms):
            return self._bar(lack.node, room.describe(f", too little for {named}"))
        largest = max(each.total for each in (room, *rooms)) if len(rooms) == len(others) else math.inf
        if largest > size and lack.waited_s < _MOMENT_S:
            return FullDiskRuling("wait")
        return FullDiskRuling("fail", f"no node has room for {named} in its scratch folder (storage.scratch)")

    def _bar(self, node: str, told: str) -> FullDiskRuling:
        bar_node(
            node, told, sights=[PathSnapshot(NodeRequirement("folder", "its scratch folder"), room=MIN_SCRATCH_BYTES)]
        )
        return FullDiskRuling("redo")

    def _measure(self, nodes: Collection[str]) -> list[ScratchSpace]:
        """Without the nodes that give no answer."""
        calls: dict[str, ray.ObjectRef] = {}
        for node in nodes:
            if node not in self._rooms:
                there = NodeAffinitySchedulingStrategy(node, soft=False)
                calls[node] = _MEASURE.options(scheduling_strategy=there).remote(current().config.scratch)
        until = time.monotonic() + _ANSWER_S
        for node, call in calls.items():
            self._rooms[node] = None
            with suppress(RayError):
                self._rooms[node] = ray.get(call, timeout=max(0.0, until - time.monotonic()))
        return [room for node in nodes if (room := self._rooms[node]) is not None]

    def _find_size(self, file: str) -> int:
        """The bytes of its copy; 0 if it is read in place, or if the driver cannot tell."""
        if file not in self._sizes:
            with suppress(Exception), suspend_guard():  # every fsspec backend has its own exceptions
                self._sizes[file] = path.stat().st_size if is_remote(path := location(file)) else 0
        return self._sizes.get(file, 0)
