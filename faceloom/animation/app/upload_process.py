"""Process uploaded files in a child process, which is replaced if it crashes or hangs.

The parent sends a request through a pipe. The child replies with ``(kind, payload)`` messages: any number of
``progress`` messages, and then one of ``answer`` (the result), ``refused`` (a message for the user) or ``failed`` (a
traceback).
"""

import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from logging import getLogger
from multiprocessing.connection import Connection
from typing import Any, Protocol

from faceloom.animation.progress import ProgressCallback
from faceloom.errors import UserError
from faceloom.runtime.child import Child
from faceloom.storage.disk_space import find_disk_fault, make_disk_fault_error

logger = getLogger(__name__)


class Work[AskT, AnswerT](Protocol):
    """The handler that answers requests in the child process. If it raises :class:`UserError`, the user gets the message."""

    def __call__(self, ask: AskT, report: ProgressCallback) -> AnswerT:
        """Return the answer to the request ``ask``, passing any progress to ``report``."""
        ...


class ChildWorker[AskT, AnswerT]:
    """A child process that answers requests. It starts with the first request, and is reused for later ones.

    The factory, its arguments, the requests and the answers must be picklable. Threads may share an instance, because
    requests are answered one at a time.

    Args:
        make: A factory that is called in the child process, and returns the handler of requests.
        *arguments: The factory's arguments.
        deadline_s: How long one request may take before the process is killed.
    """

    def __init__(self, make: Callable[..., Work[AskT, AnswerT]], *arguments: Any, deadline_s: float) -> None:
        self._factory_and_arguments = (make, arguments)
        self._deadline_s = deadline_s
        self._lock = threading.Lock()
        self._child: Child | None = None

    def ask(self, ask: AskT, report: ProgressCallback = lambda *_: None) -> AnswerT:
        """Send a request to the child process, and wait for its answer.

        Raises:
            UserError: If the handler raises an error, or if the process dies or misses its deadline.
        """
        with self._lock:
            connection = self._ensure_process()
            deadline = time.monotonic() + self._deadline_s
            try:
                connection.send(ask)
                while connection.poll(max(0.0, deadline - time.monotonic())):
                    kind, payload = connection.recv()
                    if kind == "progress":
                        report(*payload)
                    elif kind == "answer":
                        return payload  # type: ignore[no-any-return]
                    elif kind == "refused":
                        raise UserError(payload)
                    elif kind == "disk fault":
                        # Only the log names the folder, because a visitor cannot repair the server.
                        logger.error("%s", make_disk_fault_error(payload))
                        raise UserError(f"the server cannot store the result ({payload.strerror}); try again later")
                    else:
                        logger.error("processing an upload failed:\n%s", payload)
                        raise UserError(
                            "an internal error occurred, which your files did not cause; see the server's log"
                        )
            except EOFError, OSError:
                was_killed = self._child is not None and self._child.was_killed
                self.close()
                if was_killed:
                    raise UserError(
                        "the system killed this job, probably because memory ran out; try again later, or use smaller "
                        "files"
                    ) from None
                raise UserError(
                    "a file crashed the decoder and is probably damaged; save it again with another program"
                ) from None
            except UserError:
                raise
            except BaseException:
                # Kill the process, because its pending answer would otherwise be taken for that of the next request.
                self.close()
                raise
            self.close()
            raise UserError(
                f"this took more than {self._deadline_s:g} s and was stopped; try a shorter or smaller file"
            )

    def close(self) -> None:
        """Kill the child process, whatever it is doing. A later request starts a new one."""
        if self._child is not None:
            self._child.kill()
        self._child = None

    def _ensure_process(self) -> Connection:
        """Start the child process if none is alive, and return the connection to it."""
        if self._child is None or not self._child.is_alive:
            self.close()
            self._child = Child(_serve_requests, *self._factory_and_arguments)
        return self._child.connection


def _serve_requests(
    connection: Connection, make_handler: Callable[..., Work[Any, Any]], arguments: tuple[Any, ...]
) -> None:
    """Answer requests until the parent closes the connection. This is the main loop of the child process."""
    import traceback

    # Ctrl-C is handled by the server, which then ends this process.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    handler: Work[Any, Any] | None = None
    reply: tuple[str, Any]
    while True:
        try:
            request = connection.recv()
        except EOFError:
            return
        try:
            handler = handler or make_handler(*arguments)
            reply = "answer", handler(request, lambda *progress: connection.send(("progress", progress)))
        except MemoryError:
            reply = "refused", "this machine ran out of memory; try again later, or use smaller files"
        except Exception as error:
            if fault := find_disk_fault(error):
                reply = "disk fault", fault
            elif isinstance(error, UserError):
                reply = "refused", str(error)
            else:
                reply = "failed", traceback.format_exc()
        with suppress(BrokenPipeError):
            connection.send(reply)
