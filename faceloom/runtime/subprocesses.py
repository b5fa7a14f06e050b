"""Runs work in separate processes, so that an item that crashes or hangs costs only the process that it runs in."""

import multiprocessing
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from multiprocessing.connection import Connection, wait
from types import ModuleType
from typing import Any, Generic, TypeVar

ItemT = TypeVar("ItemT")
ResultT = TypeVar("ResultT")

_LOOK_S = 1.0


def apart(
    work: Callable[[ItemT], ResultT],
    items: Sequence[ItemT],
    workers: int,
    deadline_s: float,
    start: Callable[[], None] | None = None,
) -> Iterator[ResultT | None]:
    """Yield ``work(item)`` for each item in order. None for an item whose process died or that took more than ``deadline_s``.

    At most ``workers`` processes run at a time, and each calls ``start`` first. ``work`` and ``start`` must be picklable, and
    ``work`` must not raise.
    """
    with closing(_SubprocessPool(work, start)) as pool:
        yield from pool.map(items, workers, deadline_s)


class _SubprocessPool(Generic[ItemT, ResultT]):
    """The processes of :func:`apart`, for several calls. They start when they are needed, and end with the pool."""

    def __init__(self, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None = None) -> None:
        self._work = work
        self._start = start
        self._idle: list[_SubprocessWorker[ItemT, ResultT]] = []

    def map(self, items: Sequence[ItemT], workers: int, deadline_s: float) -> Iterator[ResultT | None]:
        """As :func:`apart`."""
        waiting = deque(enumerate(items))
        results: dict[int, ResultT | None] = {}
        busy: list[_SubprocessWorker[ItemT, ResultT]] = []
        idle = self._idle = [worker for worker in self._idle if worker.lives]
        try:
            for wanted in range(len(items)):
                while wanted not in results:
                    while waiting and len(busy) < workers:
                        worker = idle.pop() if idle else _SubprocessWorker(self._work, self._start)
                        worker.send_item(*waiting.popleft())
                        busy.append(worker)
                    answered = wait([worker.connection for worker in busy], _LOOK_S)
                    for worker in list(busy):
                        if worker.connection in answered:
                            results[worker.number], lives = worker.receive_result()
                            (idle if lives else []).append(worker)
                        elif time.monotonic() - worker.since > deadline_s:
                            results[worker.number] = None
                            worker.kill()
                        else:
                            continue
                        busy.remove(worker)
                yield results.pop(wanted)
        finally:
            for worker in busy:
                worker.kill()

    def close(self) -> None:
        """End the processes."""
        while self._idle:
            self._idle.pop().kill()


class Child:
    """A new process that runs ``serve(connection, *arguments)``, and our end of that connection.

    ``serve`` and ``arguments`` must be picklable. When the process dies, for whatever reason, using ``connection`` raises
    :class:`EOFError` or :class:`OSError`.
    """

    def __init__(self, serve: Callable[..., None], *arguments: Any) -> None:
        processes = multiprocessing.get_context("spawn")
        self.connection, other_end = processes.Pipe()
        self._process = processes.Process(target=serve, args=(other_end, *arguments), daemon=True)
        self._process.start()
        # If this copy stayed open, we would not notice the death of the process.
        other_end.close()

    @property
    def lives(self) -> bool:
        """Whether the process is still running."""
        return self._process.is_alive()

    @property
    def was_killed(self) -> bool:
        """Whether the system ended the process by SIGKILL, which Linux does if memory runs out."""
        self._process.join(1)
        return self._process.exitcode == -signal.SIGKILL

    def kill(self) -> None:
        """Kill the process, whatever it is doing."""
        self._process.kill()
        self._process.join()
        self.connection.close()


class _SubprocessWorker(Child, Generic[ItemT, ResultT]):
    """A process and its current item: the position of the item (``number``), and when it was given (``since``, monotonic)."""

    def __init__(self, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None) -> None:
        is_ours = getattr(getattr(work, "func", work), "__module__", "").startswith("faceloom.")
        with _script_hidden() if is_ours else nullcontext():
            super().__init__(_serve, work, start)

    def send_item(self, number: int, item: ItemT) -> None:
        self.number, self.since = number, time.monotonic()
        with suppress(OSError):  # the process is already dead, which `answer` reports
            self.connection.send(item)

    def receive_result(self) -> tuple[ResultT | None, bool]:
        """Return the result, and whether the process is still running."""
        try:
            return self.connection.recv(), True
        except (EOFError, OSError):
            self.kill()
            return None, False


@contextmanager
def _script_hidden() -> Iterator[None]:
    """Keep a new process from importing the user's script. Without a guard for ``__main__``, all of it would run again."""
    script = sys.modules["__main__"]
    sys.modules["__main__"] = ModuleType("__main__")
    try:
        yield
    finally:
        sys.modules["__main__"] = script


def _serve(connection: Connection, work: Callable[[ItemT], ResultT], start: Callable[[], None] | None) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the whole group, and the parent answers it
    if start is not None:
        start()
    while True:
        try:
            item = connection.recv()
        except EOFError:
            return
        connection.send(work(item))
