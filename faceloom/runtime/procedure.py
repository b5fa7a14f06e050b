"""The interface between the engine and the command whose work it schedules."""

from typing import Any, Protocol

from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Loss
from faceloom.runtime.pools.spec import Verdict


class Procedure[ItemT, ResultT](Protocol):
    """The interface through which the engine learns what its items and results mean, and writes them."""

    def name(self, item: ItemT) -> str:
        """Return the item's name for messages."""
        ...

    def identity(self, item: ItemT) -> str:
        """Return the id by which logs name the item."""
        ...

    def verdict(self, result: ResultT) -> Verdict:
        """Return how a result is counted, whether its payload is passed on, and whether its worker should be replaced."""
        ...

    def given_up(self, item: ItemT, result: ResultT | None, loss: Loss) -> ResultT:
        """Return the final result for an item, or a part of one, that the engine has given up.

        The returned result must not depend on anything that differs between runs, such as process ids.

        Args:
            result: The result from the previous pool. If it is None, it is not known whether the item has parts.
            loss: Why the item was given up.
        """
        ...

    def write(self, block: int, results: list[ResultT], payloads: list[Ref]) -> Ref | None:
        """Start the task that writes and commits a block and return its reference, or commit the block at once and
        return None.

        Args:
            block: The number of the block.
            results: The results in the order of the block's items, and for each item in the order of its parts.
            payloads: The payloads in the same order, but only for results that passed the last pool.
        """
        ...

    def decided(self, item: ItemT, result: ResultT) -> None:
        """Handle the final result of an item or of one of its parts, for example by logging it."""
        ...

    def committed(self, block: int, write_result: Any) -> None:
        """Handle the news that a block has been committed.

        Args:
            write_result: The return value of the task that :meth:`write` started, or None if it started none.
        """
        ...
