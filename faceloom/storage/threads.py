"""Run reads from remote storage concurrently, while holding only a few of their results in memory."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context


def map_ahead[T, R](function: Callable[[T], R], items: Iterable[T], num_threads: int = 8) -> Iterator[R]:
    """Yield ``function(item)`` for each item, in order, with up to ``num_threads`` calls running ahead.

    Each call sees the caller's context variables, which carry the storage settings. The threads end with the iteration,
    so that a forked process never inherits a dead pool.
    """
    futures = deque[Future[R]]()
    with ThreadPoolExecutor(num_threads, thread_name_prefix="map-ahead") as pool:
        for item in items:
            futures.append(pool.submit(copy_context().run, function, item))
            if len(futures) == num_threads:
                yield futures.popleft().result()
        while futures:
            yield futures.popleft().result()
