"""Read the stored analysis of a few videos of a block, skipping the bytes of its other videos where that pays.

Each table of the analysis has one Parquet file per block, in which each row group belongs to one video. A person may
appear in any block, so reading whole files to find their stills would be slow.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.side_tables.analysis import AnalysisRecord, VideoTables, read_table, table_path
from faceloom.storage.transfers import current, split_remote_path
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import map_blocks, read_range

_TAIL_BYTES = 256 << 10
"""The number of bytes that are first read from the end of a file to get its footer. A file that is no larger is read
whole.
"""
_MAX_PARTIAL_FRACTION = 1 / 8
"""If about this fraction of a file's videos or more is wanted, the whole file is read. Only then can its SHA-256 be
checked.
"""


def read_video_analyses(
    root: Path, block: int, record: AnalysisRecord, names: Collection[str], clips: Collection[str]
) -> dict[str, VideoTables]:
    """Return the rows of some videos in some tables of a block's analysis, by clip id and then by table name.

    A table without rows for a video is missing from that video's entry.

    Args:
        root: The dataset's folder.
        block: The number of the block.
        record: The record of the block's analysis, which lists its tables.
        names: The names of the tables to read.
        clips: The ids of the videos.

    Raises:
        AnalysisError: If a table is missing or damaged.
    """
    table_names = [name for name in record.tables if name in names]

    def read(index: int) -> dict[str, pa.Table]:
        with suppress(OSError, pa.ArrowException, ValueError):  # Reading the whole file gives a better error.
            if (rows_by_clip := _read_clips_by_range(table_path(root, table_names[index], block), clips)) is not None:
                return rows_by_clip
        file = pq.ParquetFile(pa.BufferReader(read_table(root, table_names[index], block, record)))
        return _read_row_groups(file, _find_row_groups(file.metadata, clips))

    tables = dict(zip(table_names, map_blocks(root, read, range(len(table_names))), strict=True))
    return {clip: {name: rows[clip] for name, rows in tables.items() if clip in rows} for clip in clips}


def _read_clips_by_range(path: Path, clips: Collection[str]) -> dict[str, pa.Table] | None:
    """Read only the footer and the given videos' row groups of a Parquet file, and return their rows by clip id.

    Returns None if that would save little over reading the whole file.
    """
    if (size := _get_file_size(path)) <= _TAIL_BYTES:
        return None

    # Fill in only the needed parts of a buffer as large as the file. Untouched zeros take no memory.
    content = np.zeros(size, np.uint8).data

    def fetch(start: int, stop: int) -> None:
        content[start:stop] = read_range(path, start, stop - start)

    # Fetch the tail, and then any part of the footer that lies before it. The last 8 bytes begin with the footer's
    # length.
    fetch(size - _TAIL_BYTES, size)
    fetch(max(0, size - 8 - int.from_bytes(content[-8:-4], "little")), size - _TAIL_BYTES)
    file = pq.ParquetFile(pa.BufferReader(content), pre_buffer=False)
    if len(groups := _find_row_groups(file.metadata, clips)) >= _MAX_PARTIAL_FRACTION * file.num_row_groups:
        return None

    # The columns of a row group are contiguous, so one range covers them.
    for group in (file.metadata.row_group(index) for clip_groups in groups.values() for index in clip_groups):
        first_column = group.column(0)
        last_column = group.column(group.num_columns - 1)
        fetch(first_column.data_page_offset, last_column.data_page_offset + last_column.total_compressed_size)
    return _read_row_groups(file, groups)


def _get_file_size(path: Path) -> int:
    """Return the size of a local or remote file, in bytes."""
    if not is_remote(path):
        return path.stat().st_size
    system, key = split_remote_path(path)
    return int(current().run(f"reading {path}", partial(system.size, key)) or 0)


def _find_row_groups(metadata: pq.FileMetaData, clips: Collection[str]) -> dict[str, list[int]]:
    """Return the indices of the row groups of each of the given videos that has any.

    A row group has the rows of one video, whose id is in the statistics of its first column. Raises ``ValueError`` if
    those statistics are missing.
    """
    groups: dict[str, list[int]] = {}
    for index in range(metadata.num_row_groups):
        if (statistics := metadata.row_group(index).column(0).statistics) is None:
            raise ValueError("a row group does not name its clip")
        if statistics.min in clips:
            groups.setdefault(statistics.min, []).append(index)
    return groups


def _read_row_groups(file: pq.ParquetFile, groups: Mapping[str, list[int]]) -> dict[str, pa.Table]:
    """Read each video's row groups, and return the tables by clip id."""
    return {clip: file.read_row_groups(indices, use_threads=False) for clip, indices in groups.items()}
