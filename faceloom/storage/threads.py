"""Run reads from remote storage concurrently, while holding only a few of their results in memory."""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context


def map_ahead[T, R](
    function: Callable[[T], R], items: Iterable[T], num_threads: int = 8, max_ahead: int | None = None
) -> Iterator[R]:
    """Yield ``function(item)`` for each item, in order, with up to ``num_threads`` calls running at the same time.

    Each call sees the caller's context variables, which carry the storage settings. The threads end with the iteration,
    so that a forked process never inherits a dead pool.

    Args:
        max_ahead: How many results may be pending; by default, one per thread. For small results, pass more, so that
            one slow call does not leave the other threads idle.
    """
    context = copy_context()
    with ThreadPoolExecutor(num_threads, thread_name_prefix="map-ahead") as pool:
        yield from pool.map(lambda item: context.copy().run(function, item), items, buffersize=max_ahead or num_threads)
