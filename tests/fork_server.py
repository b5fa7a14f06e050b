"""A plugin: with ``--fork-server``, commands, Ray's workers and spawned processes are forks of one process.

Hundreds of them would each import Faceloom and often torch. ``startup/fork_client.py`` asks for a fork, which gets the
arguments, variables, folder and open files of the process that asks. It is no child of that process, and all forks have one
hash seed. So tests of imports and of kills use fresh interpreters.
"""

import atexit
import ctypes
import fcntl
import gc
import io
import marshal
import os
import pkgutil
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

from tests.startup import probes
from tests.startup.fork_client import ADDRESS

_IMPORTED = (
    *("aiohttp.web", "google.protobuf.json_format", "jsonschema", "msgpack", "requests"),  # for Ray
    *("pandas", "pyarrow.dataset", "scipy.ndimage", "scipy.optimize", "scipy.signal", "scipy.spatial", "scipy.special"),
    *("torchvision", "transformers.models.siglip.modeling_siglip", "transformers.models.whisper.modeling_whisper"),
)
_READ_AT_START = ("HF_", "HOME", "XDG_", "LANG", "LC_", "GLIBC_TUNABLES", "PYTHONHASHSEED", "PYTHONIOENCODING")
"""A process in which these variables differ from the server's gets no fork."""
_MOST_FILES = 200
_PIDFD_OPEN = 434  # Pythons that are built for old kernels, such as conda-forge's, lack os.pidfd_open


@pytest.fixture
def _fresh_interpreters(monkeypatch):
    """For a test of how processes start, or one that stops them by their ids."""
    monkeypatch.delenv(ADDRESS, raising=False)


@pytest.fixture(scope="module", autouse=True)
def _same_variables():
    """Without forks, all later tests of this process would still pass, but slowly."""
    before = _read_at_start(os.environ)
    yield
    changed = {name for name, _ in before.items() ^ _read_at_start(os.environ).items()}
    if changed:
        pytest.fail(f"this file left {', '.join(sorted(changed))} changed, so later tests get no forks")


def pytest_addoption(parser):
    parser.addoption("--fork-server", action="store_true", help="import once for all processes; worth it in long runs")


def pytest_configure(config):
    if not config.option.fork_server or hasattr(config, "workerinput"):
        return
    address = os.environ[ADDRESS] = f"{tempfile.mkdtemp()}/forks"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(address)
        listener.listen()
        line = [sys.executable, "-u", "-m", __name__, str(listener.fileno())]
        server = subprocess.Popen(line, cwd=config.rootpath, stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
    # Closing the pipe is not enough: the forked workers of a failed test may still hold it.
    config.add_cleanup(lambda: server.communicate(b"\n"))


def serve(listener: socket.socket) -> None:
    """Answer each request with the id of a fork, and later with its exit code. Ends when its input is readable."""
    own = _read_at_start(os.environ)
    _import_all()
    _hash_models()
    gc.freeze()  # a collection would walk through, and so copy, all that was imported
    running = {}
    while sys.stdin not in (ready := select.select([sys.stdin, listener, *running], [], [])[0]):
        for ended in running.keys() & ready:
            fork, client = running.pop(ended)
            os.close(ended)
            with client, suppress(ConnectionError):
                client.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(fork, 0)[1]))
        if listener not in ready:
            continue
        client, _ = listener.accept()
        message, files, *_ = socket.recv_fds(client, 1 << 20, _MOST_FILES)
        request = message and marshal.loads(message)  # noqa: S302 - only this user can reach the socket
        if not request or _read_at_start(request[2]) != own:
            client.close()
        elif fork := os.fork():
            running[ctypes.CDLL(None).syscall(_PIDFD_OPEN, fork, 0)] = fork, client
            with suppress(ConnectionError):
                client.send(b"%d" % fork)
        else:
            _become(files, *request)
        for number in files:
            os.close(number)


def _import_all() -> None:
    """All but Ray, whose library reads the ids of job and node from the environment when it is loaded."""
    sys.modules["ray"] = None
    ours = (each.name for each in pkgutil.walk_packages(import_module("faceloom").__path__, "faceloom."))
    for name in (*_IMPORTED, *(name for name in ours if not name.endswith("__main__"))):
        with suppress(ModuleNotFoundError):
            import_module(name)
    del sys.modules["ray"]
    del sys.modules["faceloom.runtime.child_main"]  # runpy warns about a program that has been imported
    import_module("tests.remembering").install()


def _hash_models() -> None:
    """A process hashes each model that it loads, unless it has done so since the file last changed. Forks inherit that."""
    models = import_module("faceloom.weights.models")
    for model in models.files().values():
        with suppress(FileNotFoundError):
            models.file_sha256(models.cache_folder() / model.file)


def _read_at_start(variables) -> dict[str, str]:
    read = {name: value for name, value in variables.items() if name.startswith(_READ_AT_START)}
    read.pop("HF_HUB_DISABLE_TELEMETRY", None)  # Gradio changes our "1" to "True", for good
    # Faceloom adds tunables for Ray's workers. Only a test that clears them needs a fresh interpreter.
    return read | {"GLIBC_TUNABLES": str("trim_threshold" in read.get("GLIBC_TUNABLES", ""))}


def _become(files, program, numbers, variables, path, safe_path, line) -> None:
    """Run ``program`` as the client would have, and exit."""
    code = 1
    try:
        os.setsid()  # Ray kills a worker's whole group
        _take_files(files, numbers)
        _reopen_output()
        os.environ.clear()
        os.environ.update(variables)
        if probes.HITS in variables:
            probes.attach()
        sys.path[:], sys.orig_argv, tempfile.tempdir = path, line, None
        sys.modules["numpy"].random.seed()
        sys.modules["torch"].seed()
        _run(program, safe_path)
        code = 0
    except SystemExit as end:
        if isinstance(end.code, int | None):
            code = end.code or 0
        else:
            sys.stderr.write(f"{end.code}\n")
    except BaseException:
        sys.excepthook(*sys.exc_info())
    try:
        # As at Python's own exit, which would go on to free every module.
        threading._shutdown()
        atexit._run_exitfuncs()
    finally:
        os._exit(code)


def _take_files(files: list[int], numbers: list[int]) -> None:
    """Replace the server's open files by the client's, under the same ``numbers``."""
    above = 1 + max(map(int, [*numbers, *(path.name for path in Path("/proc/self/fd").iterdir())]))
    folder, lifeline, *inherited = (fcntl.fcntl(each, fcntl.F_DUPFD_CLOEXEC, above) for each in files)
    os.closerange(0, above)
    os.fchdir(folder)
    os.close(folder)
    for file, number in zip(inherited, numbers, strict=True):
        os.dup2(file, number)
        os.close(file)
    # The kernel kills this process when the client's end of the pipe closes.
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        os.read(lifeline, 1)
        os._exit(1)  # it was closed already


def _reopen_output() -> None:
    """A stream remembers whether its file could seek."""
    for name in ("stdout", "stderr"):
        old = getattr(sys, name)
        file = io.FileIO(old.fileno(), "w", closefd=False)
        setattr(sys, name, io.TextIOWrapper(file, old.encoding, old.errors, write_through=True))


def _run(program: list[str], safe_path: bool) -> None:
    first, *rest = program
    if not safe_path:
        sys.path.insert(0, {"-m": str(Path.cwd()), "-c": ""}.get(first, str(Path(first).parent)))
    sys.argv = [first, *rest[1:]] if first in ("-m", "-c") else program
    main = sys.modules["__main__"] = ModuleType("__main__")
    if first == "-m":
        runpy.run_module(rest[0], run_name="__main__", alter_sys=True)
    elif first == "-c":
        exec(rest[0], vars(main))  # noqa: S102
    else:
        runpy.run_path(first, run_name="__main__")


if __name__ == "__main__":
    serve(socket.socket(fileno=int(sys.argv[1])))
