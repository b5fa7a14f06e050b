"""A compact set of clip ids. It takes 16 bytes per id, because an export may have millions of clips."""

from collections.abc import Iterable, Iterator
from itertools import compress, islice

import numpy as np


class ClipIds:
    """An immutable set of clip ids, stored as a sorted array.

    Args:
        ids: Ids of at most 16 ASCII characters. They must be distinct, because duplicates are not removed.
    """

    def __init__(self, ids: Iterable[str]) -> None:
        self.sorted = np.fromiter(ids, "S16")
        self.sorted.sort()

    def __len__(self) -> int:
        return len(self.sorted)

    def __contains__(self, clip_id: str) -> bool:
        index = int(np.searchsorted(self.sorted, key := clip_id.encode()))
        return index < len(self) and bool(self.sorted[index] == key)

    def exclude_files(self, files: Iterator[tuple[str, str]]) -> Iterator[tuple[str, str]]:
        """Yield the ``(clip id, path)`` pairs whose id is not in this set."""
        while batch := list(islice(files, 65_536)):
            keys = np.array([clip_id for clip_id, _ in batch], "S16")

            # An id is absent exactly when its left and right insertion points are equal.
            yield from compress(batch, self.sorted.searchsorted(keys) == self.sorted.searchsorted(keys, "right"))

    def count_outside(self, other: "ClipIds") -> int:
        """Return how many ids of this set are not in ``other``."""
        left = other.sorted.searchsorted(self.sorted)
        right = other.sorted.searchsorted(self.sorted, "right")
        return int(np.count_nonzero(left == right))
