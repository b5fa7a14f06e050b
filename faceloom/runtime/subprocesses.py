"""Run work in separate processes, so that an item that crashes or hangs takes down only its own process."""

import multiprocessing
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from functools import partial
from multiprocessing.connection import Connection, wait
from threading import Lock
from types import ModuleType
from typing import Any

from faceloom.runtime.suspension import PauseTracker
from faceloom.storage.download_progress import redirect_reports

_POLL_INTERVAL_S = 1.0
"""The longest wait for a result before the deadlines are checked."""
_DOWNLOAD_REPORT: Any = ...
"""What a process sends before its result to say that it is still downloading."""
_DAEMON_LOCK = Lock()
"""Guards the daemon flag of this process while a child is started."""


def map_in_subprocesses[ItemT, ResultT](
    work: Callable[[ItemT], ResultT],
    items: Sequence[ItemT],
    workers: int,
    deadline_s: float,
    start: Callable[[], None] | None = None,
) -> Iterator[ResultT | None]:
    """Yield ``work(item)`` for each item in order, computed in subprocesses.

    None is yielded for an item whose process died or exceeded the deadline.

    Args:
        work: The function to apply. It must be picklable, and must not raise.
        workers: The maximum number of processes that run at a time.
        deadline_s: How long one item may take.
        start: A picklable function that each process calls before its first item.
    """
    with closing(SubprocessPool(work, start)) as pool:
        yield from pool.map(items, workers, deadline_s)


class SubprocessPool[ItemT, ResultT]:
    """A set of processes that apply ``work`` to items, and can be reused for several calls of :meth:`map`.

    They are started when they are needed, call ``start`` first, and run until :meth:`close`.

    Args:
        waits_for_downloads: Start an item's time again whenever its process reports progress with a download.
    """

    def __init__(
        self,
        work: Callable[[ItemT], ResultT],
        start: Callable[[], None] | None = None,
        *,
        waits_for_downloads: bool = False,
    ) -> None:
        self._waits_for_downloads = waits_for_downloads
        self._work = work
        self._start = start
        self._idle: list[SubprocessWorker[ItemT, ResultT]] = []

    def map(self, items: Sequence[ItemT], workers: int, deadline_s: float) -> Iterator[ResultT | None]:
        """Yield the result of each item in order, with at most ``workers`` processes busy at a time.

        None is yielded for an item whose process died or took longer than ``deadline_s``. Time in which this process is
        suspended does not count.
        """
        pending_items = deque(enumerate(items))
        results: dict[int, ResultT | None] = {}
        busy_workers: list[SubprocessWorker[ItemT, ResultT]] = []
        idle_workers = self._idle = [worker for worker in self._idle if worker.is_alive]
        suspensions = PauseTracker()
        suspensions.start()
        try:
            for next_index in range(len(items)):
                while next_index not in results:
                    while pending_items and len(busy_workers) < workers:
                        worker = idle_workers.pop() if idle_workers else self._start_worker()
                        worker.send_item(*pending_items.popleft())
                        busy_workers.append(worker)
                    ready_connections = wait([worker.connection for worker in busy_workers], _POLL_INTERVAL_S)
                    for worker in list(busy_workers):
                        if worker.connection in ready_connections:
                            result, is_alive = worker.receive_result()
                            if result is _DOWNLOAD_REPORT:
                                worker.since = time.monotonic()
                                continue
                            results[worker.number] = result

                            # A worker that has died is dropped, and a new one starts when it is needed.
                            (idle_workers if is_alive else []).append(worker)
                        elif suspensions.count_running_s(worker.since, time.monotonic()) > deadline_s:
                            results[worker.number] = None
                            worker.kill()
                        else:
                            continue
                        busy_workers.remove(worker)
                yield results.pop(next_index)
        finally:
            suspensions.stop()
            for worker in busy_workers:
                worker.kill()

    def close(self) -> None:
        """Kill the idle processes."""
        while self._idle:
            self._idle.pop().kill()

    def _start_worker(self) -> "SubprocessWorker[ItemT, ResultT]":
        """Start another process."""
        return SubprocessWorker(self._work, self._start, reports_downloads=self._waits_for_downloads)


class Child:
    """A new process that runs ``serve(connection, *arguments)``, together with the parent's end of that connection.

    ``serve`` and ``arguments`` must be picklable. When the process dies, for whatever reason, using ``connection``
    raises :class:`EOFError` or :class:`OSError`.
    """

    def __init__(self, serve: Callable[..., None], *arguments: Any) -> None:
        spawn_context = multiprocessing.get_context("spawn")
        self.connection, child_end = spawn_context.Pipe()
        self._process = spawn_context.Process(target=serve, args=(child_end, *arguments), daemon=True)
        with _allow_children():
            self._process.start()
        # If this copy stayed open, we would not notice the death of the process.
        child_end.close()

    @property
    def is_alive(self) -> bool:
        """Whether the process is still running."""
        return self._process.is_alive()

    @property
    def was_killed(self) -> bool:
        """Whether the process was ended by SIGKILL, which Linux sends if memory runs out. This waits up to a second for
        its end.
        """
        self._process.join(1)
        return self._process.exitcode == -signal.SIGKILL

    def kill(self) -> None:
        """Kill the process, whatever it is doing."""
        self._process.kill()
        self._process.join()
        self.connection.close()


class SubprocessWorker[ItemT, ResultT](Child):
    """A process that applies a function to one item at a time.

    Attributes:
        number: The index of its current item.
        since: When it was given that item or last reported a download, on the monotonic clock.
    """

    def __init__(
        self, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None, *, reports_downloads: bool = False
    ) -> None:
        # A function from elsewhere may be defined in the user's script, which the process must then import. `func`
        # unwraps a `functools.partial`.
        is_faceloom_function = getattr(getattr(work, "func", work), "__module__", "").startswith("faceloom.")
        with _hide_main_script() if is_faceloom_function else nullcontext():
            super().__init__(_serve, work, start, reports_downloads)

    def send_item(self, number: int, item: ItemT) -> None:
        """Send an item to the process, and record its index and the time."""
        self.number = number
        self.since = time.monotonic()
        with suppress(OSError):  # The process is already dead, which `receive_result` reports.
            self.connection.send(item)

    def receive_result(self) -> tuple[ResultT | None, bool]:
        """Return the result and True, or None and False if the process has died."""
        try:
            return self.connection.recv(), True
        except EOFError, OSError:
            self.kill()
            return None, False


@contextmanager
def _allow_children() -> Iterator[None]:
    """Let this process start others in the ``with`` block, even if it is a worker of a ``Pool`` or a ``DataLoader``.

    Such workers are daemons, which ``multiprocessing`` forbids to have children, because these would be left behind
    when the daemon is terminated. A :class:`Child` instead sees its connection close, and ends.
    """
    process = multiprocessing.current_process()
    with _DAEMON_LOCK:
        was_daemon = process.daemon
        process.daemon = False
        try:
            yield
        finally:
            process.daemon = was_daemon


@contextmanager
def _hide_main_script() -> Iterator[None]:
    """Keep processes that start in this block from importing the user's script.

    If the script has no ``__main__`` guard, all of it would otherwise run again.
    """
    script = sys.modules["__main__"]
    sys.modules["__main__"] = ModuleType("__main__")
    try:
        yield
    finally:
        sys.modules["__main__"] = script


def _serve[ItemT, ResultT](
    connection: Connection, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None, reports_downloads: bool
) -> None:
    """Run the loop of a subprocess: receive an item and send back its result, until the connection is closed."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the whole process group, and the parent handles it.
    if reports_downloads:
        redirect_reports(partial(connection.send, _DOWNLOAD_REPORT))
    if start is not None:
        start()
    while True:
        try:
            item = connection.recv()
        except EOFError:
            return
        connection.send(work(item))
