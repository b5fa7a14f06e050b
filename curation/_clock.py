"""Records which step a clip is in and what each step cost, for failures, telemetry and benchmarks."""

import time
from collections.abc import Iterator
from contextlib import contextmanager


class StepClock:
    """Wall and CPU seconds of one clip, by step.

    After an exception, ``current`` still names the step that failed, and ``traceback`` says where.
    """

    def __init__(self) -> None:
        self.current = "start"
        self.wall_s: dict[str, float] = {}
        self.cpu_s: dict[str, float] = {}
        self.traceback: str | None = None
        self._open: str | None = None

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Add the time that the block takes to step ``name``, except that of steps within it."""
        outer = self._open
        self.current = name
        self._open = name
        wall = time.perf_counter()
        cpu = time.process_time()
        try:
            yield
        finally:
            self._open = outer
            for totals, spent in ((self.wall_s, time.perf_counter() - wall), (self.cpu_s, time.process_time() - cpu)):
                totals[name] = totals.get(name, 0.0) + spent
                if outer is not None:
                    totals[outer] = totals.get(outer, 0.0) - spent
        self.current = outer or name
