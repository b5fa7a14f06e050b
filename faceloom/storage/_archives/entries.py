"""What an index says of a member, and the limits for all kinds of archives."""

from typing import NamedTuple

CHUNK_BYTES = 1 << 20
MAX_MEMBERS = 5_000_000
MAX_EXPANSION_RATIO = 200
"""Footage hardly shrinks in an archive; zeros shrink to a thousandth."""
EXPANSION_ALLOWANCE_BYTES = 256 << 20
"""So much of an archive may expand further, as silence and blank frames do."""

DAMAGED_MESSAGE = "is damaged; download the archive again"
EXPANSION_MESSAGE = f"expands to more than {MAX_EXPANSION_RATIO} times its size, which footage does not; unpack it yourself if you trust it"
LINK_MESSAGE = "is a link, not a file; pack the file itself"


class ArchiveError(OSError):
    """An archive or a member cannot be read, and trying again will not help. The text names it, the cause and a remedy."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path} {problem}")
        self.path = path
        self.problem = problem
        self.strerror = str(self)

    def __reduce__(self) -> tuple[type["ArchiveError"], tuple[str, str]]:
        return ArchiveError, (self.path, self.problem)


class FormatError(Exception):
    """Raised by code that knows no path. The text is the ``problem`` of an :class:`ArchiveError`."""


class ArchiveEntry(NamedTuple):
    """A row of an index. Sizes and positions are in bytes."""

    name: str
    size: int = 0
    start: int = 0
    """Where its header begins; in a .tgz, after unpacking."""
    packed: int = 0
    """Its size in the archive; in a .tgz, where it ends in the file."""
    method: int = 0
    """How a zip or Parquet compresses it."""
    crc: int = 0
    """CRC-32 of its content; in a plain tar, of its header."""
    problem: str | None = None
    content: bytes | None = None
    """Of a small member that would be costly to reach again."""
    skip: int = 0
    """In Parquet, ``start`` is where unpacking begins, and so many unpacked bytes precede the member."""
