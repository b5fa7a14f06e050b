"""Compute the checksums of source files, for cases in which a directory listing says too little to identify them.

If a source has a separate audio file, that file's checksum follows the video's after a ``+``.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import pyarrow as pa

from faceloom.curation.manifest.clips import Clip
from faceloom.curation.manifest.survey import get_listing_cache
from faceloom.curation.pipeline.fetch import read_checksum
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_url
from faceloom.video.errors import FetchError, VideoError

_SourcePaths = tuple[str, str | None]
"""The path of a video, and that of its separate audio file if it has one."""
_FILES_PER_TASK = 16
_MIN_FILES_FOR_CLUSTER = 256
"""From this number of unread sources on, the help of a cluster is requested."""


class SourceChecksumReader:
    """Computes the checksums of sources, and remembers them so that each source is read once.

    Args:
        join: Connects to a running cluster. It is called before many files are read, so that the cluster can help.
    """

    def __init__(self, join: Callable[[], object] = lambda: None) -> None:
        self._join = join

        # Within a ``use_listing_cache`` block, all readers share this dictionary. Outside one, each gets its own.
        self._checksum_cache = get_listing_cache().checksums

    def read(self, sources: pa.Table) -> pa.Array:
        """Return one checksum per row, for its files at ``path`` and ``audio_path``.

        It is null if the source cannot be read.
        """
        paths = zip(sources["path"].to_pylist(), sources["audio_path"].to_pylist(), strict=True)
        requested = [(_make_absolute(video), audio and _make_absolute(audio)) for video, audio in paths]
        unread = [files for files in dict.fromkeys(requested) if files not in self._checksum_cache]
        if len(unread) >= _MIN_FILES_FOR_CLUSTER:
            self._join()

        # ``map_tasks`` keeps the order, and can spread the batches over a connected cluster. None turns its progress
        # display off, because the files are counted below.
        batches = [unread[start : start + _FILES_PER_TASK] for start in range(0, len(unread), _FILES_PER_TASK)]
        checksums = (checksum for batch in map_tasks(_read_batch, batches, None) for checksum in batch)
        # A node of the cluster may lack a file, so retry each failure in this process.
        if len(batches) > 1 and is_connected():
            checksums = (
                checksum or _try_read_checksum(*files) for files, checksum in zip(unread, checksums, strict=True)
            )
        self._checksum_cache.update(zip(unread, iter_with_progress(checksums, len(unread), "checksum"), strict=True))
        return pa.array([self._checksum_cache[files] for files in requested], pa.string())


def _make_absolute(path: str) -> str:
    """Return a local path as an absolute one, and a URL unchanged."""
    return path if is_url(path) or "://" in path else str(Path(path).absolute())


def _read_batch(batch: Sequence[_SourcePaths]) -> list[str | None]:
    """Return the checksum of each source in ``batch``, or None for one that cannot be read."""
    return [_try_read_checksum(*files) for files in batch]


def _try_read_checksum(video: str, audio: str | None) -> str | None:
    """Return the checksum of a video and its audio file, or None if they cannot be read or fetched."""
    # Only the entry's paths are read, so its dataset and key can be empty. ``current()`` has the storage settings in
    # effect.
    with suppress(VideoError, FetchError):
        return read_checksum(Clip("", "", video, audio_path=audio), current().config)
    return None
