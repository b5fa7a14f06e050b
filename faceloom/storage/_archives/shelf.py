"""Members that were fetched for their length wait here for a worker of the same node.

Most MP4 files state their length at the end, and the end of a compressed member is only reached through all of it.
"""

import atexit
import shutil
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from faceloom.host.user_folders import temporary_folder
from faceloom.storage._archives.entries import ArchiveEntry
from faceloom.storage._archives.index import ArchiveIndex
from faceloom.storage._archives.reading import MemberFile
from faceloom.storage.scratch import Scratch
from faceloom.storage.transfers import current

_DISK_SHARE = 0.1
_WORTH_KEEPING = 0.2
"""The share of a member from which on it pays to fetch the rest."""


class MemberCache(NamedTuple):
    """A scratch folder that takes members while its disk has more than ``free_bytes``."""

    folder: Path
    free_bytes: float

    def keep_if_costly(self, file: MemberFile) -> None:
        """Keep the member if much of it had to be fetched and unpacked."""
        if not file.index.parts.are_remote or file.count_unpacked() <= _WORTH_KEEPING * file.size:
            return
        kept = self.folder / _name(file.index, file.entry)
        draft = kept.with_suffix(".draft")
        # A worker will meet the same fault, and record it.
        with suppress(OSError):
            if shutil.disk_usage(self.folder).free - file.size > self.free_bytes:
                with draft.open("xb") as copy:  # hard links to one member share the name
                    file.seek(0)
                    shutil.copyfileobj(file, copy)
                draft.replace(kept)


@cache
def get_member_cache(root: str | None, most_mib: int) -> MemberCache:
    """The shelf of this process, which ends with it. ``root`` and the errors are as for :class:`Scratch`."""
    scratch = Scratch(root)
    atexit.register(scratch.close)
    free = shutil.disk_usage(scratch.folder).free
    return MemberCache(scratch.folder, free - min(most_mib << 20, _DISK_SHARE * free))


def move_from_member_cache(index: ArchiveIndex, entry: ArchiveEntry, local: Path) -> bool:
    """Write the member into ``local``, in place, and free its room. False if no shelf of this node has it."""
    if index.parts.are_remote and (entry.method or index.kind == "tgz"):
        with suppress(FileNotFoundError):  # another worker was quicker
            for kept in temporary_folder(current().config.scratch).glob(f"*/{_name(index, entry)}"):
                shutil.copyfile(kept, local)
                kept.unlink(missing_ok=True)
                return True
    return False


def _name(index: ArchiveIndex, entry: ArchiveEntry) -> str:
    return f"{index.key}-{entry.start}-{entry.skip}"
