"""Merge the reads of neighbouring members of a remote tar into few range requests."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

import google_crc32c

_MAX_WASTE_FRACTION = 0.05
"""How many unneeded bytes may be fetched to save requests, as a fraction of the needed bytes."""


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
