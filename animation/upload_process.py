"""Work on uploaded files in a separate process, which is replaced if it crashes or hangs."""

import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from logging import getLogger
from multiprocessing.connection import Connection
from typing import Any, Generic, Protocol, TypeVar

from faceloom.errors import UserError
from faceloom.runtime.subprocesses import Child

logger = getLogger(__name__)

AskT = TypeVar("AskT")
AnswerT = TypeVar("AnswerT")
AskT_contra = TypeVar("AskT_contra", contravariant=True)
AnswerT_co = TypeVar("AnswerT_co", covariant=True)

Report = Callable[[str, int, int], None]


class Work(Protocol[AskT_contra, AnswerT_co]):
    """What the process does: it answers requests and reports progress. A :class:`UserError` is also an answer."""

    def __call__(self, ask: AskT_contra, report: Report) -> AnswerT_co:
        """Answer ``ask``, or raise an error."""
        ...


class Apart(Generic[AskT, AnswerT]):
    """A process that does the work returned by ``make(*arguments)``. It starts with the first request and is kept.

    ``make``, its arguments, requests and answers must be picklable. Threads may share it: requests are answered one at a
    time.
    """

    def __init__(self, make: Callable[..., Work[AskT, AnswerT]], *arguments: Any, deadline_s: float) -> None:
        self._start = (make, arguments)
        self._deadline_s = deadline_s
        self._lock = threading.Lock()
        self._child: Child | None = None

    def ask(self, ask: AskT, report: Report = lambda *_: None) -> AnswerT:
        """The answer to a request. Raises the :class:`UserError` of the work, and one if the process dies or is too slow."""
        with self._lock:
            connection = self._ensure_process()
            until = time.monotonic() + self._deadline_s
            try:
                connection.send(ask)
                while connection.poll(max(0.0, until - time.monotonic())):
                    kind, told = connection.recv()
                    if kind == "progress":
                        report(*told)
                    elif kind == "answer":
                        return told  # type: ignore[no-any-return]
                    elif kind == "refused":
                        raise UserError(told)
                    else:
                        logger.error("work on an upload failed:\n%s", told)
                        raise UserError(
                            "an internal error occurred, which your files did not cause; see the server's log"
                        )
            except (EOFError, OSError):
                out_of_memory = self._child is not None and self._child.was_killed
                self.close()
                if out_of_memory:
                    raise UserError(
                        "the system stopped this work, probably because memory ran out; try again later, or smaller files"
                    ) from None
                raise UserError(
                    "a file crashed the program that reads it and is probably damaged; save it again with another "
                    "program"
                ) from None
            except UserError:
                raise
            except BaseException:
                # The answer that is still due must not be given to the next request.
                self.close()
                raise
            self.close()
            raise UserError(
                f"this took more than {self._deadline_s:g} s and was stopped; try a shorter or smaller file"
            )

    def close(self) -> None:
        """End the process, whatever it is doing."""
        if self._child is not None:
            self._child.kill()
        self._child = None

    def _ensure_process(self) -> Connection:
        if self._child is None or not self._child.lives:
            self.close()
            self._child = Child(_serve, *self._start)
        return self._child.connection


def _serve(connection: Connection, make: Callable[..., Work[Any, Any]], arguments: tuple[Any, ...]) -> None:
    import traceback

    # Ctrl-C is handled by the server, which then ends this process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    work: Work[Any, Any] | None = None
    while True:
        try:
            ask = connection.recv()
        except EOFError:
            return
        try:
            work = work or make(*arguments)
            answer = "answer", work(ask, lambda *told: connection.send(("progress", told)))
        except UserError as error:
            answer = "refused", str(error)
        except MemoryError:
            answer = "refused", "this machine ran out of memory; try again later, or smaller files"
        except Exception:
            answer = "failed", traceback.format_exc()
        with suppress(BrokenPipeError):
            connection.send(answer)
