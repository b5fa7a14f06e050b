"""A set of clip ids in 16 bytes each, since an export may have millions."""

from collections.abc import Iterable, Iterator
from itertools import compress, islice

import numpy as np


class ClipIds:
    """The distinct ``ids``."""

    def __init__(self, ids: Iterable[str]) -> None:
        self._sorted = np.fromiter(ids, "S16")
        self._sorted.sort()

    def __len__(self) -> int:
        return len(self._sorted)

    def __contains__(self, clip: str) -> bool:
        at = int(np.searchsorted(self._sorted, key := clip.encode()))
        return at < len(self) and bool(self._sorted[at] == key)

    def exclude_files(self, files: Iterator[tuple[str, str]]) -> Iterator[tuple[str, str]]:
        """Those ``files``, each a clip id and a path, whose ids are not among them."""
        while some := list(islice(files, 65_536)):
            keys = np.array([clip for clip, _ in some], "S16")
            yield from compress(some, self._sorted.searchsorted(keys) == self._sorted.searchsorted(keys, "right"))

    def count_outside(self, other: "ClipIds") -> int:
        """How many of them ``other`` lacks."""
        first = other._sorted.searchsorted(self._sorted)
        stop = other._sorted.searchsorted(self._sorted, "right")
        return int(np.count_nonzero(first == stop))
