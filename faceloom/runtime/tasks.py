"""Apply a function to many items as Ray tasks. This is for work that needs no model, and therefore no pool of workers."""

from collections.abc import Callable, Iterable, Iterator, Sized

from faceloom.host.messages.progress_hook import iter_with_progress, use_progress_display
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.workload import needs_tasks


def map_tasks[ItemT, ResultT](
    function: Callable[[ItemT], ResultT],
    items: Iterable[ItemT],
    unit: str | None,
    total: int | None = None,
    *,
    memory_bytes: int = 0,
    retries: int = 3,
) -> Iterator[ResultT]:
    """Return an iterator over ``function(item)`` for each item, in order.

    The work is done in this process if it has not joined a cluster, or if the number of items is known to be at most
    one. On a cluster, a task may be repeated after the loss of its node or a storage outage, and its paths must be
    absolute. The iterator raises what ``function`` raises, or :class:`UserError` if Ray fails.

    Args:
        unit: What the progress display calls the items. None shows no progress.
        total: The number of items. It is used only if ``items`` has no length.
        memory_bytes: The memory that each task reserves.
        retries: How often Ray repeats a task whose worker has died.
    """
    total = len(items) if isinstance(items, Sized) else total
    if needs_tasks(total):
        from faceloom.runtime.task_queue import TaskQueue  # Commands that only read a dataset do without these imports.

        results = TaskQueue(function, iter(items), total, memory_bytes, retries).run()
    else:
        results = _map_here(function, iter(items))
    return results if unit is None else iter_with_progress(results, total, unit)


def is_connected() -> bool:
    """Return whether this process has joined a Ray cluster, without importing Ray."""
    return bool(ray.is_initialized())


def _map_here[ItemT, ResultT](function: Callable[[ItemT], ResultT], items: Iterator[ItemT]) -> Iterator[ResultT]:
    """Yield ``function(item)`` for each item in this process, with the function's own progress display turned off."""
    for item in items:
        with use_progress_display(None):
            result = function(item)
        yield result
