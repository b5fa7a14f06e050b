"""The blocks of a run that nobody works on."""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

NumberedBlock = tuple[int, list[Any]]

_LOSSES = 3


class BlockQueue:
    """Reads ``blocks`` no further than is asked for. ``losses`` counts the crews that were lost with each block."""

    def __init__(self, blocks: Iterator[NumberedBlock]) -> None:
        self._blocks = blocks
        self._next: deque[NumberedBlock] = deque()
        self.losses: Counter[int] = Counter()
        self.suspects: list[NumberedBlock] = []
        """One of their items may bring nodes down. Only an engine that outlives its workers' nodes can tell which."""

    def count(self, most: int) -> int:
        """How many blocks can be drawn, up to ``most``."""
        self._next.extend(islice(self._blocks, max(0, most - len(self._next))))
        return min(most, len(self._next))

    def pop_block(self) -> NumberedBlock | None:
        """The next block, if there is one."""
        return self._next.popleft() if self.count(1) else None

    def requeue(self, blocks: Iterable[NumberedBlock]) -> None:
        """Put the blocks of a lost crew on top."""
        for block in blocks:
            self.losses[block[0]] += 1
            if self.losses[block[0]] < _LOSSES:
                self._next.appendleft(block)
            else:
                self.suspects.append(block)
