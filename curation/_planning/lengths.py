"""The seconds of footage in each clip of a manifest. A dataset stores them, so that no file is asked twice."""

import io
import math
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path
from posixpath import dirname
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage._length import read_local_duration_s
from faceloom.curation.footage._remote_length import NoRangeSupport, StorageUnreachable, read_remote_duration_s
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.host._counting import iter_with_progress
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.runtime.subprocesses import _SubprocessPool
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.photos import is_photo
from faceloom.shards.dataset import _LENGTHS_NAME
from faceloom.storage._archives.index import read_index
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._archives.shelf import MemberCache, get_member_cache
from faceloom.storage._runs import find_run
from faceloom.storage._whole_files import make_folder, read_bytes, write_atomic
from faceloom.storage.location import _is_url, is_remote, location
from faceloom.storage.transfers import StorageConfig, TooLarge, attempts, download

CLIP_LENGTH_DTYPE = np.dtype([("clip", "<u8"), ("seconds", "<f8")])
"""A clip's id and its seconds; NaN if they are unknown. Tables of these are in the order of the ids."""
_NUM_READERS = 16
_LOCAL_FILES, _REMOTE_FILES = 64, 8  # for which it pays to start another reader
_BATCH_CLIPS = 1024
_TASK_CLIPS = 256
_TASKS = 8192
_CLUSTER_CLIPS = 4096
"""From so many clips on, a cluster reads their lengths."""
_WAKING_CLIPS = 65_536
"""From so many on, even a cluster with few CPUs does: the tasks make an autoscaler add nodes."""
_STORED_EVERY_S, _STORED_CLIPS = 30.0, 2_000_000
"""A larger table is stored less often."""
_Span = tuple[str, float, float | None]


@dataclass(frozen=True)
class LengthReadOptions:
    """How a plan gets the lengths that it lacks."""

    most: float = math.inf
    """A plan that is only shown may stop after so many."""
    store_in: Path | None = None
    """The dataset that stores them as they arrive."""
    join: Callable[[], float] | None = None
    """Joins the run's cluster, if that is running, and returns its CPUs; otherwise 0."""


def load_stored_lengths(out: Path) -> NDArray[Any]:
    """The table of the dataset ``out``; empty if it has none, or a damaged one."""
    try:
        table = np.load(io.BytesIO(read_bytes(out / _LENGTHS_NAME)), allow_pickle=False)
    except (FileNotFoundError, NotADirectoryError, ValueError, EOFError):
        return np.empty(0, CLIP_LENGTH_DTYPE)
    return np.asarray(table) if table.dtype == CLIP_LENGTH_DTYPE else np.empty(0, CLIP_LENGTH_DTYPE)


def store_lengths(out: Path, table: NDArray[Any]) -> None:
    """Replace the table of the dataset ``out``."""
    write_atomic(out / _LENGTHS_NAME, lambda stream: np.save(stream, table))


def merge_length_tables(*tables: NDArray[Any]) -> NDArray[Any]:
    """One table with the clips of all; of two entries for a clip, the first."""
    whole = np.concatenate(tables)
    return whole[np.unique(whole["clip"], return_index=True)[1]]


class LengthReader:
    """Reads the lengths of files in other processes, since a file can crash the demuxer or hang. Close it afterwards.

    A file that takes more than ``deadline_s`` has no length. See :func:`length_s` for ``trusted_below_s``.
    """

    def __init__(
        self, storage: StorageConfig, trusted_below_s: float, deadline_s: float, processes: int = _NUM_READERS
    ) -> None:
        self._storage = storage
        self._deadline_s = deadline_s
        self._processes = processes
        self.make_single = partial(LengthReader, storage, trusted_below_s, deadline_s, 1)
        self._local = _SubprocessPool(partial(read_local_duration_s, trusted_below_s=trusted_below_s))
        self._remote = _SubprocessPool(
            partial(read_remote_duration_s, storage=storage, trusted_below_s=trusted_below_s)
        )

    def lengths(self, clips: Sequence[Clip]) -> list[float]:
        """The seconds that the files have of the spans of ``clips``; NaN where a file cannot be read.

        A worker will meet that fault again, and record it. A photo has 0 s, and is not opened.
        """
        places = {clip.path: location(clip.path) for clip in clips if not is_photo(clip.path)}
        remote = [path for path, where in places.items() if is_remote(where)]
        local = [path for path, where in places.items() if not is_remote(where)]
        found = dict(zip(local, self._of_files([str(places[path].absolute()) for path in local]), strict=True))
        shelf = self._prepare_archives({inside[0] for path in remote if (inside := split_member_path(path))})
        answers, doubted = self._of_remote(remote, shelf)
        for path, answer in (answers | self._of_remote(doubted, shelf)[0]).items():
            found[path] = self._of_copy(places[path]) if isinstance(answer, NoRangeSupport) else answer
        return [
            math.nan
            if (whole_s := found.get(clip.path, 0.0)) is None
            else max(0.0, min(whole_s, clip.t1_s or whole_s) - clip.t0_s)
            for clip in clips
        ]

    def close(self) -> None:
        """End the processes."""
        self._local.close()
        self._remote.close()

    def _prepare_archives(self, archives: set[str]) -> MemberCache | None:
        """Make the indexes here, because one may take longer than a file's deadline."""

        def index(archive: str) -> None:
            with suppress(OSError, ValueError), attempts(self._storage):
                read_index(archive, fresh=False)

        with ThreadPoolExecutor(self._processes) as threads:
            list(threads.map(index, archives))
        # A task on a cluster has one reader. Its process, and so its shelf, would end before the workers begin.
        if self._processes > 1 and self._storage.kept_mib and any(map(_is_url, archives)):
            return get_member_cache(self._storage.scratch, self._storage.kept_mib)
        return None

    def _of_remote(
        self, paths: Sequence[str], shelf: MemberCache | None
    ) -> tuple[dict[str, float | NoRangeSupport | None], list[str]]:
        """The answers, and the paths whose reader may have failed or timed out in an outage, which is over by now."""
        asked = [(_make_absolute(path), shelf) for path in paths]
        began_s = time.monotonic()
        answers: Any = self._remote.map(asked, self._count_readers(len(paths), _REMOTE_FILES), self._deadline_s)
        found = {}
        doubted = []
        with closing(answers):
            for path, answer in zip(paths, answers, strict=True):
                found[path] = answer
                is_late = answer is None and time.monotonic() - began_s >= self._deadline_s
                if (is_late or isinstance(answer, StorageUnreachable)) and find_run():
                    self._wait_for(inside[0] if (inside := split_member_path(path)) else path)
                    doubted.append(path)
        return found, doubted

    def _wait_for(self, url: str) -> None:
        """Unlike its readers, this process is part of a run. In an outage, its request waits or raises ``OutageError``."""
        with suppress(OSError, ValueError), attempts(self._storage.model_copy(update={"tries": 1})) as transfers:
            transfers.run(f"reading {url}", location(url).stat)

    def _of_files(self, paths: Sequence[str]) -> list[float | None]:
        return list(self._local.map(paths, self._count_readers(len(paths), _LOCAL_FILES), self._deadline_s))

    def _of_copy(self, where: Path) -> float | None:
        try:
            with attempts(self._storage) as transfers:
                download(where, copy := transfers.scratch.file(), self._storage.source_mib << 20)
                return self._of_files([str(copy)])[0]
        except (OSError, ValueError, TooLarge, UserError):
            return None

    def _count_readers(self, files: int, each: int) -> int:
        return min(self._processes, 1 + files // each)


def _make_absolute(path: str) -> str:
    is_absolute = path.startswith("/") or _is_url(inside[0] if (inside := split_member_path(path)) else path)
    return path if is_absolute else str(location(path).absolute())


def uses_cluster(clips: float, count_cpus: Callable[[], float]) -> bool:
    """Whether a cluster reads the lengths of so many ``clips`` sooner than the driver."""
    return clips >= _CLUSTER_CLIPS and (count_cpus() > _NUM_READERS or (clips >= _WAKING_CLIPS and is_connected()))


def read_lengths(
    clips: Iterator[Clip], ids: NDArray[np.uint64], reader: LengthReader, reading: LengthReadOptions
) -> NDArray[Any]:
    """The lengths of ``clips``, which have these ``ids``, in their order."""
    table = np.zeros(len(ids), CLIP_LENGTH_DTYPE)
    table["clip"], table["seconds"] = ids, math.nan
    if reading.join is not None and uses_cluster(len(ids), reading.join):
        batches = _read_on_cluster(clips, len(ids), reader)
    else:
        batches = map(reader.lengths, _batched(clips, _BATCH_CLIPS))
    positions = iter_with_progress(range(len(ids)), len(ids), "length")
    stored_s = time.monotonic()
    every_s = _STORED_EVERY_S * max(1.0, len(ids) / _STORED_CLIPS)
    for seconds in batches:
        table["seconds"][list(islice(positions, len(seconds)))] = seconds
        if reading.store_in is not None and time.monotonic() - stored_s >= every_s:
            # What could not be read is asked again: the user may stop this run to mend its storage.
            _add_lengths(reading.store_in, table[~np.isnan(table["seconds"])])
            stored_s = time.monotonic()
    return table


def _add_lengths(out: Path, table: NDArray[Any]) -> None:
    make_folder(out)
    with lease_for_writing(out, "curate"):
        store_lengths(out, merge_length_tables(load_stored_lengths(out), table))


def _read_on_cluster(clips: Iterator[Clip], count: int, reader: LengthReader) -> Iterator[list[float]]:
    size = max(_TASK_CLIPS, math.ceil(count / _TASKS))
    spans = ([(_make_absolute(clip.path), clip.t0_s, clip.t1_s) for clip in some] for some in _batched(clips, size))
    answers = map_tasks(partial(_read_in_task, reader.make_single), spans, None, math.ceil(count / size))
    while some := list(islice(answers, _NUM_READERS)):
        # The pieces must not depend on which node was asked, so the driver has the last word on a failure.
        again = iter(reader.lengths([each for own in some for each in own if isinstance(each, Clip)]))
        yield [next(again) if isinstance(each, Clip) else each for own in some for each in own]


def _read_in_task(make_reader: Callable[[], LengthReader], spans: list[_Span]) -> list[float | Clip]:
    """The lengths. A clip stands for a failure that may be this node's: it has read no other URL in that folder."""
    clips = [Clip("", "", *span) for span in spans]
    with closing(make_reader()) as reader:
        found = list(zip(clips, reader.lengths(clips), strict=True))
    read = {dirname(clip.path) for clip, seconds in found if seconds > 0 and "://" in clip.path}
    return [clip if math.isnan(seconds) and dirname(clip.path) not in read else seconds for clip, seconds in found]


def _batched(clips: Iterator[Clip], size: int) -> Iterator[list[Clip]]:
    while batch := list(islice(clips, size)):
        yield batch
