"""Keep the review page's most recently used videos and images in a private temporary folder."""

import shutil
from collections import OrderedDict
from collections.abc import Hashable
from pathlib import Path

from faceloom.review.media.jobs import MediaFile
from faceloom.storage.scratch import Scratch

MAX_CACHE_BYTES = 512 << 20
"""The size limit of the cache. The newest entry is kept even if it alone exceeds this."""
_ENTRY_OVERHEAD_BYTES = 16 << 10
"""Added to each entry's size for its folder. It also limits the number of entries that have no files of their own."""


class MediaCache:
    """A cache of media files that evicts the least recently used ones when it exceeds :data:`MAX_CACHE_BYTES`.

    Each entry has a folder of its own. Creating the cache raises :class:`UserError` if no temporary folder can be made.
    """

    def __init__(self) -> None:
        self._scratch = Scratch(None)
        self._entries: OrderedDict[Hashable, tuple[MediaFile, Path, int]] = OrderedDict()
        """The result, its folder and its size in bytes for each key, with the most recently used last."""
        self._total_bytes = 0

    def new_folder(self) -> Path:
        """Create and return an empty folder for one result. The caller must pass it to :meth:`put`, or remove it."""
        folder = self._scratch.file()
        folder.mkdir(0o700, parents=True)  # The system may clear temporary files while the page is open.
        return folder

    def get(self, key: Hashable) -> MediaFile | None:
        """Return the result for ``key`` and mark it as recently used, or return None. The result may be out of date."""
        if key not in self._entries:
            return None
        self._entries.move_to_end(key)
        return self._entries[key][0]

    def put(self, key: Hashable, result: MediaFile, folder: Path) -> None:
        """Store a result and take over its folder, replacing any earlier result for ``key``. Evict old entries if
        necessary.
        """
        if key in self._entries:
            self._remove_entry(key)
        num_bytes = _ENTRY_OVERHEAD_BYTES + sum(file.stat().st_size for file in folder.iterdir())
        self._entries[key] = result, folder, num_bytes
        self._total_bytes += num_bytes
        while self._total_bytes > MAX_CACHE_BYTES and len(self._entries) > 1:
            self._remove_entry(next(iter(self._entries)))

    def close(self) -> None:
        """Remove the temporary folder with all cached files."""
        self._scratch.close()

    def _remove_entry(self, key: Hashable) -> None:
        """Remove an entry, and delete its folder."""
        _, folder, num_bytes = self._entries.pop(key)
        self._total_bytes -= num_bytes
        shutil.rmtree(folder, ignore_errors=True)
