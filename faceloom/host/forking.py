"""Fork this process where that is safe, and set up a child process so that it lives no longer than its parent.

A fork inherits its parent's imports, which take seconds. It also inherits the state of threads that no longer exist,
and shares the positions in open files. So a process is forked only if it runs Faceloom's own command on Linux, and has
not used a GPU. The command may import a user's plug-in, such as a measure (*foreign* code). If that sets up state which
a fork would share or lose, later forks are ruled out, and :func:`can_fork` returns False.
"""

import ctypes
import gc
import logging
import os
import signal
import sys
import threading
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from faceloom.host.import_effects import may_have_import_effects
from faceloom.host.system import MACOS

_MALLOPT_PARAMETERS = {"MALLOC_TRIM_THRESHOLD_": -1, "MALLOC_MMAP_THRESHOLD_": -3}
"""The number by which ``mallopt`` knows each variable that glibc reads when a process starts."""
_OPENBLAS_SETTERS = ("scipy_openblas_set_num_threads64_", "scipy_openblas_set_num_threads", "openblas_set_num_threads")
"""The names of one function in the builds of OpenBLAS that come with NumPy, with SciPy, and with the system."""
_GPU_DEVICES = (" /dev/nvidia", " /dev/dxg", " /dev/kfd")
"""The device files that CUDA and ROCm keep open. Neither library works in a fork of a process that has used it. The
leading space matches the start of the path in a name from :func:`_list_threads_and_files`.
"""

_can_fork = False


def allow_forks() -> None:
    """Allow forks on Linux. Call this only in a process that runs Faceloom's command, and not a user's program."""
    global _can_fork
    _can_fork = not MACOS and Path("/proc/self/task").is_dir()


def can_fork() -> bool:
    """Return whether :func:`fork` is safe."""
    return _can_fork and not any(device in name for name in _list_threads_and_files() for device in _GPU_DEVICES)


@contextmanager
def watch_foreign_code() -> Iterator[None]:
    """Rule out forks if the user's code in the block starts a thread, or leaves a file open."""
    global _can_fork
    if not _can_fork:
        yield
        return
    earlier_state = _list_threads_and_files()
    try:
        yield
    finally:
        _can_fork = _can_fork and _list_threads_and_files() <= earlier_state


def check_foreign_files(files: Mapping[str, Path]) -> None:
    """Rule out forks if importing the user's modules may set up state.

    A new process would set it up again when it imports them, but a fork does not. A fork would thus lack a random seed
    or a per-thread setting, and would share a scratch file or a generator with the other workers.

    Args:
        files: Maps the name of each module to its file.
    """
    global _can_fork
    _can_fork = _can_fork and not may_have_import_effects(files)


def _list_threads_and_files() -> set[str]:
    """Return a name for each thread of this process, including native ones, and for each of its open files."""
    names = {thread.name for thread in Path("/proc/self/task").iterdir()}
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # The listing's own descriptor is closed by now.
            names.add(f"{descriptor.name} {descriptor.readlink()}")
    return names


def fork(main: Callable[[], None], variables: dict[str, str]) -> int:
    """Run ``main`` in a fork that resembles a new process with these environment variables, and return its id.

    Call this in a new thread. OpenMP keeps a pool of workers for each thread that has used it. These workers do not
    exist in a fork, so a fork of such a thread would wait for them forever.
    """
    # Setting one thread ends OpenCV's pool, whose threads the fork would otherwise wait for.
    cv2 = sys.modules.get("cv2")
    num_cv2_threads = cv2.getNumThreads() if cv2 else 0
    if cv2:
        cv2.setNumThreads(1)
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # Python warns of any other thread.
        pid = os.fork()
    if not pid:
        try:
            _forget_parent()
            _apply_variables(variables)
            main()
        finally:
            os._exit(1)  # The exit handlers would remove the parent's files.
    if cv2:
        cv2.setNumThreads(num_cv2_threads)
    return pid


def _forget_parent() -> None:
    """Drop the parent's signal handlers, log handlers and random state in a fork."""
    gc.freeze()  # A collection would finalise the parent's objects, and copy their pages.
    for number in signal.valid_signals():
        if callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    for logger in (logging.getLogger(), logging.getLogger("faceloom")):
        logger.handlers = []
    if random := sys.modules.get("numpy.random"):
        random.seed()


def _apply_variables(variables: dict[str, str]) -> None:
    """Set environment variables in a fork, and pass them on to the libraries that have already read theirs."""
    os.environ.update(variables)
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):  # Only glibc has it.
        for name in variables.keys() & _MALLOPT_PARAMETERS.keys():
            mallopt(_MALLOPT_PARAMETERS[name], int(variables[name]))
    if not (threads_text := variables.get("OMP_NUM_THREADS")):
        return

    # Give torch and each loaded OpenBLAS the number of threads that a new process would have, because it may change the
    # last bits of a result.
    if torch := sys.modules.get("torch"):
        torch.set_num_threads(int(threads_text))
    mappings = Path("/proc/self/maps").read_text("utf-8", "surrogateescape").splitlines()
    for path in {line.split(maxsplit=5)[-1] for line in mappings if "openblas" in line.rpartition("/")[2]}:
        library = ctypes.CDLL(path)
        for name in _OPENBLAS_SETTERS:
            if hasattr(library, name):
                library[name](int(threads_text))


def die_with_parent(lifeline: int) -> None:
    """Make this process lead a new process group, which is killed once the parent's end of a pipe is closed.

    Ctrl-C then reaches only the parent.

    Args:
        lifeline: The reading end of the pipe. Nothing is ever written to it.
    """
    import fcntl  # Windows lacks it

    if os.getpgrp() != os.getpid():
        os.setpgid(0, 0)
    if not MACOS:  # The kernel sends this signal even while native code holds the GIL.
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)

    def kill_group_at_end() -> None:
        os.read(lifeline, 1)
        os.killpg(0, signal.SIGKILL)

    # The read returns once the parent's end is closed. macOS relies on this thread alone. Linux needs it only if the
    # parent died before the signal above was set up.
    threading.Thread(target=kill_group_at_end, name="lifeline", daemon=True).start()


def volunteer_for_oom_killer() -> None:
    """Make Linux kill this process before its parent if the machine runs out of memory."""
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_bytes(b"1000")


def name_process(name: str) -> None:
    """Set the name under which ``top`` lists this process on Linux, which keeps 15 bytes of it."""
    with suppress(OSError):
        Path("/proc/self/comm").write_bytes(name.encode())
