"""Runs a function over many items as Ray tasks. For work that needs no model, and so no pool of the engine."""

import sys
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import TypeVar

from faceloom.host._counting import iter_with_progress, use_progress_display

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")


def map_tasks(
    function: Callable[[_Item], _Result],
    items: Iterable[_Item],
    unit: str | None,
    total: int | None = None,
    *,
    memory_bytes: int = 0,
    retries: int = 3,
) -> Iterator[_Result]:
    """Yield ``function`` of each item, in order, and count them as ``unit`` if given. An iterator of ``items`` has ``total``.

    This process does the work if it has joined no cluster, or if there is only one item. A task may be repeated after its
    node is lost or its storage was away, and paths in it must be absolute. Raises what ``function`` raises, or
    :class:`UserError` if Ray fails. Each task reserves ``memory_bytes``, and has ``retries`` after its worker has died.
    """
    total = len(items) if isinstance(items, Sized) else total
    on_cluster = total not in (0, 1) and is_connected()
    if on_cluster:
        from faceloom.runtime._task_queue import TaskQueue  # which imports Ray

        results = TaskQueue(function, iter(items), total, memory_bytes, retries).run()
    else:
        results = _map_here(function, iter(items))
    return results if unit is None else iter_with_progress(results, total, unit)


def is_connected() -> bool:
    """Whether this process has joined a cluster. Does not import Ray."""
    return "ray" in sys.modules and bool(sys.modules["ray"].is_initialized())


def _map_here(function: Callable[[_Item], _Result], items: Iterator[_Item]) -> Iterator[_Result]:
    for item in items:
        with use_progress_display(None):
            result = function(item)
        yield result
