"""Turns the wanted members of a tar into few requests, and lets these wait at the same time."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from typing import NamedTuple, TypeVar

import google_crc32c

_WASTE = 0.05
"""The share of a sample's wanted bytes that may be fetched in vain, to spare requests."""
_AT_ONCE = 8
_T = TypeVar("_T")
_R = TypeVar("_R")


class TarMember(NamedTuple):
    """One field of one sample, as the index lists it."""

    offset: int
    nbytes: int
    crc32c: int

    @property
    def end(self) -> int:
        """The offset after its last byte."""
        return self.offset + self.nbytes

    def matches_checksum(self, data: bytes) -> bool:
        """Whether ``data`` is what was written."""
        return len(data) == self.nbytes and bool(google_crc32c.value(data) == self.crc32c)


def coalesce_members(members: Iterable[TarMember]) -> list[list[TarMember]]:
    """Runs of ``members`` that are each read in one request. The smallest gaps are bridged first."""
    ordered = sorted(set(members))
    spare = _WASTE * sum(member.nbytes for member in ordered)
    bridged = set()
    for gap, at in sorted((ordered[at].offset - ordered[at - 1].end, at) for at in range(1, len(ordered))):
        if (spare := spare - gap) >= 0:
            bridged.add(at)
    runs: list[list[TarMember]] = []
    for at, member in enumerate(ordered):
        if at not in bridged:
            runs.append([])
        runs[-1].append(member)
    return runs


def read_adjacent_members(read: Callable[[int, int], bytes], run: list[TarMember]) -> dict[TarMember, bytes]:
    """The unchecked bytes of each member, from one call of ``read(start, nbytes)``."""
    start = run[0].offset
    data = read(start, run[-1].end - start)
    return {member: data[member.offset - start : member.end - start] for member in run}


def map_ahead(function: Callable[[_T], _R], items: Iterable[_T]) -> Iterator[_R]:
    """Like ``map``, with a few calls under way. Its threads end with it, so that no fork inherits a dead pool."""
    pending = deque[Future[_R]]()
    with ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="shards-ranges") as pool:
        for item in items:
            pending.append(pool.submit(copy_context().run, function, item))
            if len(pending) == _AT_ONCE:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
