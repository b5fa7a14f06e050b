"""Decompress a gzip file from *access points* in its middle, by the method of zlib's ``examples/zran.c``.

An access point is the start of a deflate block, together with the preceding 32 KiB of output, to which the block may
refer. Python's ``zlib`` can neither stop at the end of a block nor begin within a byte, and its state cannot be passed
to another process. This module therefore calls the C library directly.

The compressed file may be split into several files, its *parts*. Compressed offsets refer to their concatenation.
"""

import ctypes
import ctypes.util
import weakref
import zlib
from ctypes import c_char_p, c_int, c_uint, c_ulong, c_void_p
from functools import cache
from typing import NamedTuple

from faceloom.storage.archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    FormatError,
)
from faceloom.storage.archives.parts import ArchiveCursor, ArchiveFiles

_INPUT_CHUNK_BYTES = 32 << 10
_RAW_WBITS = -zlib.MAX_WBITS
"""The ``windowBits`` argument that makes zlib read deflate data without a header or a trailer."""
_GZIP_WBITS = 16 + zlib.MAX_WBITS
"""The ``windowBits`` argument that makes zlib read the gzip format and verify its checksum."""
_TRAILER_BYTES = 8
"""The size of the checksum and the length that end a gzip stream."""
_BLOCK_COST_BYTES = 4 << 10
"""Each block counts as this much extra output, so that a file of empty blocks also reaches the expansion limit soon."""
_Z_OK = 0
_Z_STREAM_END = 1
_Z_BUF_ERROR = -5
"""The status with which zlib reports that it could make no progress."""
_UNUSED_BITS_MASK = 7
"""Selects from ``z_stream.data_type`` the number of unused bits in the last input byte."""
_IN_LAST_BLOCK = 64
"""The flag in ``z_stream.data_type`` that is set in the last block of a stream."""
_BETWEEN_BLOCKS = 128
"""The flag in ``z_stream.data_type`` that is set if zlib has stopped just before a block or just after one."""


class GzipAccessPoint(NamedTuple):
    """The start of a deflate block, from which decompression can begin.

    Attributes:
        position: The offset in the uncompressed data.
        packed: The offset of the block's first whole byte in the compressed file.
        bits: How many bits of the preceding byte also belong to the block.
        history: The uncompressed bytes just before ``position``, up to 32 KiB.
    """

    position: int
    packed: int
    bits: int
    history: bytes


class _ZStream(ctypes.Structure):
    """The ``z_stream`` structure of zlib.h."""

    _fields_ = (
        *(("next_in", c_char_p), ("avail_in", c_uint), ("total_in", c_ulong)),
        *(("next_out", c_void_p), ("avail_out", c_uint), ("total_out", c_ulong)),
        *(("internal", c_void_p * 5), ("data_type", c_int), ("adler", c_ulong), ("reserved", c_ulong)),
    )


class Inflater:
    """Reads the uncompressed content of a gzip file sequentially.

    Reading raises :class:`FormatError` if the file is damaged or truncated, or expands too much.

    Args:
        parts: The files that make up the archive.
        point: Where to begin. None means the beginning of the file.
        stop: The offset in the compressed file beyond which not to read ahead. It does not limit what can be read.

    Attributes:
        point: The last access point that was passed.
        position: The current offset in the uncompressed data.
    """

    def __init__(self, parts: ArchiveFiles, point: GzipAccessPoint | None = None, stop: int | None = None) -> None:
        self.point = point or GzipAccessPoint(0, 0, 0, b"")
        self.position, packed, bits, history = self.point
        self._parts = parts

        # From an access point, there is no gzip header, so zlib reads raw deflate data and verifies no checksum.
        self._is_raw = packed > 0
        self._has_ended = False
        self._allowance_bytes = EXPANSION_ALLOWANCE_BYTES
        """How much more output is allowed before the file counts as a decompression bomb. Input replenishes it."""
        # Start one byte early if the block begins within that byte.
        self._cursor = ArchiveCursor(parts, packed - bool(bits), stop, 2 * _INPUT_CHUNK_BYTES)
        self._zlib = _load_zlib()
        self._stream = _ZStream()
        self._handle = ctypes.byref(self._stream)
        self._out = ctypes.create_string_buffer(4 * _INPUT_CHUNK_BYTES)
        self._pending_input = b""
        self.checked = 0
        """If reading began at the start: the uncompressed offset up to which gzip's checksums were right."""
        # ``b"1"`` is the expected version of zlib, of which it compares only the first character.
        if self._zlib.inflateInit2_(self._handle, _RAW_WBITS if packed else _GZIP_WBITS, b"1", ctypes.sizeof(_ZStream)):
            raise MemoryError
        weakref.finalize(self, self._zlib.inflateEnd, self._handle)

        # Restore the state at the access point: the block's first bits, which are the high ones of the preceding byte,
        # and the output to which the block may refer.
        if bits:
            self._zlib.inflatePrime(self._handle, bits, int.from_bytes(self._cursor.read(1)) >> (8 - bits))
        if history:
            self._zlib.inflateSetDictionary(self._handle, history, len(history))

    @property
    def compressed_position(self) -> int:
        """The offset in the compressed file of the next byte that zlib will consume."""
        return self._cursor.position - len(self._pending_input)

    def read(self, count: int) -> bytes:
        """Return the next ``count`` uncompressed bytes, or fewer at the end of the data."""
        data = bytearray()
        while len(data) < count and not self._has_ended:
            data += self._inflate(min(count - len(data), len(self._out)))
        return bytes(data)

    def skip(self, count: int) -> None:
        """Decompress and discard ``count`` bytes."""
        while data := self.read(min(count, CHUNK_BYTES)):
            count -= len(data)

    def _inflate(self, count: int) -> bytes:
        """Call zlib once, and return up to ``count`` bytes. It stops at the end of a block, which updates ``point``."""
        stream = self._stream
        compressed = self._pending_input or self._cursor.read(_INPUT_CHUNK_BYTES)
        stream.next_in = compressed
        stream.avail_in = len(compressed)
        stream.next_out = ctypes.addressof(self._out)
        stream.avail_out = count
        status = self._zlib.inflate(self._handle, zlib.Z_BLOCK)
        if status == _Z_BUF_ERROR and not compressed:
            raise self._parts.make_truncation_error()
        if status not in (_Z_OK, _Z_STREAM_END, _Z_BUF_ERROR):  # Ending a block may need no new byte.
            raise FormatError(DAMAGED_MESSAGE)

        data = ctypes.string_at(self._out, count - stream.avail_out)
        num_consumed = len(compressed) - stream.avail_in
        self._pending_input = compressed[num_consumed:]
        self.position += len(data)
        self._allowance_bytes = min(
            EXPANSION_ALLOWANCE_BYTES, self._allowance_bytes + MAX_EXPANSION_RATIO * num_consumed - len(data)
        )
        if self._allowance_bytes < 0:
            raise FormatError(EXPANSION_MESSAGE)

        # Record an access point after each block that is followed by another in the same stream.
        if status == _Z_STREAM_END:
            self.checked = self.position
            self._begin_next_stream()
        elif stream.data_type & (_BETWEEN_BLOCKS | _IN_LAST_BLOCK) == _BETWEEN_BLOCKS:
            self._allowance_bytes -= _BLOCK_COST_BYTES
            self._zlib.inflateGetDictionary(self._handle, self._out, ctypes.byref(length := c_uint()))
            history = ctypes.string_at(self._out, length.value)
            self.point = GzipAccessPoint(
                self.position, self.compressed_position, stream.data_type & _UNUSED_BITS_MASK, history
            )
        return data

    def _begin_next_stream(self) -> None:
        """Move on to the next gzip stream, if there is one. ``bgzip`` and ``cat`` put several into a file."""
        # Read enough to see past the trailer to the two magic bytes with which a gzip stream begins.
        self._pending_input += self._cursor.read(_TRAILER_BYTES + 2)
        # In raw mode, which is used from an access point, zlib does not consume the trailer itself.
        if self._is_raw:
            self._pending_input = self._pending_input[_TRAILER_BYTES:]
            self._is_raw = False
        self._has_ended = not self._pending_input.startswith(b"\x1f\x8b")
        self._zlib.inflateReset2(self._handle, _GZIP_WBITS)


@cache
def _load_zlib() -> ctypes.CDLL:
    """Load the system's zlib, or raise ``OSError`` if it is not installed."""
    try:
        return ctypes.CDLL("libz.so.1")
    except OSError:
        if name := ctypes.util.find_library("z"):
            return ctypes.CDLL(name)
        raise OSError(
            "a .tgz needs the system's zlib; install zlib, or convert the file to a .tar with gunzip"
        ) from None
