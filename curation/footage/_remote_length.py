"""How long a video in remote storage or in an archive is, from a few ranges of its bytes."""

import io
from typing import Any

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.footage._composite.sources import measure_length_s
from faceloom.curation.footage._length import BAD_FILE_ERRORS, read_video_duration_s
from faceloom.errors import UserError
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._archives.reading import is_too_large
from faceloom.storage._archives.shelf import MemberCache
from faceloom.storage._guard import collect_outage_errors
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts, plain

_RANGE_BYTES = 256 << 10


class NoRangeSupport:
    """In place of a length: the server sends only whole files."""


class StorageUnreachable(NoRangeSupport):
    """In place of a length: an object store has failed. This process is in no run, so only its parent can wait."""


def read_remote_duration_s(
    asked: tuple[str, MemberCache | None], storage: StorageConfig, trusted_below_s: float
) -> float | NoRangeSupport | None:
    """As :func:`read_video_duration_s`, for a path and the shelf for a member; None for any fault of the file or a web server."""
    with collect_outage_errors() as failures:
        found = _read_length_s(*asked, storage, trusted_below_s)
    return StorageUnreachable() if found is None and failures else found


def _read_length_s(
    url: str, shelf: MemberCache | None, storage: StorageConfig, trusted_below_s: float
) -> float | NoRangeSupport | None:
    try:
        with attempts(storage) as transfers:
            if is_composite(url):
                return measure_length_s(url)
            if split_member_path(url):
                return _of_member(location(url), storage, trusted_below_s, shelf)
            return transfers.run(f"reading {url}", lambda: _by_ranges(location(url), storage, trusted_below_s))
    except (*BAD_FILE_ERRORS, UserError):
        return None


class _EndingAtFault(io.BufferedReader):
    """FFmpeg reads on after an error, and PyAV would print a traceback for each further one."""

    has_failed = False

    def read(self, size: int | None = -1) -> bytes:
        try:
            return b"" if self.has_failed else super().read(size)
        except OSError:
            self.has_failed = True
            return b""


def _of_member(where: Any, storage: StorageConfig, trusted_below_s: float, shelf: MemberCache | None) -> float | None:
    member = where.open("rb").detach()
    with _EndingAtFault(member, _RANGE_BYTES // 2) as file:
        if is_too_large(member.index, member.entry, storage.source_mib << 20):
            return None
        seconds = read_video_duration_s(file, trusted_below_s)
        if file.has_failed:
            return None
        if shelf is not None:
            shelf.keep_if_costly(member)
        return seconds


def _by_ranges(where: Any, storage: StorageConfig, trusted_below_s: float) -> float | NoRangeSupport | None:
    with where.fs.open(where.path, "rb", block_size=_RANGE_BYTES, **plain(where.fs)) as file:
        size = getattr(file, "size", None)
        if size is None or not file.seekable():
            return NoRangeSupport()
        if size > storage.source_mib << 20:
            return None
        if "https" in where.fs.protocol:
            try:
                file.seek(max(0, size - 1))
                file.read(1)
            except ValueError:  # fsspec's answer if a range comes back as the whole file
                return NoRangeSupport()
            file.seek(0)
        return read_video_duration_s(file, trusted_below_s)
