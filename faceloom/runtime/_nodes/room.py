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

from faceloom.runtime._nodes.check import LEAST_ROOM, Room, Sight, measure_room
from faceloom.runtime._nodes.needs import Need
from faceloom.runtime._nodes.placing import list_checked_nodes, list_nodes
from faceloom.runtime._nodes.roster import Resources, bar_node, is_able, list_barred
from faceloom.storage._guard import unguarded
from faceloom.storage.location import is_remote, location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.transfers import current

FULL = os.strerror(errno.ENOSPC)
_MOMENT_S = 120.0
"""So long may other programs fill the disks before a file counts as too large."""
_CROWDED_S = 3600.0
"""The same for the copies of other workers."""
_ANSWER_S = 30.0
_MEASURE: Any = ray.remote(num_cpus=0, max_retries=0)(measure_room)


class Lack(NamedTuple):
    """A worker with these ``needs`` found no room on ``node`` for an item with these ``files``, ``waited_s`` ago."""

    node: str
    needs: Resources
    files: Sequence[str]
    waited_s: float = 0.0


class Ruling(NamedTuple):
    """What to do with the item. ``told`` says why it fails."""

    action: Literal["wait", "redo", "fail"]
    told: str = ""


class RoomJudge:
    """Works in the driver. It bars a node that is full, or too small for a file that fits on another."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}
        self._rooms: dict[str, Room | None] = {}

    def make_rulings(self, lacks: Sequence[Lack]) -> list[Ruling]:
        """One ruling for each lack, by the disks as they are now."""
        self._rooms = {}
        return list(map(self._rule_on, lacks))

    def _rule_on(self, lack: Lack) -> Ruling:
        if lack.node in list_barred() or not (rooms := self._measure([lack.node])):
            return Ruling("redo")
        room = rooms[0]
        size = sum(map(self._find_size, lack.files))
        named = f"{scrubbed(' and '.join(lack.files))} ({size / 2**20:.1f} MiB)"
        if room.free >= size + LEAST_ROOM:
            return Ruling("redo")
        if room.most >= size + LEAST_ROOM and lack.waited_s < _CROWDED_S:
            return Ruling("wait")
        if room.most < LEAST_ROOM or not size:
            return self._bar(lack.node, room.describe())
        checked = list_checked_nodes()
        others = {node for node, has in list_nodes().items() if node != lack.node and is_able(has, lack.needs)}
        rooms = self._measure(others & checked.keys())
        if any(other.most >= size + LEAST_ROOM for other in rooms):
            return self._bar(lack.node, room.describe(f", too little for {named}"))
        largest = max(each.total for each in (room, *rooms)) if len(rooms) == len(others) else math.inf
        if largest > size and lack.waited_s < _MOMENT_S:
            return Ruling("wait")
        return Ruling("fail", f"no node has room for {named} in its scratch folder (storage.scratch)")

    def _bar(self, node: str, told: str) -> Ruling:
        bar_node(node, told, sights=[Sight(Need("folder", "its scratch folder"), room=LEAST_ROOM)])
        return Ruling("redo")

    def _measure(self, nodes: Collection[str]) -> list[Room]:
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
            with suppress(Exception), unguarded():  # every fsspec backend has its own exceptions
                self._sizes[file] = path.stat().st_size if is_remote(path := location(file)) else 0
        return self._sizes.get(file, 0)
