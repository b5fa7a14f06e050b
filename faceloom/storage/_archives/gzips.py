"""Unpacks gzip from points in its middle, by the method of zlib's ``examples/zran.c``.

Python's ``zlib`` neither stops at the end of a block nor begins within a byte, and its state cannot be given to another
process. So this calls the same library directly.
"""

import ctypes
import ctypes.util
import weakref
import zlib
from ctypes import c_char_p, c_int, c_uint, c_ulong, c_void_p
from functools import cache
from typing import NamedTuple

from faceloom.storage._archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    FormatError,
)
from faceloom.storage._archives.parts import ArchiveCursor, ArchiveFiles

_STEP_BYTES = 32 << 10
_RAW = -zlib.MAX_WBITS
_GZIP = 16 + zlib.MAX_WBITS
_TRAILER_BYTES = 8
_BLOCK_COST_BYTES = 4 << 10
"""Counts as output, so that a file of empty blocks ends soon too."""
_OK = 0
_STREAM_END = 1
_NO_PROGRESS = -5
_UNUSED_BITS = 7
_IN_LAST_BLOCK = 64
_BETWEEN_BLOCKS = 128


class GzipAccessPoint(NamedTuple):
    """A block begins ``bits`` before byte ``packed`` of the file. It unpacks to ``position``, which ``history`` precedes."""

    position: int
    packed: int
    bits: int
    history: bytes


class _Stream(ctypes.Structure):
    """``z_stream`` of zlib.h."""

    _fields_ = (
        *(("next_in", c_char_p), ("avail_in", c_uint), ("total_in", c_ulong)),
        *(("next_out", c_void_p), ("avail_out", c_uint), ("total_out", c_ulong)),
        *(("internal", c_void_p * 5), ("data_type", c_int), ("adler", c_ulong), ("reserved", c_ulong)),
    )


class Inflater:
    """Reads the unpacked bytes forward, from the beginning or from ``point``, up to about byte ``stop`` of the file.

    The attribute ``point`` is the last one that it passed. Its methods raise :class:`FormatError`.
    """

    def __init__(self, parts: ArchiveFiles, point: GzipAccessPoint | None = None, stop: int | None = None) -> None:
        self.point = point or GzipAccessPoint(0, 0, 0, b"")
        self.position, packed, bits, history = self.point
        self._parts = parts
        self._is_raw = packed > 0
        self._has_ended = False
        self._free = EXPANSION_ALLOWANCE_BYTES
        self._cursor = ArchiveCursor(parts, packed - bool(bits), stop, 2 * _STEP_BYTES)
        self._zlib = _load_zlib()
        self._stream = _Stream()
        self._handle = ctypes.byref(self._stream)
        self._out = ctypes.create_string_buffer(4 * _STEP_BYTES)
        self._input = b""
        self.checked = 0
        """If it read from the beginning: up to this position, gzip's checksums were right."""
        if self._zlib.inflateInit2_(self._handle, _RAW if packed else _GZIP, b"1", ctypes.sizeof(_Stream)):
            raise MemoryError
        weakref.finalize(self, self._zlib.inflateEnd, self._handle)
        if bits:
            self._zlib.inflatePrime(self._handle, bits, int.from_bytes(self._cursor.read(1)) >> (8 - bits))
        if history:
            self._zlib.inflateSetDictionary(self._handle, history, len(history))

    @property
    def compressed_position(self) -> int:
        """The position in the file."""
        return self._cursor.position - len(self._input)

    def read(self, count: int) -> bytes:
        """The next ``count`` bytes; fewer only at the end."""
        data = bytearray()
        while len(data) < count and not self._has_ended:
            data += self._inflate(min(count - len(data), len(self._out)))
        return bytes(data)

    def skip(self, count: int) -> None:
        """Pass over ``count`` bytes."""
        while data := self.read(min(count, CHUNK_BYTES)):
            count -= len(data)

    def _inflate(self, count: int) -> bytes:
        stream = self._stream
        given = self._input or self._cursor.read(_STEP_BYTES)
        stream.next_in, stream.avail_in = given, len(given)
        stream.next_out = ctypes.addressof(self._out)
        stream.avail_out = count
        status = self._zlib.inflate(self._handle, zlib.Z_BLOCK)
        if status == _NO_PROGRESS and not given:
            raise self._parts.make_truncation_error()
        if status not in (_OK, _STREAM_END, _NO_PROGRESS):  # the end of a block may need no new byte
            raise FormatError(DAMAGED_MESSAGE)
        data = ctypes.string_at(self._out, count - stream.avail_out)
        used = len(given) - stream.avail_in
        self._input = given[used:]
        self.position += len(data)
        self._free = min(EXPANSION_ALLOWANCE_BYTES, self._free + MAX_EXPANSION_RATIO * used - len(data))
        if self._free < 0:
            raise FormatError(EXPANSION_MESSAGE)
        if status == _STREAM_END:
            self.checked = self.position
            self._begin_next()
        elif stream.data_type & (_BETWEEN_BLOCKS | _IN_LAST_BLOCK) == _BETWEEN_BLOCKS:
            self._free -= _BLOCK_COST_BYTES
            self._zlib.inflateGetDictionary(self._handle, self._out, ctypes.byref(length := c_uint()))
            history = ctypes.string_at(self._out, length.value)
            self.point = GzipAccessPoint(
                self.position, self.compressed_position, stream.data_type & _UNUSED_BITS, history
            )
        return data

    def _begin_next(self) -> None:
        """``bgzip`` and ``cat`` put several streams into a file."""
        self._input += self._cursor.read(_TRAILER_BYTES + 2)
        if self._is_raw:
            self._input = self._input[_TRAILER_BYTES:]
            self._is_raw = False
        self._has_ended = not self._input.startswith(b"\x1f\x8b")
        self._zlib.inflateReset2(self._handle, _GZIP)


@cache
def _load_zlib() -> ctypes.CDLL:
    try:
        return ctypes.CDLL("libz.so.1")
    except OSError:
        if name := ctypes.util.find_library("z"):
            return ctypes.CDLL(name)
        raise OSError("a .tgz needs the system's zlib; install that, or make a .tar of it with gunzip") from None
