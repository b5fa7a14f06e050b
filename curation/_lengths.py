"""The seconds of footage in each clip of a manifest. A dataset stores them, so that no file is asked twice."""

import io
import math
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import av
import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage._length import length_s
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.shards._format.storage import read_bytes, write_atomic
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import Attempts, StorageConfig, TooLarge, attempts, download, plain

LENGTHS_NAME = "lengths.npy"
LENGTH = np.dtype([("clip", "<u8"), ("seconds", "<f8")])
"""A clip's id and its seconds; NaN if they are unknown. Tables of these are in the order of the ids."""
_READERS = 16
_RANGE_BYTES = 256 << 10
_one_copy = threading.Lock()


def stored_lengths(out: Path) -> NDArray[Any]:
    """The table of the dataset ``out``; empty if it has none, or a damaged one."""
    try:
        table = np.load(io.BytesIO(read_bytes(out / LENGTHS_NAME)), allow_pickle=False)
    except (FileNotFoundError, NotADirectoryError, ValueError, EOFError):
        return np.empty(0, LENGTH)
    return np.asarray(table) if table.dtype == LENGTH else np.empty(0, LENGTH)


def store_lengths(out: Path, table: NDArray[Any]) -> None:
    """Replace the table of the dataset ``out``."""
    write_atomic(out / LENGTHS_NAME, lambda stream: np.save(stream, table))


def merged(*tables: NDArray[Any]) -> NDArray[Any]:
    """One table with the clips of all; of two entries for a clip, the first."""
    whole = np.concatenate(tables)
    return whole[np.unique(whole["clip"], return_index=True)[1]]


def read_lengths(clips: Sequence[Clip], storage: StorageConfig, trusted_below_s: float) -> list[float]:
    """The seconds that the files have of the spans of ``clips``; NaN where a file cannot be read. Reads in parallel."""
    paths = list(dict.fromkeys(clip.path for clip in clips))
    with ThreadPoolExecutor(_READERS) as readers:
        found = dict(zip(paths, readers.map(lambda path: _of_file(path, storage, trusted_below_s), paths), strict=True))
    return [
        math.nan if (whole_s := found[clip.path]) is None else max(0.0, min(whole_s, clip.t1_s or whole_s) - clip.t0_s)
        for clip in clips
    ]


def _of_file(path: str, storage: StorageConfig, trusted_below_s: float) -> float | None:
    """None for any fault of the file or the storage. A worker will meet it again, and record it."""
    try:
        where = location(path)
        if not is_remote(where):
            return length_s(str(where), trusted_below_s) if where.is_file() else None
        try:
            return Attempts(storage).run(f"reading {where}", lambda: _by_ranges(where, storage, trusted_below_s))
        except _NoRanges:
            with _one_copy, attempts(storage) as transfers:
                download(where, copy := transfers.scratch.file(), storage.source_mib << 20)
                return length_s(str(copy), trusted_below_s)
    except (av.FFmpegError, OSError, ValueError, OverflowError, TooLarge, UserError):
        return None


class _NoRanges(Exception):
    """The server sends only whole files."""


def _by_ranges(where: Any, storage: StorageConfig, trusted_below_s: float) -> float | None:
    with where.fs.open(where.path, "rb", block_size=_RANGE_BYTES, **plain(where.fs)) as file:
        size = getattr(file, "size", None)
        if size is None or not file.seekable():
            raise _NoRanges
        if size > storage.source_mib << 20:
            return None
        if "https" in where.fs.protocol:
            try:
                file.seek(max(0, size - 1))
                file.read(1)
            except ValueError:  # fsspec's answer if a range comes back as the whole file
                raise _NoRanges from None
            file.seek(0)
        return length_s(file, trusted_below_s)
