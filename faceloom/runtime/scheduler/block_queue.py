"""Queue the blocks of a run that nobody is working on.

On a cluster, blocks are taken from this queue for the node engines, and come back to it if their engine is lost.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

NumberedBlock = tuple[int, list[Any]]
"""The number of a block, and its items."""

_MAX_BLOCK_LOSSES = 3
"""A block becomes a suspect once this many node engines were lost with it."""


class BlockQueue:
    """A queue that reads ``blocks`` lazily, and takes back the blocks of lost node engines.

    Attributes:
        losses: How many node engines were lost with each block, by block number.
    """

    def __init__(self, blocks: Iterator[NumberedBlock]) -> None:
        self._blocks = blocks
        self._buffered_blocks: deque[NumberedBlock] = deque()
        self.losses: Counter[int] = Counter()
        self.suspects: list[NumberedBlock] = []
        """Blocks that were lost so often that one of their items may be bringing nodes down.

        Only an engine that outlives its workers' nodes can tell which item it is, so these blocks are not queued again.
        """

    def count(self, limit: int) -> int:
        """Return the number of queued blocks, counting no further than ``limit``. Suspects are not included."""
        self._buffered_blocks.extend(islice(self._blocks, max(0, limit - len(self._buffered_blocks))))
        return min(limit, len(self._buffered_blocks))

    def pop_block(self) -> NumberedBlock | None:
        """Remove and return the next block, or return None if the queue is empty."""
        return self._buffered_blocks.popleft() if self.count(1) else None

    def requeue(self, blocks: Iterable[NumberedBlock]) -> None:
        """Put the blocks of a lost node engine at the front of the queue, or among the suspects if they were lost too
        often.
        """
        for block in blocks:
            self.losses[block[0]] += 1
            if self.losses[block[0]] < _MAX_BLOCK_LOSSES:
                self._buffered_blocks.appendleft(block)
            else:
                self.suspects.append(block)
