"""Build the header and the padding of a tar member that has nothing but a name and a size (POSIX ustar).

This is written by hand, because the header bytes of ``tarfile`` have changed between Python versions. A tar must have
the same bytes wherever it is made, and :mod:`faceloom.shards.verify` compares each header with the correct one.
"""

import struct

BLOCK = 512
"""The size of a tar block, in bytes. A header takes one block, and data is padded to whole blocks."""
END = bytes(2 * BLOCK)
"""The two empty blocks at the end of an archive."""

# name, mode, uid, gid, size, mtime, checksum, type, link name, magic, version, user, group, devices, prefix, unused
_HEADER = struct.Struct("100s 8s 8s 8s 12s 12s 8s c 100s 6s 2s 32s 32s 8s 8s 155s 12s")
_MAX_MEMBER_BYTES = 8**11 - 1
"""The largest size that fits into the 11 octal digits of a header."""


def header(name: str, nbytes: int) -> bytes:
    """Return the 512-byte header of a regular file with mode 0644, owner 0 and time 0.

    Raises:
        ValueError: If the name has over 100 bytes or the size is 8 GiB or more, which ustar cannot store.
    """
    name_bytes = name.encode("ascii")
    if len(name_bytes) > 100 or not 0 <= nbytes <= _MAX_MEMBER_BYTES:
        raise ValueError(f"a ustar header cannot hold the name {name!r} with {nbytes} bytes")

    def pack(checksum: bytes) -> bytes:
        return _HEADER.pack(
            name_bytes,
            b"0000644",
            b"0000000",
            b"0000000",
            b"%011o" % nbytes,
            b"%011o" % 0,
            checksum,
            b"0",
            b"",
            b"ustar",
            b"00",
            b"",
            b"",
            b"",
            b"",
            b"",
            b"",
        )

    # The checksum is the sum of the header's bytes with its own field counted as spaces.
    return pack(b"%06o\0 " % sum(pack(b" " * 8)))


def padding(nbytes: int) -> bytes:
    """Return the zeros that follow ``nbytes`` of member data, up to the next block boundary."""
    return bytes(-nbytes % BLOCK)
