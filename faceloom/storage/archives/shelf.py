"""Cache the members of remote archives that were fetched to find their duration, for a worker on the same node.

Most MP4 files state their duration at the end, and the end of a compressed member can be reached only by fetching all
of it. Without the cache, the worker that processes the video would fetch it again.

Only compressed members are worth caching: those with a non-zero ``method`` in their entry, and those of a .tgz or a
Parquet file. Others can be read by byte ranges.

The cache is a :class:`SourceCache` of its own, because durations are read before the run's workers exist.
"""

import atexit
import secrets
import shutil
from contextlib import closing, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from faceloom.errors import UserError
from faceloom.storage.archives.entries import ArchiveEntry
from faceloom.storage.archives.index import ArchiveIndex
from faceloom.storage.archives.member_reader import MemberFile
from faceloom.storage.source_cache import SourceCache, take_kept_copy
from faceloom.storage.transfers import current

_MAX_DISK_FRACTION = 0.1
"""The fraction of the free disk space that the cache may use."""
_MIN_FETCHED_FRACTION = 0.2
"""If more than this fraction of a member has been unpacked, it pays to fetch the rest and cache it."""


class MemberCache(NamedTuple):
    """The arguments with which another process opens the :class:`SourceCache` of the members."""

    root: str | None
    name: str

    def keep_if_costly(self, file: MemberFile) -> None:
        """Cache an open member of a remote archive if much of it has already been fetched and unpacked."""
        if not file.index.parts.are_remote or file.count_unpacked() <= _MIN_FETCHED_FRACTION * file.size:
            return

        def write(path: Path) -> None:
            with path.open("wb") as copy:
                file.seek(0)
                shutil.copyfileobj(file, copy)

        # Ignore errors. If the member is faulty, a worker will meet the same fault and record it.
        with suppress(OSError, UserError), closing(SourceCache(self.root, self.name)) as members:
            if members.has_room(file.size):
                members.fetch(
                    _get_cache_name(file.index, file.entry), write, f"{file.index.archive}!/{file.entry.name}"
                )


@cache
def get_member_cache(root: str | None, max_mib: int) -> MemberCache:
    """Return this process's cache, creating it on first use. It is removed when the process exits.

    Args:
        root: The place below which to create its folder. None means ``TMPDIR``.
        max_mib: The cache's size limit. It also uses at most a tenth of the free disk space.

    Raises:
        UserError: If no folder can be created there.
    """
    members = SourceCache(root, f"members-{secrets.token_hex(8)}")
    atexit.register(members.close)
    members.set_budget(max_mib << 20, int((1 - _MAX_DISK_FRACTION) * shutil.disk_usage(members.folder).free))
    return MemberCache(root, members.folder.name)


def move_from_member_cache(index: ArchiveIndex, entry: ArchiveEntry, local: Path) -> bool:
    """Move a member out of any cache on this node to ``local``, and return whether one had it.

    The content is written into the file in place, and the cached copy is deleted.
    """
    may_be_cached = index.parts.are_remote and (entry.method != 0 or index.kind in ("tgz", "parquet"))
    return may_be_cached and take_kept_copy(current().config.scratch, _get_cache_name(index, entry), local)


def _get_cache_name(index: ArchiveIndex, entry: ArchiveEntry) -> str:
    """Return the file name of a member in the cache, which identifies the archive's version and the member's position."""
    # In a Parquet file, several videos may share one ``start``, and differ in the bytes to ``skip`` after it.
    return f"{index.key}-{entry.start}-{entry.skip}"
