"""The videos and stills that were made last, in a private temporary folder."""

import shutil
from collections import OrderedDict
from collections.abc import Hashable
from pathlib import Path

from faceloom._review.media.jobs import MediaFile
from faceloom.storage.scratch import Scratch

MOST_BYTES = 512 << 20
_ENTRY_BYTES = 16 << 10  # for its folder, and so that entries without files of their own are limited, too


class MediaCache:
    """Beyond :data:`MOST_BYTES`, what was not used for longest goes. Raises :class:`UserError` without a temporary folder."""

    def __init__(self) -> None:
        self._scratch = Scratch(None)
        self._entries: OrderedDict[Hashable, tuple[MediaFile, Path, int]] = OrderedDict()
        self._bytes = 0

    def new_folder(self) -> Path:
        """An empty folder for one result. Pass it to :meth:`put`, or remove it."""
        folder = self._scratch.file()
        folder.mkdir(0o700, parents=True)  # a system may clear temporary files while the page is open
        return folder

    def get(self, key: Hashable) -> MediaFile | None:
        """What was put under ``key``, which may be out of date."""
        if key not in self._entries:
            return None
        self._entries.move_to_end(key)
        return self._entries[key][0]

    def put(self, key: Hashable, made: MediaFile, folder: Path) -> None:
        """Keep a result and its ``folder``, in place of an earlier one."""
        if key in self._entries:
            self._remove(key)
        size = _ENTRY_BYTES + sum(file.stat().st_size for file in folder.iterdir())
        self._entries[key] = made, folder, size
        self._bytes += size
        while self._bytes > MOST_BYTES and len(self._entries) > 1:
            self._remove(next(iter(self._entries)))

    def close(self) -> None:
        """Remove all files."""
        self._scratch.close()

    def _remove(self, key: Hashable) -> None:
        _, folder, size = self._entries.pop(key)
        self._bytes -= size
        shutil.rmtree(folder, ignore_errors=True)
