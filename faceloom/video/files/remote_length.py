"""Measure the duration of a video in remote storage or in an archive, by reading a few byte ranges of it.

A *member* is a file inside an archive. These functions run in helper processes while a run is being planned.
"""

import io
from typing import Any

from faceloom.errors import UserError
from faceloom.storage.archives.member_reader import is_too_large
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.archives.shelf import MemberCache
from faceloom.storage.guard import collect_outage_errors
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts, has_ranges, plain, split_remote_path
from faceloom.video.files.length import BAD_FILE_ERRORS, read_video_duration_s
from faceloom.video.playlists.names import is_composite
from faceloom.video.playlists.sources import measure_length_s

RANGE_BYTES = 256 << 10
"""The block size of range requests."""


class NoRangeSupport:
    """A marker that is returned instead of a duration if the server only sends whole files."""


class StorageUnreachable(NoRangeSupport):
    """A marker that is returned instead of a duration if an object store has failed.

    A helper process does not wait for an outage to end. It returns this marker, so that the process that plans the run
    can wait, and then ask again.
    """


def read_remote_duration_s(
    request: tuple[str, MemberCache | None], storage: StorageConfig, trusted_below_s: float
) -> float | NoRangeSupport | None:
    """Return the duration in seconds of a remote video or an archive member.

    Args:
        request: The path of the video, and an optional cache. An archive member that was expensive to fetch is stored
            in that cache for the workers.
        storage: The storage settings. A file that exceeds ``source_mib`` and would have to be fetched gives None.
        trusted_below_s: An MP4 header that states a shorter duration is trusted. See :func:`read_video_duration_s`.

    Returns:
        The duration, a :class:`NoRangeSupport` or :class:`StorageUnreachable` marker, or None if the file or a web
        server is at fault.
    """
    with collect_outage_errors() as failures:
        result = _read_duration_s(*request, storage, trusted_below_s)
    return StorageUnreachable() if result is None and failures else result


def _read_duration_s(
    url: str, member_cache: MemberCache | None, storage: StorageConfig, trusted_below_s: float
) -> float | NoRangeSupport | None:
    """Return the duration in seconds of a playlist, frame sequence, archive member or remote file.

    Returns None if it cannot be read, and :class:`NoRangeSupport` if the server only sends whole files.
    """
    try:
        with attempts(storage) as transfers:
            if is_composite(url):
                return measure_length_s(url)
            if split_member_path(url):
                return _read_member_duration_s(location(url), storage, trusted_below_s, member_cache)
            path = location(url)
            if not has_ranges(*split_remote_path(path)):
                return NoRangeSupport()
            return transfers.run(f"reading {url}", lambda: _read_duration_by_ranges(path, storage, trusted_below_s))
    except (*BAD_FILE_ERRORS, UserError):
        return None


class _EofOnErrorReader(io.BufferedReader):
    """A reader that reports the end of the file from its first ``OSError`` on, and records that in ``has_failed``.

    FFmpeg keeps reading after an error, and PyAV would print a traceback for each further one.
    """

    has_failed = False

    def read(self, size: int | None = -1) -> bytes:
        """Read up to ``size`` bytes. Return no bytes if this read or an earlier one has failed."""
        try:
            return b"" if self.has_failed else super().read(size)
        except OSError:
            self.has_failed = True
            return b""


def _read_member_duration_s(
    path: Any, storage: StorageConfig, trusted_below_s: float, member_cache: MemberCache | None
) -> float | None:
    """Return the duration in seconds of a video in an archive, or None if it is too large or reading it fails.

    If much of the member had to be fetched, it is stored in ``member_cache``.
    """
    # Take the raw member out of its buffered reader. Its ``index`` is the archive's listing, and ``entry`` its own
    # record.
    member = path.open("rb").detach()
    with _EofOnErrorReader(member, RANGE_BYTES // 2) as file:
        if is_too_large(member.index, member.entry, storage.source_mib << 20):
            return None
        seconds = read_video_duration_s(file, trusted_below_s)
        if file.has_failed:
            return None
        if member_cache is not None:
            member_cache.keep_if_costly(member)
        return seconds


def _read_duration_by_ranges(
    path: Any, storage: StorageConfig, trusted_below_s: float
) -> float | NoRangeSupport | None:
    """Return the duration in seconds of a remote file, using range requests.

    Returns None if the file is too large or has no frames, and :class:`NoRangeSupport` if the storage does not report
    its size.
    """
    with path.fs.open(path.path, "rb", block_size=RANGE_BYTES, **plain(path.fs)) as file:
        size = getattr(file, "size", None)
        if size is None or not file.seekable():
            return NoRangeSupport()
        if size > storage.source_mib << 20:
            return None
        return read_video_duration_s(file, trusted_below_s)
