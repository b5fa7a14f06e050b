"""Gets members of a tar behind a cache. The ranks of all nodes share each shard, so a node fetches only its samples."""

import os
from contextlib import suppress
from functools import partial

from faceloom.shards._reading.files import DatasetFiles
from faceloom.shards._reading.ranges import TarMember, read_adjacent_members
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import LayerFile


class RemoteTar:
    """The tar ``file``. With ``keep``, the cache gets what is fetched, for later epochs."""

    def __init__(self, files: DatasetFiles, cache: ShardCache, file: LayerFile, *, keep: bool) -> None:
        self._files = files
        self._cache = cache
        self._file = file
        self._keep = keep
        self._is_refetched = False

    def fetch(self, run: list[TarMember]) -> dict[TarMember, bytes]:
        """The bytes of a run of members. Damaged ones are fetched once more, and then left for the caller to report.

        Raises like :meth:`ShardCache.open`.
        """
        if not self._files.has_ranges:
            return self._fetch_whole(run)
        # The checksums tell what the cache has: a range that nobody has written reads as zeros.
        if self._keep and _is_sound(
            found := read_adjacent_members(partial(self._cache._read_cached_range, self._file.sha256), run)
        ):
            return found
        found = read_adjacent_members(self._fetch_range, run)
        return found if _is_sound(found) else read_adjacent_members(self._fetch_range, run)

    def _fetch_range(self, start: int, nbytes: int) -> bytes:
        data = self._files.read_range(self._file.file, start, nbytes)
        if self._keep:
            with suppress(OSError):  # a full disk costs only another request in the next epoch
                self._cache._cache_range(self._file.sha256, self._file.bytes, start, data)
        return data

    def _fetch_whole(self, run: list[TarMember]) -> dict[TarMember, bytes]:
        if _is_sound(found := read_adjacent_members(self._read_copy, run)):
            return found
        if not self._is_refetched:
            self._cache.discard(self._file.sha256)
            self._is_refetched = True
        return read_adjacent_members(self._read_copy, run)

    def _read_copy(self, start: int, nbytes: int) -> bytes:
        """The copy is open only while it is read, because the cache can evict no copy that is open."""
        with os.fdopen(self._files.open(self._file.file, self._file.sha256), "rb") as copy:
            copy.seek(start)
            return copy.read(nbytes)


def _is_sound(found: dict[TarMember, bytes]) -> bool:
    return all(member.matches_checksum(data) for member, data in found.items())
