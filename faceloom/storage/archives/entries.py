"""The record that an archive's index keeps for each member, and the limits and errors shared by all archive formats.

The limits protect against decompression bombs. Each message continues a sentence that begins with the path of an
archive or a member.
"""

from typing import NamedTuple

CHUNK_BYTES = 1 << 20
"""The usual size of the chunks in which members are read."""
MAX_MEMBERS = 5_000_000
"""The most members that one archive may have."""
MAX_INDEX_DATA_BYTES = 512 << 20
"""The limit on the total size of the names and inlined contents in one index, and on the size of a zip's directory."""
MAX_EXPANSION_RATIO = 200
"""The limit on uncompressed size over compressed size. Footage hardly compresses, while zeros shrink to a thousandth."""
EXPANSION_ALLOWANCE_BYTES = 256 << 20
"""How many uncompressed bytes may exceed :data:`MAX_EXPANSION_RATIO`, because silence and blank frames do."""

DAMAGED_MESSAGE = "is damaged; download the archive again"
EXPANSION_MESSAGE = (
    f"expands to more than {MAX_EXPANSION_RATIO} times its size, which is abnormal for video; "
    "unpack it yourself if you trust it"
)
TOO_MANY_MEMBERS_MESSAGE = "has too many members for one index; pack them into several archives"
LINK_MESSAGE = "is a link, not a file; pack the file itself"


class ArchiveError(OSError):
    """Raised if an archive or a member cannot be read, and trying again will not help.

    Attributes:
        path: The path of the archive or the member.
        problem: The cause and a remedy. The message is the path followed by this text.
    """

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path} {problem}")
        self.path = path
        self.problem = problem
        self.strerror = str(self)

    def __reduce__(self) -> tuple[type["ArchiveError"], tuple[str, str]]:
        return ArchiveError, (self.path, self.problem)


class FormatError(Exception):
    """A fault in an archive, raised by code that does not know the path.

    Its message becomes the ``problem`` of an :class:`ArchiveError`.
    """


class CutOffError(FormatError):
    """A fault that ends the reading but says nothing against the data before it: truncation, or a limit on size."""


class ArchiveEntry(NamedTuple):
    """A row of an archive's index, which locates one member. Sizes and positions are in bytes."""

    name: str
    size: int = 0
    """The uncompressed size."""
    start: int = 0
    """The offset of the member's header. In a .tgz, it is an offset in the uncompressed tar. For Parquet, it is the number
    of the column chunk, which holds the videos of one row group.
    """
    packed: int = 0
    """The member's size in the archive. In a .tgz, it is the offset in the compressed file at which the member ends."""
    method: int = 0
    """The number of the compression method in a zip. It is 0 for none."""
    crc: int = 0
    """The CRC-32 of the content, or in a plain tar, of the header."""
    problem: str | None = None
    """Why the member cannot be read, or None if it can."""
    content: bytes | None = None
    """The content itself, for a small member that would be costly to reach again."""
    skip: int = 0
    """In a Parquet file, this many bytes of other videos precede the member in its column chunk."""
