"""Reads the analysis of a few clips of a block, without the bytes of the others: a person may be in any block."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards._side_tables.analysis import AnalysisRecord, ClipTables, read_table, table_path
from faceloom.storage._remote_files import _split_remote_path
from faceloom.storage._whole_files import map_parts, read_range
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current

_TAIL_BYTES = 256 << 10
_MOST_SHARE = 1 / 8
"""If this share of a table's clips is wanted, all of it is read. Only then can its sha256 be checked."""


def read_clip_analyses(
    root: Path, part: int, record: AnalysisRecord, names: Collection[str], clips: Collection[str]
) -> dict[str, ClipTables]:
    """For each of ``clips``, its rows in the tables ``names`` that have some. Raises :class:`AnalysisError`."""
    listed = [name for name in record.tables if name in names]

    def read(at: int) -> dict[str, pa.Table]:
        with suppress(OSError, pa.ArrowException, ValueError):  # the whole file tells what is wrong
            if (found := _read_ranges(table_path(root, listed[at], part), clips)) is not None:
                return found
        file = pq.ParquetFile(pa.BufferReader(read_table(root, listed[at], part, record)))
        return _read_groups(file, _find_groups(file.metadata, clips))

    tables = dict(zip(listed, map_parts(root, read, range(len(listed))), strict=True))
    return {clip: {name: rows[clip] for name, rows in tables.items() if clip in rows} for clip in clips}


def _read_ranges(path: Path, clips: Collection[str]) -> dict[str, pa.Table] | None:
    """None if that saves little."""
    if (size := _ask_size(path)) <= _TAIL_BYTES:
        return None
    content = np.zeros(size, np.uint8).data  # zeros take no memory

    def fetch(start: int, stop: int) -> None:
        content[start:stop] = read_range(path, start, stop - start)

    fetch(size - _TAIL_BYTES, size)
    fetch(max(0, size - 8 - int.from_bytes(content[-8:-4], "little")), size - _TAIL_BYTES)  # the rest of the footer
    file = pq.ParquetFile(pa.BufferReader(content), pre_buffer=False)
    if len(groups := _find_groups(file.metadata, clips)) >= _MOST_SHARE * file.num_row_groups:
        return None
    for group in (file.metadata.row_group(at) for own in groups.values() for at in own):
        first = group.column(0)
        last = group.column(group.num_columns - 1)
        fetch(first.data_page_offset, last.data_page_offset + last.total_compressed_size)
    return _read_groups(file, groups)


def _ask_size(path: Path) -> int:
    if not is_remote(path):
        return path.stat().st_size
    system, key = _split_remote_path(path)
    return int(current().run(f"reading {path}", partial(system.size, key)) or 0)


def _find_groups(metadata: pq.FileMetaData, clips: Collection[str]) -> dict[str, list[int]]:
    """A row group has the rows of one clip, whose id is in the statistics of its first column."""
    groups: dict[str, list[int]] = {}
    for at in range(metadata.num_row_groups):
        if (statistics := metadata.row_group(at).column(0).statistics) is None:
            raise ValueError("a row group does not name its clip")
        if statistics.min in clips:
            groups.setdefault(statistics.min, []).append(at)
    return groups


def _read_groups(file: pq.ParquetFile, groups: Mapping[str, list[int]]) -> dict[str, pa.Table]:
    return {clip: file.read_row_groups(own, use_threads=False) for clip, own in groups.items()}
