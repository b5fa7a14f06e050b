"""How long a video in remote storage is, from a few ranges of its bytes."""

from typing import Any

from faceloom.curation.footage._length import FAULTS, length_s
from faceloom.errors import UserError
from faceloom.storage._archives.names import split_member
from faceloom.storage.location import location
from faceloom.storage.transfers import Attempts, StorageConfig, plain

_RANGE_BYTES = 256 << 10


class NoRanges:
    """In place of a length: the server sends only whole files."""


def remote_length_s(url: str, storage: StorageConfig, trusted_below_s: float) -> float | NoRanges | None:
    """As :func:`length_s`; None for any fault of the file or the storage."""
    try:
        if split_member(url):
            with Attempts(storage).in_use(), location(url).open("rb") as file:
                return length_s(file, trusted_below_s)
        return Attempts(storage).run(f"reading {url}", lambda: _by_ranges(location(url), storage, trusted_below_s))
    except (*FAULTS, UserError):
        return None


def _by_ranges(where: Any, storage: StorageConfig, trusted_below_s: float) -> float | NoRanges | None:
    with where.fs.open(where.path, "rb", block_size=_RANGE_BYTES, **plain(where.fs)) as file:
        size = getattr(file, "size", None)
        if size is None or not file.seekable():
            return NoRanges()
        if size > storage.source_mib << 20:
            return None
        if "https" in where.fs.protocol:
            try:
                file.seek(max(0, size - 1))
                file.read(1)
            except ValueError:  # fsspec's answer if a range comes back as the whole file
                return NoRanges()
            file.seek(0)
        return length_s(file, trusted_below_s)
