"""Fetch members of a remote tar, through the node's cache.

The ranks of all nodes read from the same tars, so a node fetches only the byte ranges of its own samples. Whole tars
are downloaded only from servers that do not support range requests.
"""

import os
from contextlib import suppress
from functools import partial

from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import LayerFile
from faceloom.shards.reading.files import DatasetFiles
from faceloom.shards.reading.ranges import TarMember, read_adjacent_members


class RemoteTar:
    """One remote tar, from which members are fetched.

    Args:
        files: The access to the dataset's storage.
        file: The dataset's entry for the tar, with its relative path (``file``), its size and its sha256.
        keep: Whether to store fetched ranges in the cache, for later epochs.
    """

    def __init__(self, files: DatasetFiles, cache: ShardCache, file: LayerFile, *, keep: bool) -> None:
        self._files = files
        self._cache = cache
        self._file = file
        self._should_cache = keep
        self._is_refetched = False

    def fetch(self, run: list[TarMember]) -> dict[TarMember, bytes]:
        """Return the bytes of each member in ``run``, a list of neighbours that is sorted by offset.

        Damaged members are fetched once more, and are then returned as they are, for the caller to report.

        Raises:
            FetchError: If the tar is missing. The other errors of :meth:`ShardCache.open` may be raised too.
        """
        if not self._files.has_ranges:
            return self._fetch_from_whole_copy(run)
        # Only the checksums show whether the cache has these members, because a range that was never stored reads as
        # zeros.
        if self._should_cache and _all_checksums_match(
            member_data := read_adjacent_members(partial(self._cache.read_cached_range, self._file.sha256), run)
        ):
            return member_data
        member_data = read_adjacent_members(self._fetch_range, run)
        return member_data if _all_checksums_match(member_data) else read_adjacent_members(self._fetch_range, run)

    def _fetch_range(self, start: int, nbytes: int) -> bytes:
        """Fetch a byte range from the storage, and store it in the cache if that is enabled."""
        data = self._files.read_range(self._file.file, start, nbytes)
        if self._should_cache:
            with suppress(OSError):  # A full disk only costs another request in the next epoch.
                self._cache.cache_range(self._file.sha256, self._file.bytes, start, data)
        return data

    def _fetch_from_whole_copy(self, run: list[TarMember]) -> dict[TarMember, bytes]:
        """Read members from a cached copy of the whole tar. The first time that they are damaged, download the tar again."""
        if _all_checksums_match(member_data := read_adjacent_members(self._read_copy, run)):
            return member_data
        if not self._is_refetched:
            self._cache.discard(self._file.sha256)
            self._is_refetched = True
        return read_adjacent_members(self._read_copy, run)

    def _read_copy(self, start: int, nbytes: int) -> bytes:
        """Read a byte range from the cached copy of the whole tar, and download the tar first if necessary.

        The copy is open only during the read, because the cache cannot evict an open copy.
        """
        with os.fdopen(self._files.open(self._file.file, self._file.sha256), "rb") as copy:
            copy.seek(start)
            return copy.read(nbytes)


def _all_checksums_match(member_data: dict[TarMember, bytes]) -> bool:
    """Return whether the bytes of every member have the size and checksum that the index lists."""
    return all(member.matches_checksum(data) for member, data in member_data.items())
