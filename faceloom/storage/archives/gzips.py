"""Decompress a .tgz, once from its start to verify it, and later from *seek points* in its middle.

A seek point is a place at which decompression can begin, together with the preceding 32 KiB of output.
``indexed_gzip`` finds and uses them. It has no limit on expansion and does not say which part of a damaged file is
intact, so it gets only what :class:`Inflater` has accepted. Reading the tar through it would not save that pass,
because it decompresses once to find the points, and again to read.

Compressed offsets in a split file refer to the concatenation of its parts.
"""

import io
import threading
import zlib
from collections.abc import Iterator
from typing import Any

from faceloom.storage.archives.byte_ranges import ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    CutOffError,
    FormatError,
)
from faceloom.storage.archives.streams import ArchiveStream

_INPUT_CHUNK_BYTES = 32 << 10
_GZIP_WBITS = 16 + zlib.MAX_WBITS
"""The ``wbits`` argument that makes zlib read the gzip format and verify its checksum."""
_FRAMING_BYTES = 32
"""An upper bound on the usual size of a gzip stream's trailer and the next one's header."""
_MAX_POINTS = 2048
"""The limit on the seek points with 32 KiB of output, which a process holds in memory while it reads the archive."""
_MIN_SPACING_BYTES = 128 << 10
_MAX_WANTED_SPACING_BYTES = 4 << 20
"""Seek points are further apart than this only if there would be too many."""
_MAX_UNCOMPRESSED_BYTES = 1 << 40
"""``indexed_gzip`` needs a buffer of four times the spacing, which is 2 GiB at this size."""
_MAX_STREAMS = 5_000_000
"""The limit on the gzip streams in one file. ``indexed_gzip`` keeps a small record for each."""
_TOO_LARGE_GZIP_MESSAGE = "is too large to be read in place; convert it to a plain .tar with: gzip -d"
_MAX_EMPTY_READS = 8


class Inflater:
    """Reads the uncompressed content of a gzip file from its start, and verifies it.

    Reading raises :class:`FormatError` if the file is damaged, truncated or too large, or expands too much.

    Attributes:
        position: The current offset in the uncompressed data.
        checked: The uncompressed offset up to which gzip's checksums were right.
    """

    def __init__(self, parts: ArchiveFiles) -> None:
        self.position = 0
        self.checked = 0
        self._checked_stop = 0
        """The compressed offset that corresponds to ``checked``."""
        self._cursor = ArchiveCursor(parts, first=2 * _INPUT_CHUNK_BYTES)
        self._decoder = zlib.decompressobj(_GZIP_WBITS)
        self._pending_input = b""
        self._num_streams = 1
        self._has_ended = False
        self._is_damaged = False
        self._allowance_bytes = EXPANSION_ALLOWANCE_BYTES
        """How much more output is allowed before the file counts as a decompression bomb. Input replenishes it."""

    @property
    def compressed_position(self) -> int:
        """The offset in the compressed file of the next byte that zlib will consume."""
        return self._cursor.position - len(self._pending_input)

    @property
    def intact_stop(self) -> int:
        """A compressed offset at which the file can be truncated, so that what was accepted decompresses without an error."""
        return max(self._checked_stop, 0 if self._is_damaged else self.compressed_position - _FRAMING_BYTES)

    def read(self, count: int) -> bytes:
        """Return the next ``count`` uncompressed bytes, or fewer at the end of the data."""
        chunks = []
        while count > 0 and not self._has_ended:
            chunks.append(self._inflate(count))
            count -= len(chunks[-1])
        return b"".join(chunks)

    def skip(self, count: int) -> None:
        """Decompress and discard ``count`` bytes."""
        while data := self.read(min(count, CHUNK_BYTES)):
            count -= len(data)

    def _inflate(self, count: int) -> bytes:
        """Call zlib once, and return up to ``count`` bytes."""
        if self._num_streams > _MAX_STREAMS or self.position > _MAX_UNCOMPRESSED_BYTES:
            raise CutOffError(_TOO_LARGE_GZIP_MESSAGE)
        compressed = self._pending_input or self._cursor.read(_INPUT_CHUNK_BYTES)
        try:
            data = self._decoder.decompress(compressed, count)
        except zlib.error:
            self._is_damaged = True
            raise FormatError(DAMAGED_MESSAGE) from None
        if not (compressed or data or self._decoder.eof):
            raise self._cursor.parts.make_truncation_error()

        self._pending_input = self._decoder.unused_data if self._decoder.eof else self._decoder.unconsumed_tail
        self.position += len(data)
        num_consumed = len(compressed) - len(self._pending_input)
        self._allowance_bytes = min(
            EXPANSION_ALLOWANCE_BYTES, self._allowance_bytes + MAX_EXPANSION_RATIO * num_consumed - len(data)
        )
        if self._allowance_bytes < 0:
            raise CutOffError(EXPANSION_MESSAGE)

        # Another stream may follow, because ``bgzip`` and ``cat`` put several into a file.
        if self._decoder.eof:
            self.checked = self.position
            self._checked_stop = self.compressed_position
            self._pending_input += self._cursor.read(max(0, 2 - len(self._pending_input)))
            self._has_ended = not self._pending_input.startswith(b"\x1f\x8b")
            self._decoder = zlib.decompressobj(_GZIP_WBITS)
            self._num_streams += 1
        return data


def find_seek_points(parts: ArchiveFiles, inflater: Inflater, num_members: int) -> tuple[int, bytes]:
    """Decompress again what an inflater has accepted, and return the spacing of its seek points and their export.

    There are about two points per member, so that little is decompressed before each, up to :data:`_MAX_POINTS`.

    Raises:
        FormatError: If ``indexed_gzip`` rejects the file.
    """
    wanted_spacing = min(inflater.position // (2 * num_members), _MAX_WANTED_SPACING_BYTES)
    spacing = max(_MIN_SPACING_BYTES, wanted_spacing, inflater.position // _MAX_POINTS)
    stream = _GzipStream(parts, inflater.intact_stop)
    exported = io.BytesIO()

    # Open the file first, or a missing library would be recorded in the index as a damaged archive.
    with _open_gzip(stream, spacing) as file, stream.translate_errors():
        file.build_full_index()
        file.export_index(fileobj=exported)
    return spacing, exported.getvalue()


class GzipReader:
    """Reads ranges of the uncompressed content of a gzip file. Several threads may share it.

    Args:
        spacing: The first result of :func:`find_seek_points`.
        points: Its second result.
    """

    def __init__(self, parts: ArchiveFiles, spacing: int, points: bytes) -> None:
        self._stream = _GzipStream(parts, parts.size)
        self._file = _open_gzip(self._stream, spacing)
        self._file.import_index(fileobj=io.BytesIO(points))
        self._lock = threading.Lock()

        # Each read begins again at a seek point, so chunks must be large compared with the spacing.
        self._chunk_bytes = max(8 * CHUNK_BYTES, 2 * spacing)

    def read_chunks(self, start: int, size: int, compressed_stop: int) -> Iterator[bytes]:
        """Yield ``size`` bytes from the uncompressed offset ``start``, in chunks and without verifying them.

        Args:
            compressed_stop: The offset in the compressed file beyond which not to read ahead.

        Raises:
            FormatError: If the file is damaged.
        """
        for offset in range(0, size, self._chunk_bytes):
            with self._lock, self._stream.translate_errors():
                self._stream.cursor.stop = compressed_stop
                chunk = self._file.pread(min(self._chunk_bytes, size - offset), start + offset)
            yield chunk


class _GzipStream(ArchiveStream):
    """The compressed file, which ends at the offset ``stop``."""

    def __init__(self, parts: ArchiveFiles, stop: int) -> None:
        super().__init__(ArchiveCursor(parts, 0, stop, 2 * _INPUT_CHUNK_BYTES))
        self._stop = stop
        self._num_empty_reads = 0

    def _read(self, size: int) -> bytes:
        data = super()._read(max(0, min(size, self._stop - self.cursor.position)))

        # If the file was truncated after it was indexed, ``indexed_gzip`` would ask for the missing data forever.
        self._num_empty_reads = 0 if data else self._num_empty_reads + 1
        if self._num_empty_reads > _MAX_EMPTY_READS:
            raise self.cursor.parts.make_truncation_error()
        return data


def _open_gzip(stream: _GzipStream, spacing: int) -> Any:
    """Open a stream with ``indexed_gzip``, without a buffer for the output, so that it decompresses only what is read."""
    import indexed_gzip  # type: ignore[import-untyped]  # A machine that only reads datasets does not need it.

    return indexed_gzip.IndexedGzipFile(
        fileobj=stream,
        spacing=spacing,
        auto_build=False,
        skip_crc_check=True,
        readbuf_size=_INPUT_CHUNK_BYTES,
        buffer_size=1,
    )
