"""Cache the members of remote archives that were fetched to find their duration, for a worker on the same node.

Most MP4 files state their duration at the end, and the end of a compressed member (a file in an archive) can be reached
only by fetching all of it. Without the cache, the worker that processes the video would fetch it again.

Only compressed members are worth caching: those with a non-zero ``method`` in their entry (their row in the archive's
index), and those of a .tgz. Others can be read by byte ranges. Each process's cache is a scratch folder, and these lie
side by side in the user's temporary folder, where a worker can find them.
"""

import atexit
import shutil
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from faceloom.host.user_folders import temporary_folder
from faceloom.storage.archives.entries import ArchiveEntry
from faceloom.storage.archives.index import ArchiveIndex
from faceloom.storage.archives.reading import MemberFile
from faceloom.storage.scratch import Scratch
from faceloom.storage.transfers import current

_MAX_DISK_FRACTION = 0.1
"""The fraction of the free disk space that the cache may use."""
_MIN_FETCHED_FRACTION = 0.2
"""If more than this fraction of a member has been unpacked, it pays to fetch the rest and cache it."""


class MemberCache(NamedTuple):
    """A temporary folder of unpacked members. It accepts a member only if more than ``free_bytes`` then stay free."""

    folder: Path
    free_bytes: float

    def keep_if_costly(self, file: MemberFile) -> None:
        """Cache an open member of a remote archive if much of it has already been fetched and unpacked."""
        if not file.index.parts.are_remote or file.count_unpacked() <= _MIN_FETCHED_FRACTION * file.size:
            return
        cache_path = self.folder / _get_cache_name(file.index, file.entry)
        temporary_path = cache_path.with_suffix(".draft")
        # Ignore errors. If the member is faulty, a worker will meet the same fault and record it.
        with suppress(OSError):
            if shutil.disk_usage(self.folder).free - file.size > self.free_bytes:
                with temporary_path.open("xb") as copy:  # Hard links to one member share the same name.
                    file.seek(0)
                    shutil.copyfileobj(file, copy)
                temporary_path.replace(cache_path)


@cache
def get_member_cache(root: str | None, max_mib: int) -> MemberCache:
    """Return this process's cache, creating it on first use. It is removed when the process exits.

    Args:
        root: The place below which to create its folder. None means ``TMPDIR``.
        max_mib: The cache's size limit. It also uses at most a tenth of the free disk space.

    Raises:
        UserError: If no folder can be created there.
    """
    scratch = Scratch(root)
    atexit.register(scratch.close)
    free_bytes = shutil.disk_usage(scratch.folder).free
    return MemberCache(scratch.folder, free_bytes - min(max_mib << 20, _MAX_DISK_FRACTION * free_bytes))


def move_from_member_cache(index: ArchiveIndex, entry: ArchiveEntry, local: Path) -> bool:
    """Move a member out of any cache on this node to ``local``, and return whether one had it.

    The content is written into the file in place, and the cached copy is deleted.
    """
    if index.parts.are_remote and (entry.method or index.kind == "tgz"):
        with suppress(FileNotFoundError):  # Another worker took it first.
            for cache_path in temporary_folder(current().config.scratch).glob(f"*/{_get_cache_name(index, entry)}"):
                shutil.copyfile(cache_path, local)
                cache_path.unlink(missing_ok=True)
                return True
    return False


def _get_cache_name(index: ArchiveIndex, entry: ArchiveEntry) -> str:
    """Return the file name of a member in the cache, which identifies the archive's version and the member's position."""
    # In a Parquet file, several videos may share one ``start``, and differ in the bytes to ``skip`` after it.
    return f"{index.key}-{entry.start}-{entry.skip}"
