"""Start a child process, talk to it, notice its death and end it.

Every worker that does not run on Ray is a :class:`Child`. It is a new interpreter, so it inherits no lock, thread or
random state, and it never imports the user's script. ``child_main.py`` is the program that it runs.
"""

import os
import signal
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, Pipe
from typing import IO, Any

from faceloom.host.child_process import duplicate_for_child
from faceloom.runtime import child_main

_TAIL_BYTES = 300
"""How much of a quiet child's output is kept, in order to find its last line."""
_PIPE_BYTES = 1 << 16
_EXIT_WAIT_S = 1.0
"""How long a child whose connection has closed may take to exit."""
_OUTPUT_WAIT_S = 5.0
"""How long to wait for the end of a dead child's output. It never comes if the child has started a daemon."""

_lifelines: weakref.WeakSet[Connection] = weakref.WeakSet()
"""The write end of one pipe per child. A child ends itself when its pipe is closed, as happens if this process dies."""


class Child:
    """A new process that runs ``serve(connection, *arguments)``.

    Ctrl-C in a terminal does not reach it. Together with all processes that it has started, it ends when this object is
    freed or this process ends. Even a worker of a ``DataLoader``, which ``multiprocessing`` forbids to have children,
    may create one.

    Args:
        serve: A function of an importable module. The arguments must be picklable.
        variables: Additional environment variables.
        is_quiet: Drop the child's standard error, except for what :meth:`describe_death` quotes, and send its standard
            output to this process's standard error. Otherwise the child shares both streams with this process.

    Attributes:
        connection: This process's end of the connection. When the child dies, for whatever reason, using it raises
            :class:`EOFError` or :class:`OSError`.
    """

    def __init__(
        self,
        serve: Callable[..., None],
        *arguments: Any,
        variables: Mapping[str, str] | None = None,
        is_quiet: bool = False,
    ) -> None:
        # If the child's ends stayed open here, its death would go unnoticed.
        with ExitStack() as child_ends:
            self.connection, child_connection = Pipe()
            child_lifeline, self._lifeline = Pipe(duplex=False)
            self._reports, child_reports = Pipe(duplex=False)
            _lifelines.add(self._lifeline)
            descriptors = []
            for end in (child_connection, child_lifeline, child_reports):
                with end:
                    descriptors.append(duplicate_for_child(end.fileno()))
                child_ends.callback(os.close, descriptors[-1])
            self._process = _start_interpreter(descriptors, variables or {}, is_quiet)

        self._kill_group = weakref.finalize(self, _kill_group, self._process, os.getpid())
        self._output = _OutputTail(self._process.stderr) if self._process.stderr else None
        self._num_reports = 0
        self._pipes_lock = threading.Lock()
        os.set_blocking(self._reports.fileno(), False)
        with suppress(OSError):  # The child is already dead, which the next use of the connection reports.
            self.connection.send((serve, arguments))

    @property
    def is_alive(self) -> bool:
        """Whether the process is still running."""
        return self._process.poll() is None

    @property
    def was_killed(self) -> bool:
        """Whether the process was ended by SIGKILL, which Linux sends if memory runs out. This waits up to a second for
        its end.
        """
        return self._wait_for_exit() == -signal.SIGKILL

    def count_download_reports(self) -> int:
        """Return how often the child has reported the progress of a download. Any thread may call this."""
        with self._pipes_lock, suppress(BlockingIOError):
            if not self._reports.closed:
                self._num_reports += len(os.read(self._reports.fileno(), _PIPE_BYTES))
        return self._num_reports

    def describe_death(self) -> str:
        """Say how the process has ended, with the last line of its dropped output. Call this once its connection fails."""
        self._wait_for_exit()
        code = self.end_process()
        cause = f"signal {-code} ({signal.strsignal(-code)})" if code < 0 else f"exit code {code}"
        last_line = self._output.read_last_line() if self._output else ""
        return f"its process ended with {cause}" + (f", after printing: {last_line}" if last_line else "")

    def end_process(self) -> int:
        """Kill the process and all that it has started, and return its exit code.

        The connection stays open, so another thread may be using it.
        """
        self._kill_group()
        return self._process.wait()

    def kill(self) -> None:
        """Kill the process, whatever it is doing, and close the connection."""
        self.end_process()
        with self._pipes_lock:
            for end in (self.connection, self._lifeline, self._reports):
                end.close()

    def _wait_for_exit(self) -> int | None:
        """Return the exit code, or None if the process does not end soon."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_WAIT_S)
        return self._process.returncode


def _start_interpreter(descriptors: list[int], variables: Mapping[str, str], is_quiet: bool) -> subprocess.Popen[bytes]:
    """Start ``child_main`` in a new process group. It finds modules and decodes file names as this process does."""
    import_path = [*map(os.path.abspath, sys.path), os.environ.get("PYTHONPATH")]
    python_variables = {
        "PYTHONPATH": os.pathsep.join(filter(None, import_path)),
        "PYTHONUTF8": str(sys.flags.utf8_mode),
    }
    # In a process that was started without standard error, descriptor 2 is closed, or belongs to another file.
    own_stderr = 2 if sys.__stderr__ else subprocess.DEVNULL
    return subprocess.Popen(
        [sys.executable, "-P", "-m", child_main.__name__, *map(str, descriptors)],
        bufsize=0,
        stdin=subprocess.DEVNULL,
        stdout=own_stderr if is_quiet else None,
        stderr=subprocess.PIPE if is_quiet else own_stderr,
        env={**os.environ, **python_variables, **variables},
        pass_fds=descriptors,
        process_group=0,
    )


def _kill_group(process: subprocess.Popen[bytes], parent_pid: int) -> None:
    """Kill a child's process group, and wait for the child. Do nothing in a fork of its parent."""
    if os.getpid() == parent_pid:
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal a group of zombies.
            os.killpg(process.pid, signal.SIGKILL)
        process.kill()  # It may have left its group.
        process.wait()


class _OutputTail:
    """The end of what is written to a pipe. A thread reads the pipe all the time, so that no writer blocks."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._tail = b""
        self._thread = threading.Thread(target=self._drain, args=[pipe], name="output", daemon=True)
        self._thread.start()

    def read_last_line(self) -> str:
        """Wait until the writers have closed the pipe, and return its last line that is not blank, if any."""
        self._thread.join(_OUTPUT_WAIT_S)
        lines = self._tail.decode(errors="replace").strip().splitlines()
        return lines[-1] if lines else ""

    def _drain(self, pipe: IO[bytes]) -> None:
        """Read the pipe to its end, and close it."""
        with pipe:
            while chunk := pipe.read(_PIPE_BYTES):
                self._tail = (self._tail + chunk)[-_TAIL_BYTES:]


def _close_lifelines() -> None:
    """Close the lifelines in a fork of this process, such as a data loader's, which would keep the children alive."""
    for lifeline in list(_lifelines):
        lifeline.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_lifelines)
