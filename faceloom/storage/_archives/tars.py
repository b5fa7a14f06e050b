"""The tar format: ustar, GNU and pax, plain or in gzip.

``tarfile`` parses each header. Its own loop would take a damaged header for the end, and read long headers without a bound.
"""

import re
import tarfile
import zlib
from collections.abc import Callable, Iterator
from tarfile import BLOCKSIZE

from faceloom.storage._archives.entries import CHUNK_BYTES, DAMAGED_MESSAGE, LINK_MESSAGE, ArchiveEntry, FormatError
from faceloom.storage._archives.gzips import GzipAccessPoint, Inflater
from faceloom.storage._archives.names import decode_name
from faceloom.storage._archives.parts import MAX_READ_THROUGH_BYTES, ArchiveCursor, ArchiveFiles

_HEADER_BYTES = 1 << 20
_PADDING_BYTES = 4 << 20
_CONTENT_BYTES = 256 << 20
_NEAREST_BYTES = 128 << 10
_FARTHEST_BYTES = 4 << 20
_MOST_POINTS = 32_768
_LONG_NAMES = {tarfile.GNUTYPE_LONGNAME: b"path", tarfile.GNUTYPE_LONGLINK: b"linkpath"}
_EXTENSIONS = (*_LONG_NAMES, tarfile.XHDTYPE, tarfile.XGLTYPE, tarfile.SOLARIS_XHDTYPE)
_PAX_RECORD = re.compile(rb"(\d{1,9}) ([^=]+)=")
_SPARSE = "is stored as a sparse file; unpack the archive first, or pack it without --sparse"
_ZEROS = bytes(BLOCKSIZE)


def parse_header(block: bytes) -> tarfile.TarInfo | None:
    """None if ``block`` is no header. In names, a character stands for a byte."""
    try:
        return tarfile.TarInfo.frombuf(block, "latin-1", "strict")
    except tarfile.HeaderError:
        return None


def scan_tar(
    parts: ArchiveFiles, stream: ArchiveCursor | Inflater, find: Callable[[str], ArchiveEntry | None]
) -> Iterator[ArchiveEntry | GzipAccessPoint]:
    """The members, and the points from which to unpack them. ``find`` gives an earlier member, for hard links.

    Raises :class:`FormatError` after the last member that can be found.
    """
    room = _CONTENT_BYTES if parts.are_remote or isinstance(stream, Inflater) else 0
    nearest = max(_NEAREST_BYTES, parts.size // _MOST_POINTS)
    marked = GzipAccessPoint(0, 0, 0, b"")
    while header := _read_header(parts, stream):
        info, crc = header
        if info.islnk() or info.issym():
            target = find(info.linkname) if info.islnk() else None
            yield target._replace(name=info.name) if target else ArchiveEntry(info.name, problem=LINK_MESSAGE)
            continue
        size = 0 if info.isdir() or info.isdev() else info.size
        entry = ArchiveEntry(info.name if info.isreg() else "", size, stream.position - BLOCKSIZE, size, crc=crc)
        is_held = size <= min(MAX_READ_THROUGH_BYTES, room)
        room -= size * is_held
        # A point takes 32 KiB, so a member gets one only if the way from the last point is long for its size.
        far = max(nearest, min(size, _FARTHEST_BYTES))
        if isinstance(stream, Inflater) and not is_held and stream.point.packed - marked.packed > far:
            yield (marked := stream.point)
        try:
            entry = _pass_content(parts, stream, entry, is_held=is_held)
        except FormatError as error:
            yield ArchiveEntry(entry.name, problem=f"lies where its archive {error}")
            raise
        yield ArchiveEntry(entry.name, problem=_SPARSE) if info.type == tarfile.GNUTYPE_SPARSE else entry
        stream.skip(-size % BLOCKSIZE)


def _pass_content(
    parts: ArchiveFiles, stream: ArchiveCursor | Inflater, entry: ArchiveEntry, *, is_held: bool
) -> ArchiveEntry:
    start = stream.position
    stop = stream.position + entry.size
    content = stream.read(entry.size) if is_held else None
    if isinstance(stream, Inflater):
        crc = zlib.crc32(content or b"")
        while chunk := stream.read(min(CHUNK_BYTES, stop - stream.position)):
            crc = zlib.crc32(chunk, crc)
        entry = entry._replace(crc=crc, packed=stream.compressed_position)
    elif stop <= parts.size:
        stream.skip(stop - stream.position)
        if len(spanned := list(parts.locate(start, stop))) > 1:  # only the next header shows that a part is too short
            after = stop + -stop % BLOCKSIZE
            if any(block := parts.read(after, after + BLOCKSIZE)) and not parse_header(block):
                raise FormatError(f"is damaged: its part {spanned[0][0].name} may be incomplete; download that again")
    if stream.position < stop:
        raise parts.make_truncation_error()
    return entry._replace(content=content)


def _read_header(parts: ArchiveFiles, stream: ArchiveCursor | Inflater) -> tuple[tarfile.TarInfo, int] | None:
    """The next header with its extensions applied, and the CRC-32 of its last block; None at the archive's end."""
    began = stream.position
    while (block := stream.read(BLOCKSIZE)) == _ZEROS:  # another tar may follow
        if stream.position - began > _PADDING_BYTES:
            raise FormatError("goes on with zeros, as an unfinished download does; download it again")
    if stream.position - began >= BLOCKSIZE and not any(block):
        return None
    fields: dict[bytes, bytes] = {}
    limit = stream.position + _HEADER_BYTES
    while (info := parse_header(block)) and info.type in _EXTENSIONS:
        if not 0 <= info.size <= limit - stream.position:
            raise FormatError(
                f"has a header of more than {_HEADER_BYTES >> 20} MiB; unpack it yourself if you trust it"
            )
        data = stream.read(info.size + -info.size % BLOCKSIZE)[: info.size]
        if info.type in _LONG_NAMES:
            fields[_LONG_NAMES[info.type]] = data
        elif info.type != tarfile.XGLTYPE and len(data) == info.size:
            fields.update(_parse_pax(data))
        block = stream.read(BLOCKSIZE)
    if len(block) < BLOCKSIZE:
        raise parts.make_truncation_error()
    if info is None or not re.fullmatch(rb"\d{1,18}", size := fields.get(b"size", b"%d" % info.size)):
        raise FormatError(
            DAMAGED_MESSAGE if began else "holds no tar, or is damaged; unpack it first, or download it again"
        )
    if block.startswith(tarfile.GNU_MAGIC, 257):  # `tarfile` takes the times of an incremental backup for a folder
        info.name = block[:100].decode("latin-1")
    name = fields.get(b"GNU.sparse.name") or fields.get(b"path") or info.name.encode("latin-1")
    info.size, info.name = int(size), decode_name(name, "latin-1")
    info.linkname = decode_name(fields.get(b"linkpath") or info.linkname.encode("latin-1"), "latin-1")
    has_more_holes = info.type == tarfile.GNUTYPE_SPARSE and bool(block[482])
    while has_more_holes and stream.position < limit:
        has_more_holes = any(stream.read(BLOCKSIZE)[504:505])
    if any(key.startswith(b"GNU.sparse.") for key in fields):
        info.type = tarfile.GNUTYPE_SPARSE
    return info, zlib.crc32(block)


def _parse_pax(data: bytes) -> Iterator[tuple[bytes, bytes]]:
    at = 0
    while at < len(data) and data[at]:
        record = _PAX_RECORD.match(data, at)
        if record is None or not record.end() < (at := at + int(record[1])) <= len(data):
            raise FormatError(DAMAGED_MESSAGE)
        yield record[2], data[record.end() : at - 1]
