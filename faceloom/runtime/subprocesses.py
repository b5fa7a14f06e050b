"""Run work in separate processes, so that an item that crashes or hangs takes down only its own process."""

import signal
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from multiprocessing.connection import Connection, wait

from faceloom.runtime.child import Child
from faceloom.runtime.suspension import PauseTracker
from faceloom.storage.disk_space import find_disk_fault

_POLL_INTERVAL_S = 1.0
"""The longest wait for a result before the deadlines are checked."""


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
        work: The function to apply. It must be picklable, must not be defined in the main script, and must not raise.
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

        Raises:
            OSError: If a disk fault has ended the work on an item, which is not to blame for it.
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
                        worker = idle_workers.pop() if idle_workers else SubprocessWorker(self._work, self._start)
                        worker.send_item(*pending_items.popleft())
                        busy_workers.append(worker)
                    ready_connections = wait([worker.connection for worker in busy_workers], _POLL_INTERVAL_S)
                    for worker in list(busy_workers):
                        if self._waits_for_downloads:
                            worker.restart_time_if_downloading()
                        if worker.connection in ready_connections:
                            result, is_alive = worker.receive_result()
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


class SubprocessWorker[ItemT, ResultT](Child):
    """A process that applies a function to one item at a time.

    Attributes:
        number: The index of its current item.
        since: When it was given that item or last reported a download, on the monotonic clock.
    """

    def __init__(self, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None) -> None:
        super().__init__(_serve, work, start)
        self._num_seen_reports = 0

    def send_item(self, number: int, item: ItemT) -> None:
        """Send an item to the process, and record its index and the time."""
        self.number = number
        self.since = time.monotonic()
        with suppress(OSError):  # The process is already dead, which `receive_result` reports.
            self.connection.send(item)

    def restart_time_if_downloading(self) -> None:
        """Set ``since`` to now if the process has reported a download since the last call."""
        if (num_reports := self.count_download_reports()) > self._num_seen_reports:
            self._num_seen_reports = num_reports
            self.since = time.monotonic()

    def receive_result(self) -> tuple[ResultT | None, bool]:
        """Return the result and True, or None and False if the process has died."""
        try:
            result = self.connection.recv()
        except EOFError, OSError:
            self.kill()
            return None, False
        if isinstance(result, OSError) and find_disk_fault(result):
            raise result
        return result, True


def _serve[ItemT, ResultT](
    connection: Connection, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None
) -> None:
    """Run the loop of a subprocess: receive an item and send back its result, until the connection is closed."""
    # A scheduler may send SIGINT to all processes of a job. The parent handles it, and must not take it for a crash.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        if start is not None:
            start()
        while True:
            try:
                item = connection.recv()
            except EOFError:
                return
            connection.send(work(item))
    except Exception as error:
        if (fault := find_disk_fault(error)) is None:
            raise
        connection.send(fault)
