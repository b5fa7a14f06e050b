"""Scan the members of a tar in the ustar, GNU or pax format, either plain or compressed with gzip.

``tarfile`` parses each header, but its own loop is not used. That would take a damaged header for the end of the
archive, and read extended headers of any size.

Small members are *inlined*: their content is stored in their entry in the index, if fetching it later would cost a
request or decompression. A .tgz is read by an :class:`Inflater`.
"""

import re
import tarfile
import zlib
from collections.abc import Callable, Iterator
from tarfile import BLOCKSIZE

from faceloom.storage.archives.byte_ranges import MAX_READ_THROUGH_BYTES, ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.entries import CHUNK_BYTES, DAMAGED_MESSAGE, LINK_MESSAGE, ArchiveEntry, FormatError
from faceloom.storage.archives.gzips import Inflater
from faceloom.storage.archives.names import decode_name

_MAX_HEADER_BYTES = 1 << 20
"""The limit on the size of one member's extended headers."""
_MAX_PADDING_BYTES = 4 << 20
"""A longer run of zeros in place of a header is taken as a sign of an unfinished download."""
_MAX_INLINED_BYTES = 256 << 20
"""The total size of the small members whose content is stored in the index of a remote or compressed tar."""
_LONG_NAMES = {tarfile.GNUTYPE_LONGNAME: b"path", tarfile.GNUTYPE_LONGLINK: b"linkpath"}
"""Maps the types of GNU's long-name headers to the equivalent pax keys."""
_EXTENSION_TYPES = (*_LONG_NAMES, tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE)
"""The types of headers that describe other members instead of being members themselves."""
_PAX_RECORD = re.compile(rb"(\d{1,9}) ([^=]+)=")
_SPARSE_MESSAGE = "is stored as a sparse file; unpack the archive first, or pack it without --sparse"
_ZERO_BLOCK = bytes(BLOCKSIZE)


def parse_header(block: bytes) -> tarfile.TarInfo | None:
    """Parse a 512-byte block as a tar header, or return None if it is not one.

    Names are decoded as Latin-1, so each character stands for one byte.
    """
    try:
        return tarfile.TarInfo.frombuf(block, "latin-1", "strict")
    except tarfile.HeaderError:
        return None


def scan_tar(
    parts: ArchiveFiles, stream: ArchiveCursor | Inflater, find: Callable[[str], ArchiveEntry | None]
) -> Iterator[ArchiveEntry]:
    """Yield the entries of a tar's members.

    Folders and devices get entries without a name.

    Args:
        stream: Reads the uncompressed tar, and is positioned at a header.
        find: Returns the entry of an earlier member by name, to resolve hard links.

    Raises:
        FormatError: If the tar is damaged or truncated, after the last member that can be found.
    """
    inline_budget_bytes = _MAX_INLINED_BYTES if parts.are_remote or isinstance(stream, Inflater) else 0
    while header := _read_header(parts, stream):
        info, crc = header

        # A hard link shares the entry of its target. A symbolic link, or a link without a target, cannot be read.
        if info.islnk() or info.issym():
            target = find(info.linkname) if info.islnk() else None
            yield target._replace(name=info.name) if target else ArchiveEntry(info.name, problem=LINK_MESSAGE)
            continue

        size = 0 if info.isdir() or info.isdev() else info.size

        # The arguments are the name, the size, the offset of the header, and the stored size.
        entry = ArchiveEntry(info.name if info.isreg() else "", size, stream.position - BLOCKSIZE, size, crc=crc)
        is_inlined = size <= min(MAX_READ_THROUGH_BYTES, inline_budget_bytes)
        inline_budget_bytes -= size * is_inlined

        try:
            entry = _consume_content(parts, stream, entry, is_inlined=is_inlined)
        except FormatError as error:
            yield ArchiveEntry(entry.name, problem=f"is located where its archive {error}")
            raise
        yield ArchiveEntry(entry.name, problem=_SPARSE_MESSAGE) if info.type == tarfile.GNUTYPE_SPARSE else entry

        # Skip the padding that fills the content's last block.
        stream.skip(-size % BLOCKSIZE)


def _consume_content(
    parts: ArchiveFiles, stream: ArchiveCursor | Inflater, entry: ArchiveEntry, *, is_inlined: bool
) -> ArchiveEntry:
    """Advance the stream past a member's content, and return the completed entry.

    For a .tgz, this adds the content's checksum and the compressed offset at which it ends.

    Args:
        is_inlined: Store the content in the entry.

    Raises:
        FormatError: If the content is damaged or truncated.
    """
    start = stream.position
    stop = stream.position + entry.size
    content = stream.read(entry.size) if is_inlined else None
    if isinstance(stream, Inflater):
        crc = zlib.crc32(content or b"")
        while chunk := stream.read(min(CHUNK_BYTES, stop - stream.position)):
            crc = zlib.crc32(chunk, crc)
        entry = entry._replace(crc=crc, packed=stream.compressed_position)
    elif stop <= parts.size:
        stream.skip(stop - stream.position)

        # If the member spans several parts, one of them may be too short. That shifts everything after it, which
        # shows only in that the next header is not where it should be.
        if len(file_ranges := list(parts.locate(start, stop))) > 1:
            next_header_offset = stop + -stop % BLOCKSIZE
            if any(block := parts.read(next_header_offset, next_header_offset + BLOCKSIZE)) and not parse_header(block):
                raise FormatError(
                    f"is damaged: its part {file_ranges[0][0].name} may be incomplete; download that part again"
                )
    if stream.position < stop:
        raise parts.make_truncation_error()
    return entry._replace(content=content)


def _read_header(parts: ArchiveFiles, stream: ArchiveCursor | Inflater) -> tuple[tarfile.TarInfo, int] | None:
    """Return the next header with its extensions applied, and the CRC-32 of its last block, or None at the archive's end.

    Raises:
        FormatError: If the header is damaged, truncated or too large, or too many zeros come in its place.
    """
    start = stream.position
    while (block := stream.read(BLOCKSIZE)) == _ZERO_BLOCK:  # Another tar may follow the end marker.
        if stream.position - start > _MAX_PADDING_BYTES:
            raise FormatError("is filled with zeros from some point on, like an unfinished download; download it again")

    # The archive ends properly if the data runs out after at least one block of zeros.
    if stream.position - start >= BLOCKSIZE and not any(block):
        return None

    # Collect the extended headers that precede the member's own header.
    fields: dict[bytes, bytes] = {}
    limit = stream.position + _MAX_HEADER_BYTES
    while (info := parse_header(block)) and info.type in _EXTENSION_TYPES:
        if not 0 <= info.size <= limit - stream.position:
            raise FormatError(
                f"has a header of more than {_MAX_HEADER_BYTES >> 20} MiB; unpack it yourself if you trust it"
            )
        data = stream.read(info.size + -info.size % BLOCKSIZE)[: info.size]

        # Global pax headers are ignored. A truncated header is left unparsed, and is reported below.
        if info.type in _LONG_NAMES:
            fields[_LONG_NAMES[info.type]] = data
        elif info.type != tarfile.XGLTYPE and len(data) == info.size:
            fields.update(_parse_pax(data))
        block = stream.read(BLOCKSIZE)
    if len(block) < BLOCKSIZE:
        raise parts.make_truncation_error()
    if info is None or not re.fullmatch(rb"\d{1,18}", size := fields.get(b"size", b"%d" % info.size)):
        raise FormatError(
            DAMAGED_MESSAGE
            if start
            else "contains no tar archive, or is damaged; unpack it first, or download it again"
        )

    # GNU's incremental backups store times where ustar has the name's folder, and `tarfile` mistakes them for one.
    if block.startswith(tarfile.GNU_MAGIC, 257):
        info.name = block[:100].decode("latin-1")
    name = fields.get(b"GNU.sparse.name") or fields.get(b"path") or info.name.encode("latin-1")
    info.size = int(size)
    info.name = decode_name(name, "latin-1")
    info.linkname = decode_name(fields.get(b"linkpath") or info.linkname.encode("latin-1"), "latin-1")

    # Skip the extra blocks that list the holes of a GNU sparse file. Bytes 482 and 504 flag that another one follows.
    has_more_holes = info.type == tarfile.GNUTYPE_SPARSE and bool(block[482])
    while has_more_holes and stream.position < limit:
        has_more_holes = any(stream.read(BLOCKSIZE)[504:505])

    # The pax format marks a sparse file by these keys instead of by its type.
    if any(key.startswith(b"GNU.sparse.") for key in fields):
        info.type = tarfile.GNUTYPE_SPARSE
    return info, zlib.crc32(block)


def _parse_pax(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and the value of each record in a pax header, or raise :class:`FormatError` if one is malformed."""
    offset = 0

    # A record is ``LENGTH KEY=VALUE`` and a newline, where the length counts the whole record.
    while offset < len(data) and data[offset]:
        record = _PAX_RECORD.match(data, offset)
        if record is None or not record.end() < (offset := offset + int(record[1])) <= len(data):
            raise FormatError(DAMAGED_MESSAGE)
        yield record[2], data[record.end() : offset - 1]
