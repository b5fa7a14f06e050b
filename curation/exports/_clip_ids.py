"""A set of clip ids in 16 bytes each, since an export may have millions."""

from collections.abc import Iterable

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

    def count_outside(self, other: "ClipIds") -> int:
        """How many of them ``other`` lacks."""
        first, stop = other._sorted.searchsorted(self._sorted), other._sorted.searchsorted(self._sorted, "right")
        return int(np.count_nonzero(first == stop))
