"""Track which processing step a video is in and how long each step takes, for failure reports, telemetry and benchmarks."""

import time
from collections.abc import Iterator
from contextlib import contextmanager


class StepClock:
    """A timer for the processing steps of one video.

    Attributes:
        current: The step that is running, or else the one that ran last. After an exception, it names the step that
            failed.
        wall_s: The wall-clock seconds of each step, by name.
        cpu_s: The CPU seconds of the whole process during each step, by name.
        traceback: The traceback of a failure. The code that handles the exception sets it.
    """

    def __init__(self) -> None:
        self.current = "start"
        self.wall_s: dict[str, float] = {}
        self.cpu_s: dict[str, float] = {}
        self.traceback: str | None = None
        self._open_step: str | None = None

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Add the duration of a ``with`` block to the step ``name``, excluding the time of nested steps."""
        outer_step = self._open_step
        self.current = name
        self._open_step = name
        wall_start_s = time.perf_counter()
        cpu_start_s = time.process_time()
        try:
            yield
        finally:
            self._open_step = outer_step
            for totals, elapsed_s in (
                (self.wall_s, time.perf_counter() - wall_start_s),
                (self.cpu_s, time.process_time() - cpu_start_s),
            ):
                totals[name] = totals.get(name, 0.0) + elapsed_s
                if outer_step is not None:
                    totals[outer_step] = totals.get(outer_step, 0.0) - elapsed_s

        # An exception skips this line, so `current` keeps naming the step that failed.
        self.current = outer_step or name
