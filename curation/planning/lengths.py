"""Read the duration of each manifest entry, which planning needs to split long videos.

A *length table* is an array of :data:`CLIP_LENGTH_DTYPE`. A dataset stores one, so that later runs need not read the
same files again. Files are opened in subprocesses, the *readers*, because a bad file can crash the demuxer or hang. A
large manifest is read by Ray tasks on the cluster instead of by the driver.

A video may be a *member* of an archive, as in ``talks.zip!/a.mp4``, and ``is_remote`` counts it as remote even if the
archive is local. Readers take the duration of a remote file from byte ranges, without downloading it, where the server
allows that.
"""

import io
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched, islice
from pathlib import Path
from posixpath import dirname
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.subprocesses import SubprocessPool
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.dataset import LENGTHS_NAME
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.photos import is_photo
from faceloom.storage.archives.index import read_index
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.archives.shelf import MemberCache, get_member_cache
from faceloom.storage.location import location
from faceloom.storage.runs import find_run
from faceloom.storage.storage_errors import TooLarge
from faceloom.storage.threads import map_ahead
from faceloom.storage.transfers import StorageConfig, attempts, download
from faceloom.storage.urls import is_remote, is_url
from faceloom.storage.whole_files import make_folder, read_bytes, write_atomic
from faceloom.video.files.length import read_local_duration_s
from faceloom.video.files.remote_length import NoRangeSupport, StorageUnreachable, read_remote_duration_s

CLIP_LENGTH_DTYPE = np.dtype([("clip", "<u8"), ("seconds", "<f8")])
"""A row of a length table: an entry's id, and its duration in seconds or NaN if unknown. Stored tables are sorted by id."""
NUM_READERS = 16
"""The maximum number of reader processes on the driver, for local files and for remote files each."""
_LOCAL_FILES_PER_READER = 64
"""The number of local files for which it pays to start another reader."""
_REMOTE_FILES_PER_READER = 8
"""The number of remote files for which it pays to start another reader."""
_BATCH_CLIPS = 1024
"""The number of entries that the driver reads per batch."""
_MIN_TASK_CLIPS = 256
"""The number of entries per task on a cluster, unless that would need more than :data:`_MAX_TASKS` tasks."""
_MAX_TASKS = 8192
_CLUSTER_CLIPS = 4096
"""The number of entries from which a cluster with enough CPUs reads the durations."""
_WAKING_CLIPS = 65_536
"""The number of entries from which even a cluster with few CPUs is used, since the tasks make an autoscaler add nodes."""
_STORED_EVERY_S = 30.0
"""The seconds between saves of the durations that have been read so far."""
_SAVE_INTERVAL_CLIPS = 2_000_000
"""The number of entries above which the interval between saves grows in proportion to the table."""
_Span = tuple[str, float, float | None]
"""The path of an entry, its start in seconds, and its end or None for the end of the file."""


@dataclass(frozen=True)
class LengthReadOptions:
    """Options for reading the durations that a dataset has not stored yet."""

    max_videos: float = math.inf
    """The maximum number of entries to read. A plan that is only shown can stop early."""
    store_in: Path | None = None
    """The dataset folder in which durations are saved periodically while they are read, or None."""
    join: Callable[[], float] | None = None
    """Joins the run's cluster and returns its number of CPUs, or returns 0 if the cluster is not running."""


def load_stored_lengths(out: Path) -> NDArray[Any]:
    """Load the length table of the dataset ``out``. The result is empty if the table is missing or damaged."""
    try:
        table = np.load(io.BytesIO(read_bytes(out / LENGTHS_NAME)), allow_pickle=False)
    except FileNotFoundError, NotADirectoryError, ValueError, EOFError:
        return np.empty(0, CLIP_LENGTH_DTYPE)
    return np.asarray(table) if table.dtype == CLIP_LENGTH_DTYPE else np.empty(0, CLIP_LENGTH_DTYPE)


def store_lengths(out: Path, table: NDArray[Any]) -> None:
    """Replace the length table of the dataset ``out`` atomically."""
    write_atomic(out / LENGTHS_NAME, lambda stream: np.save(stream, table))


def merge_length_tables(*tables: NDArray[Any]) -> NDArray[Any]:
    """Merge length tables into one that is sorted by id. If an id occurs several times, the first row wins."""
    all_rows = np.concatenate(tables)
    return all_rows[np.unique(all_rows["clip"], return_index=True)[1]]


class LengthReader:
    """A reader of durations that opens files in subprocesses, since a file can crash the demuxer or hang.

    Call :meth:`close` when it is no longer needed.

    Args:
        trusted_below_s: An MP4 header is trusted if it states a duration below this. Otherwise the last packets are read.
        deadline_s: The time after which a file counts as unreadable.
        processes: The maximum number of subprocesses, for local files and for remote files each.
        waits_for_downloads: Restart a remote file's deadline whenever its download makes progress, so that a large one,
            such as a row group of a Parquet file of videos, does not time out.
    """

    def __init__(
        self,
        storage: StorageConfig,
        trusted_below_s: float,
        deadline_s: float,
        processes: int = NUM_READERS,
        *,
        waits_for_downloads: bool = True,
    ) -> None:
        self._storage = storage
        self._deadline_s = deadline_s
        self._processes = processes
        self.make_single = partial(
            LengthReader, storage, trusted_below_s, deadline_s, 1, waits_for_downloads=waits_for_downloads
        )
        """A function that creates a reader with the same settings and a single process, for use in a Ray task."""
        self._local = SubprocessPool(partial(read_local_duration_s, trusted_below_s=trusted_below_s))
        self._remote = SubprocessPool(
            partial(read_remote_duration_s, storage=storage, trusted_below_s=trusted_below_s),
            waits_for_downloads=waits_for_downloads,
        )

    def lengths(self, clips: Sequence[Clip]) -> list[float]:
        """Return how many seconds of each entry's time span its file contains, or NaN if the file cannot be read.

        No error is raised for an unreadable file: a worker will meet the same fault later and record it. A photo has 0
        s, and is not opened.
        """
        locations = {clip.path: location(clip.path) for clip in clips if not is_photo(clip.path)}
        remote_paths = [path for path, file in locations.items() if is_remote(file)]
        local_paths = [path for path, file in locations.items() if not is_remote(file)]
        file_durations_s = dict(
            zip(local_paths, self._of_files([str(locations[path].absolute()) for path in local_paths]), strict=True)
        )

        # Read remote files again if an outage may have affected them, and download those whose server has no range
        # requests.
        member_cache = self._prepare_archives(
            {member[0] for path in remote_paths if (member := split_member_path(path))}
        )
        remote_results, retry_paths = self._read_remote_files(remote_paths, member_cache)

        # ``StorageUnreachable`` is a kind of ``NoRangeSupport``, so a file whose storage has still failed is downloaded
        # too.
        for path, result in (remote_results | self._read_remote_files(retry_paths, member_cache)[0]).items():
            file_durations_s[path] = (
                self._read_downloaded_copy(locations[path]) if isinstance(result, NoRangeSupport) else result
            )

        # Limit each file's duration to the entry's span. A photo is not in the dict, and gets the default of 0.
        return [
            math.nan
            if (file_s := file_durations_s.get(clip.path, 0.0)) is None
            else max(0.0, min(file_s, clip.t1_s or file_s) - clip.t0_s)
            for clip in clips
        ]

    def close(self) -> None:
        """Stop the subprocesses."""
        self._local.close()
        self._remote.close()

    def _prepare_archives(self, archives: set[str]) -> MemberCache | None:
        """Index remote archives in this process, because indexing one may take longer than a file's deadline.

        Returns:
            The cache in which readers keep archive members that were costly to fetch, or None if they should keep none.
        """

        def index(archive: str) -> None:
            with suppress(OSError, ValueError), attempts(self._storage):
                read_index(archive, fresh=False)

        list(map_ahead(index, archives, self._processes, len(archives)))
        # A task on a cluster has a single reader and gets no cache. Its process, and with it the cache, would end
        # before the workers begin. ``kept_mib`` is the disk space for remote sources, and 0 turns the cache off.
        if self._processes > 1 and self._storage.kept_mib and any(map(is_url, archives)):
            return get_member_cache(self._storage.scratch, self._storage.kept_mib)
        return None

    def _read_remote_files(
        self, paths: Sequence[str], member_cache: MemberCache | None
    ) -> tuple[dict[str, float | NoRangeSupport | None], list[str]]:
        """Read the durations of remote files, and wait for the end of any storage outage that may have interfered.

        Returns:
            The result for each path, and the paths that should be read again because their reader may have failed or
            timed out in an outage. A result is the duration in seconds, None if the file is unreadable, or one of the
            markers :class:`NoRangeSupport` and :class:`StorageUnreachable`.
        """
        requests = [(_make_absolute(path), member_cache) for path in paths]
        start_s = time.monotonic()
        result_stream: Any = self._remote.map(
            requests, self._count_readers(len(paths), _REMOTE_FILES_PER_READER), self._deadline_s
        )
        results = {}
        retry_paths = []
        with closing(result_stream):
            for path, result in zip(paths, result_stream, strict=True):
                results[path] = result

                # None also stands for a reader that was killed at its deadline, which is possible only once that much
                # time has passed. ``find_run`` is None outside a run, where outages are not waited for.
                may_have_timed_out = result is None and time.monotonic() - start_s >= self._deadline_s
                if (may_have_timed_out or isinstance(result, StorageUnreachable)) and find_run():
                    self._wait_for_storage(member[0] if (member := split_member_path(path)) else path)
                    retry_paths.append(path)
        return results, retry_paths

    def _wait_for_storage(self, url: str) -> None:
        """Make one request for ``url``, which during a storage outage waits or raises ``OutageError``.

        Only a process that is part of a run handles outages in this way. The reader subprocesses are not.
        """
        with suppress(OSError, ValueError), attempts(self._storage.model_copy(update={"tries": 1})) as transfers:
            transfers.run(f"reading {url}", location(url).stat)

    def _of_files(self, paths: Sequence[str]) -> list[float | None]:
        """Return the duration in seconds of each local file, or None for one that cannot be read."""
        return list(self._local.map(paths, self._count_readers(len(paths), _LOCAL_FILES_PER_READER), self._deadline_s))

    def _read_downloaded_copy(self, remote_file: Path) -> float | None:
        """Download a remote file and return its duration in seconds, or None if it cannot be downloaded or read."""
        try:
            with attempts(self._storage) as transfers:
                download(remote_file, copy := transfers.scratch.file(), self._storage.source_mib << 20)
                return self._of_files([str(copy)])[0]
        except OSError, ValueError, TooLarge, UserError:
            return None

    def _count_readers(self, num_files: int, files_per_reader: int) -> int:
        """Return how many subprocesses are worth using for ``num_files`` files."""
        return min(self._processes, 1 + num_files // files_per_reader)


def _make_absolute(path: str) -> str:
    """Make a relative path absolute. URLs and absolute paths, also of archive members, stay as they are."""
    is_absolute = path.startswith("/") or is_url(member[0] if (member := split_member_path(path)) else path)
    return path if is_absolute else str(location(path).absolute())


def uses_cluster(clips: float, count_cpus: Callable[[], float]) -> bool:
    """Return whether the durations should be read on the cluster, because that is faster than on the driver.

    Args:
        clips: The number of entries to read.
        count_cpus: Returns the cluster's number of CPUs. It is called only if there are enough entries.
    """
    return clips >= _CLUSTER_CLIPS and (count_cpus() > NUM_READERS or (clips >= _WAKING_CLIPS and is_connected()))


def read_lengths(
    clips: Iterator[Clip], ids: NDArray[np.uint64], reader: LengthReader, reading: LengthReadOptions
) -> NDArray[Any]:
    """Read the durations of entries, on the cluster if that is faster, and return a length table in the entries' order.

    Args:
        ids: The id of each entry.
        reading: How to join the cluster, and where to save partial results.
    """
    table = np.zeros(len(ids), CLIP_LENGTH_DTYPE)
    table["clip"] = ids
    table["seconds"] = math.nan
    if reading.join is not None and uses_cluster(len(ids), reading.join):
        batches = _read_on_cluster(clips, len(ids), reader)
    else:
        batches = map(reader.lengths, batched(clips, _BATCH_CLIPS, strict=False))

    # Taking each batch's row indices from this iterator also advances the progress display.
    positions = iter_with_progress(range(len(ids)), len(ids), "length")
    last_save_s = time.monotonic()
    save_interval_s = _STORED_EVERY_S * max(1.0, len(ids) / _SAVE_INTERVAL_CLIPS)
    for batch_seconds in batches:
        table["seconds"][list(islice(positions, len(batch_seconds)))] = batch_seconds
        if reading.store_in is not None and time.monotonic() - last_save_s >= save_interval_s:
            # Do not save failures, so that they are read again: the user may stop this run to repair the storage.
            _add_lengths(reading.store_in, table[~np.isnan(table["seconds"])])
            last_save_s = time.monotonic()
    return table


def _add_lengths(out: Path, table: NDArray[Any]) -> None:
    """Merge ``table`` into the stored length table of the dataset ``out``, while holding the dataset's write lock."""
    make_folder(out)
    with lease_for_writing(out, "curate"):
        store_lengths(out, merge_length_tables(load_stored_lengths(out), table))


def _read_on_cluster(clips: Iterator[Clip], num_clips: int, reader: LengthReader) -> Iterator[list[float]]:
    """Read durations in Ray tasks, and yield them in batches, in the order of the entries."""
    clips_per_task = max(_MIN_TASK_CLIPS, math.ceil(num_clips / _MAX_TASKS))
    spans = (
        [(_make_absolute(clip.path), clip.t0_s, clip.t1_s) for clip in batch]
        for batch in batched(clips, clips_per_task, strict=False)
    )
    task_results = map_tasks(
        partial(_read_in_task, reader.make_single), spans, None, math.ceil(num_clips / clips_per_task)
    )
    while result_batch := list(islice(task_results, NUM_READERS)):
        # A task returns the entry itself if its node may be at fault. The driver reads those again, because the split
        # of an entry must not depend on which node read it.
        retried_seconds = iter(
            reader.lengths(
                [result for task_result in result_batch for result in task_result if isinstance(result, Clip)]
            )
        )
        yield [
            next(retried_seconds) if isinstance(result, Clip) else result
            for task_result in result_batch
            for result in task_result
        ]


def _read_in_task(make_reader: Callable[[], LengthReader], spans: list[_Span]) -> list[float | Clip]:
    """Read the durations of ``spans`` on one node of the cluster.

    Returns:
        For each span, its seconds. A span that cannot be read gives NaN if the task has read another URL in the same
        folder. Otherwise the node may be at fault, so the result is a :class:`Clip`, which the driver reads again.
    """
    clips = [Clip("", "", *span) for span in spans]
    with closing(make_reader()) as reader:
        results = list(zip(clips, reader.lengths(clips), strict=True))
    reachable_folders = {dirname(clip.path) for clip, seconds in results if seconds > 0 and "://" in clip.path}
    return [
        clip if math.isnan(seconds) and dirname(clip.path) not in reachable_folders else seconds
        for clip, seconds in results
    ]
