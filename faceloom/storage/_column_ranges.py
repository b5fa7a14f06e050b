"""Reads some columns of a Parquet file. From remote storage, only their bytes are fetched."""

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
from faceloom.storage._whole_files import read_bytes, read_range
from faceloom.storage.location import is_remote

_TAIL_BYTES = 256 << 10
_GAP_BYTES = 1 << 20
"""So many bytes take about as long as another request."""
_WHOLE_BYTES = 32 << 20


def read_columns(path: Path, columns: Sequence[str] | None) -> pa.Table:
    """The ``columns`` that a file has, or all. It must never change. Raises ``OSError`` or ``pyarrow.ArrowException``."""
    try:
        source = _fetch(path, columns, *_fetch_tail(path)) if is_remote(path) else path
        with pq.ParquetFile(source, pre_buffer=False, page_checksum_verification=True) as file:
            return file.read(columns=columns, use_threads=False)
    except FileNotFoundError:
        raise
    except (OSError, pa.ArrowException):
        _fetch_tail.cache_clear()  # the file may be repaired
        raise


def fetch_columns(path: Path, columns: Collection[str]) -> BinaryIO:
    """A remote file that may be replaced at any time. Of a large one, only ``columns`` can be read. Raises ``OSError``."""
    if str(path).startswith(("http:", "https:")):  # a web server may ignore ranges, or not tell the size
        return BytesIO(read_bytes(path))
    if len(head := read_range(path, 0, _WHOLE_BYTES)) < _WHOLE_BYTES:
        return BytesIO(head)
    with suppress(OSError, ValueError, pa.ArrowException):  # the ranges may be of different versions
        end = _fetch_tail.__wrapped__(path)
        source: BinaryIO = _fetch(path, columns, *end)
        if end == _fetch_tail.__wrapped__(path):
            return source
    return BytesIO(read_bytes(path))


def _fetch(path: Path, columns: Collection[str] | None, size: int, tail: bytes) -> pa.BufferReader:
    """The file, with zeros in place of the other columns. These take no memory."""
    content = np.zeros(size, np.uint8).data
    known = size - len(tail)
    content[known:] = tail
    for start, stop in _find_ranges(pq.read_metadata(pa.BufferReader(content)), columns):
        data = read_range(path, start, min(stop, known) - start)
        content[start : start + len(data)] = data
    return pa.BufferReader(content)


@lru_cache(maxsize=512)
def _fetch_tail(path: Any) -> tuple[int, bytes]:
    """The size of the file, and its end with the whole footer."""
    # Not the size first: on S3, asking for the size of a missing file lists its folder.
    if len(head := read_range(path, 0, _TAIL_BYTES)) < _TAIL_BYTES:
        return len(head), head
    size = transfers.current().run(f"reading {path}", lambda: path.fs.size(path.path))
    if size is None:  # some web servers do not say
        raise OSError("its size is unknown")
    tail = read_range(path, size - _TAIL_BYTES, _TAIL_BYTES)
    footer = min(size, int.from_bytes(tail[-8:-4], "little") + 8)
    return size, tail if footer <= len(tail) else read_range(path, size - footer, footer)


def _find_ranges(metadata: pq.FileMetaData, columns: Collection[str] | None) -> list[tuple[int, int]]:
    ranges: list[tuple[int, int]] = []
    for group in map(metadata.row_group, range(metadata.num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            if columns is None or any(f"{chunk.path_in_schema}.".startswith(f"{name}.") for name in columns):
                start = chunk.dictionary_page_offset or chunk.data_page_offset
                stop = start + chunk.total_compressed_size
                ranges.append((ranges.pop()[0] if ranges and start - ranges[-1][1] < _GAP_BYTES else start, stop))
    return ranges
