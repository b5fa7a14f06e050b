"""Read selected columns of a Parquet file without downloading the other columns.

For a remote file, the footer is fetched first, and then the byte ranges of the requested columns. They are placed at
their offsets in a zero-filled buffer of the file's size, which PyArrow reads as if it were the file.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import lru_cache
from io import BytesIO
from pathlib import Path
from typing import Any, BinaryIO

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.storage import transfers
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_bytes, read_range

_TAIL_BYTES = 256 << 10
"""How much of a file's end is fetched in the hope that it holds the whole footer."""
_MAX_GAP_BYTES = 1 << 20
"""Ranges with a smaller gap are merged, because transferring this many bytes takes about as long as another request."""
_WHOLE_BYTES = 32 << 20
"""The size below which :func:`fetch_columns` downloads the whole file in one request."""


def read_columns(path: Path, columns: Sequence[str] | None) -> pa.Table:
    """Read columns of a local or remote Parquet file that never changes. The footers of remote files are cached.

    Args:
        columns: The columns to read, or None for all. Names that the file lacks are ignored.

    Raises:
        OSError: If the file cannot be read.
        pyarrow.ArrowException: If the file cannot be parsed.
    """
    try:
        source = _fetch_sparse_file(path, columns, *_fetch_tail(path)) if is_remote(path) else path
        with pq.ParquetFile(source, pre_buffer=False, page_checksum_verification=True) as file:
            return file.read(columns=columns, use_threads=False)
    except FileNotFoundError:
        raise
    except OSError, pa.ArrowException:
        _fetch_tail.cache_clear()  # The file may be repaired later, so forget the cached footers.
        raise


def fetch_columns(path: Path, columns: Collection[str]) -> BinaryIO:
    """Download a remote Parquet file that may be replaced at any time, and return it as an in-memory file.

    Of a large file, only the footer and the requested columns may be present, so the caller must read no other column.

    Raises:
        OSError: If the file cannot be read.
    """
    if str(path).startswith(("http:", "https:")):  # A web server may ignore ranges, or not report the size.
        return BytesIO(read_bytes(path))
    if len(head := read_range(path, 0, _WHOLE_BYTES)) < _WHOLE_BYTES:
        return BytesIO(head)

    # The file may be replaced while its ranges are fetched, so fetch its tail, bypassing the cache, before and after
    # the columns. If the two differ, or mixed versions cause one of the suppressed errors, download the whole file.
    with suppress(OSError, ValueError, pa.ArrowException):
        size_and_tail = _fetch_tail.__wrapped__(path)
        source: BinaryIO = _fetch_sparse_file(path, columns, *size_and_tail)
        if size_and_tail == _fetch_tail.__wrapped__(path):
            return source
    return BytesIO(read_bytes(path))


def _fetch_sparse_file(path: Path, columns: Collection[str] | None, size: int, tail: bytes) -> pa.BufferReader:
    """Return the content of a remote Parquet file with zeros in place of the columns that were not requested.

    The zeros are never written, so they take no memory.

    Args:
        columns: The columns to fetch, or None for all.
        size: The file's size in bytes.
        tail: The end of the file, which includes the whole footer.
    """
    content = np.zeros(size, np.uint8).data
    tail_start = size - len(tail)
    content[tail_start:] = tail

    # Parse the footer from the buffer, and fetch those bytes of the columns that the tail does not already hold.
    for start, stop in _find_ranges(pq.read_metadata(pa.BufferReader(content)), columns):
        data = read_range(path, start, min(stop, tail_start) - start)
        content[start : start + len(data)] = data
    return pa.BufferReader(content)


@lru_cache(maxsize=512)
def _fetch_tail(path: Any) -> tuple[int, bytes]:
    """Return the size of a remote Parquet file, and its last bytes, which include the whole footer."""
    # Read before asking for the size, because on S3, asking for the size of a missing file lists its folder.
    if len(head := read_range(path, 0, _TAIL_BYTES)) < _TAIL_BYTES:
        return len(head), head
    size = transfers.current().run(f"reading {path}", lambda: path.fs.size(path.path))
    if size is None:  # Some web servers do not report it.
        raise OSError("its size is unknown")
    tail = read_range(path, size - _TAIL_BYTES, _TAIL_BYTES)

    # The last 8 bytes are the length of the footer's metadata and the magic number.
    footer_bytes = min(size, int.from_bytes(tail[-8:-4], "little") + 8)
    return size, tail if footer_bytes <= len(tail) else read_range(path, size - footer_bytes, footer_bytes)


def _find_ranges(metadata: pq.FileMetaData, columns: Collection[str] | None) -> list[tuple[int, int]]:
    """Return the ``(start, stop)`` byte ranges of some columns, or of all if ``columns`` is None.

    A column includes its nested fields. Ranges that lie close together are merged.
    """
    ranges: list[tuple[int, int]] = []
    for group in map(metadata.row_group, range(metadata.num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            if columns is None or any(f"{chunk.path_in_schema}.".startswith(f"{name}.") for name in columns):
                start = chunk.dictionary_page_offset or chunk.data_page_offset
                stop = start + chunk.total_compressed_size

                # If the gap to the previous range is small, replace that range with one that reaches to this chunk's
                # end.
                ranges.append((ranges.pop()[0] if ranges and start - ranges[-1][1] < _MAX_GAP_BYTES else start, stop))
    return ranges
