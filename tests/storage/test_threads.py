"""``map_ahead`` keeps the order and the caller's context, and reads only a few items ahead."""

from contextvars import ContextVar
from threading import Barrier

from faceloom.storage.threads import map_ahead


def test_calls_run_together_in_the_callers_context_and_results_keep_their_order():
    factor = ContextVar("factor")
    factor.set(10)
    barrier = Barrier(3, timeout=30)

    def multiply(number):
        barrier.wait()
        return number * factor.get()

    assert list(map_ahead(multiply, range(6), 3)) == [0, 10, 20, 30, 40, 50]


def test_only_one_item_per_thread_is_taken_ahead():
    items = iter(range(100))
    results = map_ahead(str, items, 3)
    assert next(results) == "0"
    assert next(items) <= 4
    results.close()
