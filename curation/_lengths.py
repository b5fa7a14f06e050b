"""The seconds of footage in each clip of a manifest. A dataset stores them, so that no file is asked twice."""

import io
import math
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage._length import local_length_s
from faceloom.curation.footage._remote_length import NoRanges, remote_length_s
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.runtime.subprocesses import _Pool
from faceloom.shards._format.storage import read_bytes, write_atomic
from faceloom.shards.dataset import _LENGTHS_NAME
from faceloom.storage.location import is_remote, location
from faceloom.storage.transfers import StorageConfig, TooLarge, attempts, download

LENGTH = np.dtype([("clip", "<u8"), ("seconds", "<f8")])
"""A clip's id and its seconds; NaN if they are unknown. Tables of these are in the order of the ids."""
_READERS = 16
_LOCAL_FILES, _REMOTE_FILES = 64, 8  # for which it pays to start another reader


def stored_lengths(out: Path) -> NDArray[Any]:
    """The table of the dataset ``out``; empty if it has none, or a damaged one."""
    try:
        table = np.load(io.BytesIO(read_bytes(out / _LENGTHS_NAME)), allow_pickle=False)
    except (FileNotFoundError, NotADirectoryError, ValueError, EOFError):
        return np.empty(0, LENGTH)
    return np.asarray(table) if table.dtype == LENGTH else np.empty(0, LENGTH)


def store_lengths(out: Path, table: NDArray[Any]) -> None:
    """Replace the table of the dataset ``out``."""
    write_atomic(out / _LENGTHS_NAME, lambda stream: np.save(stream, table))


def merged(*tables: NDArray[Any]) -> NDArray[Any]:
    """One table with the clips of all; of two entries for a clip, the first."""
    whole = np.concatenate(tables)
    return whole[np.unique(whole["clip"], return_index=True)[1]]


class LengthReader:
    """Reads the lengths of files in other processes, since a file can crash the demuxer or hang. Close it afterwards.

    A file that takes more than ``deadline_s`` has no length. See :func:`length_s` for ``trusted_below_s``.
    """

    def __init__(self, storage: StorageConfig, trusted_below_s: float, deadline_s: float) -> None:
        self._storage, self._deadline_s = storage, deadline_s
        self._local = _Pool(partial(local_length_s, trusted_below_s=trusted_below_s))
        self._remote = _Pool(partial(remote_length_s, storage=storage, trusted_below_s=trusted_below_s))

    def lengths(self, clips: Sequence[Clip]) -> list[float]:
        """The seconds that the files have of the spans of ``clips``; NaN where a file cannot be read.

        A worker will meet that fault again, and record it.
        """
        places = {clip.path: location(clip.path) for clip in clips}
        remote = [path for path, where in places.items() if is_remote(where)]
        local = [path for path, where in places.items() if not is_remote(where)]
        found = dict(zip(local, self._of_files([str(places[path].absolute()) for path in local]), strict=True))
        answers = self._remote.map(remote, _readers(len(remote), _REMOTE_FILES), self._deadline_s)
        for path, answer in zip(remote, list(answers), strict=True):
            found[path] = self._of_copy(places[path]) if isinstance(answer, NoRanges) else answer
        return [
            math.nan
            if (whole_s := found[clip.path]) is None
            else max(0.0, min(whole_s, clip.t1_s or whole_s) - clip.t0_s)
            for clip in clips
        ]

    def close(self) -> None:
        """End the processes."""
        self._local.close()
        self._remote.close()

    def _of_files(self, paths: Sequence[str]) -> list[float | None]:
        return list(self._local.map(paths, _readers(len(paths), _LOCAL_FILES), self._deadline_s))

    def _of_copy(self, where: Path) -> float | None:
        try:
            with attempts(self._storage) as transfers:
                download(where, copy := transfers.scratch.file(), self._storage.source_mib << 20)
                return self._of_files([str(copy)])[0]
        except (OSError, ValueError, TooLarge, UserError):
            return None


def _readers(files: int, each: int) -> int:
    return min(_READERS, 1 + files // each)
