"""Tell the time in which a process has run from the time in which it was suspended.

Ctrl-Z, ``scontrol suspend``, Slurm's preemption and a frozen container stop a process while the monotonic clock goes on. No
signal announces all of them, so a *pause* is recognised afterwards, as a gap between regular readings of the clock.
"""

import threading
from collections.abc import Callable
from itertools import takewhile
from time import monotonic


class PauseTracker:
    """Records the pauses of this process between :meth:`start` and :meth:`stop`.

    Args:
        read_clock: Returns the time in seconds.
        interval_s: The time between readings of the clock. A pause that is shorter may be missed.
    """

    def __init__(self, read_clock: Callable[[], float] = monotonic, interval_s: float = 1.0) -> None:
        self._read_clock = read_clock
        self._interval_s = interval_s
        self._last_read_at = read_clock()
        self._pauses: list[tuple[float, float]] = []
        """The start and the end of each pause, in ascending order."""
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        self._stopped.set()

    def start(self) -> None:
        """Start the thread that reads the clock. It must do no other work, because any time in which it is blocked
        would be mistaken for a pause.
        """
        self._last_read_at = self._read_clock()
        self._stopped = threading.Event()
        threading.Thread(target=self._watch, args=[self._stopped], name="pauses", daemon=True).start()

    def stop(self) -> None:
        """End the thread. The pauses so far are kept, and the tracker may be started again."""
        self._stopped.set()

    def read_time(self) -> float:
        """Return the present time. All pauses before it have then been recorded, whichever thread has woken first."""
        with self._lock:
            now = self._read_clock()
            if now - self._last_read_at > 2 * self._interval_s and not self._stopped.is_set():
                self._pauses.append((self._last_read_at + self._interval_s, now))
            self._last_read_at = now
            return now

    def count_paused_s(self, start: float, stop: float) -> float:
        """Return for how many seconds the process was suspended between two times.

        Only recorded pauses count. To include one that has just ended, call :meth:`read_time` first.
        """
        with self._lock:
            recent_pauses = takewhile(lambda pause: pause[1] > start, reversed(self._pauses))
            return sum(max(0.0, min(end, stop) - max(begin, start)) for begin, end in recent_pauses)

    def count_running_s(self, start: float, stop: float) -> float:
        """Return for how many seconds the process was not suspended between two past times."""
        self.read_time()
        return stop - start - self.count_paused_s(start, stop)

    def _watch(self, stopped: threading.Event) -> None:
        """Read the clock regularly until the event is set."""
        while not stopped.wait(self._interval_s):
            self.read_time()
