"""Hands the work of a new Python process to a fork of ``tests/fork_server.py``, which has done the imports.

The process stays as a proxy: it passes signals on, ends as the fork ends, and takes the fork with it if it is killed.
"""

import marshal
import os
import signal
import socket
import sys
from contextlib import suppress

ADDRESS = "TESTS_FORK_SERVER"
"""The variable with the server's socket. Without it, a process and all its children are fresh interpreters."""
_KNOWN_PROGRAMS = (
    *("-m faceloom ", "-m faceloom.runtime.child_main "),
    *("-c from multiprocessing.spawn ", "-c from multiprocessing.forkserver "),
)
_RAYS_PROGRAMS = ("ray/_private/workers/default_worker.py", "ray/_private/runtime_env/agent/main.py")


def _program() -> list[str] | None:
    """The command line without Python and its flags, if it may run in a fork."""
    words = sys.orig_argv[1:]
    while words and words[0] in ("-P", "-u", "-B"):
        words = words[1:]
    line = " ".join(words[:2]) + " "
    known = line.startswith(_KNOWN_PROGRAMS)
    return words if known or (words and words[0].endswith(_RAYS_PROGRAMS)) else None


def hand_over() -> None:
    """Returns only if this process must do its work itself."""
    if (program := _program()) is None:
        return
    inherited = []
    for number in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208 - pathlib is slow to import
        with suppress(OSError):  # the listing's own
            os.fstat(number)
            inherited.append(number)
    request = (program, inherited, dict(os.environ), sys.path, sys.flags.safe_path, sys.orig_argv)
    folder, (lifeline, held) = os.open(".", os.O_PATH), os.pipe()
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as server:
        server.connect(os.environ[ADDRESS])
        socket.send_fds(server, [marshal.dumps(request)], [folder, lifeline, *inherited])
        if fork := server.recv(32):
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1):
                signal.signal(number, lambda number, _: _pass_on(number, int(fork)))
            _exit_with(int(server.recv(32) or 1))
    for number in (folder, lifeline, held):
        os.close(number)


def _pass_on(number: int, fork: int) -> None:
    with suppress(ProcessLookupError):
        os.kill(fork, number)


def _exit_with(code: int) -> None:
    """A negative ``code`` is a signal."""
    if code < 0:
        with suppress(OSError):  # SIGKILL has no handler
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    os._exit(code)
