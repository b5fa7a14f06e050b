"""Merge the reads of neighbouring members of a remote tar into few range requests, and run requests concurrently."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from typing import NamedTuple, TypeVar

import google_crc32c

_MAX_WASTE_FRACTION = 0.05
"""How many unneeded bytes may be fetched to save requests, as a fraction of the needed bytes."""
_AT_ONCE = 8
"""The number of calls that :func:`map_ahead` runs at the same time."""
_T = TypeVar("_T")
_R = TypeVar("_R")


class TarMember(NamedTuple):
    """The position, size and checksum of one field of one sample in a tar, as the index lists them."""

    offset: int
    nbytes: int
    crc32c: int

    @property
    def end(self) -> int:
        """The offset just after the member's last byte."""
        return self.offset + self.nbytes

    def matches_checksum(self, data: bytes) -> bool:
        """Return whether ``data`` has the member's size and crc32c."""
        return len(data) == self.nbytes and bool(google_crc32c.value(data) == self.crc32c)


def coalesce_members(members: Iterable[TarMember]) -> list[list[TarMember]]:
    """Group ``members`` into runs, sorted by offset, that are each read with one request.

    The smallest gaps between members are bridged first, until the allowance of unneeded bytes is used up.
    """
    sorted_members = sorted(set(members))
    spare_bytes = _MAX_WASTE_FRACTION * sum(member.nbytes for member in sorted_members)
    joined_to_previous = set()
    for gap, index in sorted(
        (sorted_members[index].offset - sorted_members[index - 1].end, index) for index in range(1, len(sorted_members))
    ):
        if (spare_bytes := spare_bytes - gap) >= 0:
            joined_to_previous.add(index)
    runs: list[list[TarMember]] = []
    for index, member in enumerate(sorted_members):
        if index not in joined_to_previous:
            runs.append([])
        runs[-1].append(member)
    return runs


def read_adjacent_members(read: Callable[[int, int], bytes], run: list[TarMember]) -> dict[TarMember, bytes]:
    """Read a run of members, sorted by offset, with one call of ``read(start, nbytes)``. Return each one's unchecked
    bytes.
    """
    start = run[0].offset
    data = read(start, run[-1].end - start)
    return {member: data[member.offset - start : member.end - start] for member in run}


def map_ahead(function: Callable[[_T], _R], items: Iterable[_T]) -> Iterator[_R]:
    """Yield ``function(item)`` for each item, in order, with a few calls running ahead in threads.

    The threads end with the iteration, so that a forked process never inherits a dead pool.
    """
    futures = deque[Future[_R]]()
    with ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="shards-ranges") as pool:
        for item in items:
            futures.append(pool.submit(copy_context().run, function, item))
            if len(futures) == _AT_ONCE:
                yield futures.popleft().result()
        while futures:
            yield futures.popleft().result()
