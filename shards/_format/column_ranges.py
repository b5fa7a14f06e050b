"""Reads some columns of a Parquet file that never changes. From remote storage, only their bytes are fetched."""

from collections.abc import Collection, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards._format.storage import read_range
from faceloom.storage import transfers
from faceloom.storage.location import is_remote

_TAIL_BYTES = 256 << 10
_GAP_BYTES = 1 << 20
"""So many bytes take about as long as another request."""


def read_columns(path: Path, columns: Sequence[str] | None) -> pa.Table:
    """The ``columns`` that the file has, or all. Raises ``OSError`` or ``pyarrow.ArrowException``."""
    try:
        source = _fetch(path, columns) if is_remote(path) else path
        with pq.ParquetFile(source, pre_buffer=False, page_checksum_verification=True) as file:
            return file.read(columns=columns, use_threads=False)
    except FileNotFoundError:
        raise
    except (OSError, pa.ArrowException):
        _fetch_tail.cache_clear()  # the file may be repaired
        raise


def _fetch(path: Path, columns: Collection[str] | None) -> pa.BufferReader:
    """The file, with zeros in place of the other columns. These take no memory."""
    size, tail = _fetch_tail(path)
    content, known = np.zeros(size, np.uint8).data, size - len(tail)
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
