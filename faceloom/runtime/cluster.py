"""The Ray cluster of a run: an existing one that it joins, or a new one on this machine."""

import json
import os
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, chdir, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import ray
from ray._private import ray_constants, services, utils
from ray.exceptions import AuthenticationError

from faceloom.errors import UserError
from faceloom.host._files import MAX_SOCKET_PATH_BYTES
from faceloom.runtime._nodes.closed_node import restrict_node_access
from faceloom.runtime._nodes.lean_node import use_lean_startup
from faceloom.runtime._nodes.node_size import find_limits_ray_misses
from faceloom.runtime._nodes.outside import explain_external_driver, refuse_external_driver
from faceloom.runtime._nodes.slow_start import extend_startup_timeouts

_SOCKET_PATH_SUFFIX = "/session_2026-12-31_23-59-59_999999_4194304/sockets/plasma_store"
_STARTS = 4
_ALLOCATOR = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(64 << 20)}
"""glibc would give the memory of each frame back to the system, and fetch it again page by page. These are the limits that
it reaches by itself once a block of 32 MiB was freed."""
_TUNABLES = (
    "glibc.malloc.hugetlb=1",  # transparent huge pages; none need be reserved
    # The thread cache would give the padding around an aligned frame to small objects. The next frame needs padding, too,
    # so it would not fit into the hole, and the heap would grow frame by frame (glibc bug 14581).
    "glibc.malloc.tcache_count=0",
)


def connect(address: str | None) -> dict[str, float]:
    """Join the cluster at ``address``, or start one on this machine. Returns its resources (CPU, GPU, ...).

    Without ``address``, ``RAY_ADDRESS`` is used, which Ray sets for submitted jobs. Raises :class:`UserError` if there is no
    cluster at the address, if this machine is not one of its nodes, or if none can be started.
    """
    refuse_external_driver(address)
    if not ray.is_initialized():
        # "local", because with None Ray would join the cluster that `ray start` last recorded here, or wait minutes for it.
        address = address or os.environ.get("RAY_ADDRESS") or "local"
        _refuse_dead_address(address)
        # Hide GPUs from actors that reserve none. Otherwise `device: auto` would use a GPU that Ray gives to somebody else.
        hidden = {"RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "1"}
        os.environ.update(hidden)
        # Workers use the driver's models folder if their node has it. Files that are missing there go into the node's cache.
        models = os.environ.get("FACELOOM_MODELS")
        shared = {"FACELOOM_MODELS": os.path.abspath(models)} if models else {}  # noqa: PTH100 - no symlinks resolved
        shared |= {name: os.environ[name] for name in ("FACELOOM_THIRD_PARTY_MODELS",) if name in os.environ}
        shared["PYTHONUTF8"] = "1"  # a node may have another locale, and would then not find files by their names
        shared |= {name: os.environ.get(name, value) for name, value in _ALLOCATOR.items()}
        shared["GLIBC_TUNABLES"] = _merge_tunables(os.environ.get("GLIBC_TUNABLES", ""))
        # Under `uv run`, Ray would pack the project's folder, footage and all, and install it again for the workers.
        if "RAY_ENABLE_UV_RUN_RUNTIME_ENV" not in os.environ:
            ray_constants.RAY_ENABLE_UV_RUN_RUNTIME_ENV = False
        try:
            if address == "local":
                _start_here(hidden | shared)
            else:
                with _own_modules_only():
                    _start(address=address, runtime_env={"env_vars": _unless_of_job(hidden | shared)})
        except AuthenticationError:
            raise UserError(
                f"the Ray cluster at {address} needs its token; copy ~/.ray/auth_token from its head to this machine, or set "
                "RAY_AUTH_TOKEN, and set RAY_AUTH_MODE=token; for a cluster without a token, set RAY_AUTH_MODE=disabled"
            ) from None
        except (ConnectionError, ValueError) as error:
            raise explain_external_driver(address, error) or _no_cluster(address, error) from None
    return dict(ray.cluster_resources())


def _merge_tunables(given: str) -> str:
    """``GLIBC_TUNABLES`` for workers: the ``given`` tunables, and each of ours that they do not name."""
    by_name = {each.partition("=")[0]: each for each in (*_TUNABLES, *given.split(":")) if each}
    return ":".join(by_name.values())


def _start_here(variables: dict[str, str]) -> None:
    """Start a cluster on this machine, whose workers have the environment ``variables``."""
    folders = _folders()
    with (
        extend_startup_timeouts(),
        restrict_node_access(),
        use_lean_startup(variables, Path.cwd()),
        _own_modules_only(),
    ):
        _start(address="local", **folders, **find_limits_ray_misses())


def _unless_of_job(variables: dict[str, str]) -> dict[str, str]:
    """Those ``variables`` that the job which this process belongs to does not set. Ray refuses to have one set twice.

    Workers have the job's, as this process does.
    """
    job = json.loads(os.environ.get("RAY_JOB_CONFIG_JSON_ENV_VAR", "{}"))
    of_job = (job.get("runtime_env") or {}).get("env_vars") or {}
    return {name: value for name, value in variables.items() if name not in of_job}


def _start(**arguments: Any) -> None:
    """``ray.init``, several times if need be: no setting gives a new node more than 30 s to register."""
    for _ in range(_STARTS):
        try:
            with _keeping_sigterm():
                ray.init(include_dashboard=False, log_to_driver=False, logging_level="error", **arguments)
            return
        except Exception as error:
            # Ray has no exception class for this.
            if "timed out during startup" not in str(error):
                raise
    raise UserError(
        f"Ray did not start on this machine within 30 s, {_STARTS} times in a row, probably because its processors or disks "
        "are busy; try again later, or join a running cluster with --address HOST:PORT"
    )


@contextmanager
def _keeping_sigterm() -> Iterator[None]:
    """If this process handles SIGTERM, keep ``ray.init`` from replacing its handler.

    Ray would set two: one in Python, which exits with code 15, and its native crash handler, which aborts the process.
    ``ray.shutdown`` would then reset the signal to its default.
    """
    handler = signal.getsignal(signal.SIGTERM)
    if not callable(handler) or threading.current_thread() is not threading.main_thread():
        yield
        return
    native = "RAY_DISABLE_FAILURE_SIGNAL_HANDLER"  # not as a variable, which the workers would inherit
    set_handler = utils.set_sigterm_handler
    was_disabled = getattr(ray_constants, native, False)
    utils.set_sigterm_handler = lambda *_: None
    setattr(ray_constants, native, True)
    try:
        yield
    finally:
        utils.set_sigterm_handler = set_handler
        setattr(ray_constants, native, was_disabled)
        signal.signal(signal.SIGTERM, handler)  # for versions of Ray without that switch


def _own_modules_only() -> AbstractContextManager[None]:
    """Keep this process's folder off the workers' ``sys.path``, unless it is on the ``sys.path`` of this process.

    Ray puts the folder in which a driver connects at the front of that path. Workers would then import a ``random.py`` that
    lies there, or another checkout of Faceloom. So the driver connects in a folder without modules.
    """
    on_path = any(Path(entry).resolve() == Path.cwd() for entry in sys.path)
    return nullcontext() if on_path else chdir(sys.prefix)


def _folders() -> dict[str, str]:
    """The arguments that tell Ray where to keep the files of a new cluster.

    Ray would take ``TMPDIR``, and fail if that cannot be written or if the paths of its sockets there are too long. If
    they are, only large objects go there, because it may be the larger disk.
    """
    temporary = tempfile.gettempdir()
    wanted = os.environ.get("RAY_TMPDIR") or temporary
    for folder in (wanted, temporary, "/tmp", "/var/tmp"):  # noqa: S108 - Ray makes a folder of its own there
        ray_folder = Path(folder).absolute() / "ray"
        fits = len(os.fsencode(ray_folder)) + len(_SOCKET_PATH_SUFFIX) <= MAX_SOCKET_PATH_BYTES
        if fits and os.access(ray_folder if ray_folder.exists() else ray_folder.parent, os.W_OK):
            large = {} if folder in (wanted, temporary) else {"object_spilling_directory": temporary}
            return {"_temp_dir": str(ray_folder), **large}
    raise UserError(
        f"Ray cannot keep its files in {wanted}; set RAY_TMPDIR to a folder that can be written and whose path has at most "
        f"{MAX_SOCKET_PATH_BYTES - len(_SOCKET_PATH_SUFFIX) - len('/ray')} characters"
    )


def _refuse_dead_address(address: str) -> None:
    """Raise :class:`UserError` if nothing listens where Ray would dial ``address``. Ray would keep trying for minutes."""
    host, _, port = address.rpartition(":")
    host = host.rpartition("//")[2]
    if not ((host := host.strip("[]")) and port.isdigit()):
        return
    dialled = services.resolve_ip_for_localhost(host)
    if (error := _refusal(dialled, int(port))) is None:
        return
    if dialled != host and _refusal(host, int(port)) is None:
        raise UserError(
            f"Ray cannot use {address}: it dials this machine's address {dialled} instead, and port {port} is open only on "
            f"{host}; a run cannot join through an ssh tunnel, so start it on a node of the cluster, or with: ray job submit"
        )
    raise _no_cluster(address, error)


def _refusal(host: str, port: int) -> Exception | None:
    try:
        socket.create_connection((host, port), timeout=10).close()
    except (OSError, OverflowError) as error:
        return error
    return None


def _no_cluster(address: str, error: Exception) -> UserError:
    # In Ray 2.60, a cluster asks for a token if there is one, but a driver sends it only to clusters that Ray finds itself.
    token = (
        "" if os.environ.get("RAY_AUTH_MODE") else "; if it is running and asks for a token, set RAY_AUTH_MODE=token"
    )
    # Ray 2.52 makes a token only in this mode, and 2.61 starts no head without one.
    start = "export RAY_AUTH_MODE=token; ray get-auth-token --generate; ray start --head"
    return UserError(f"no Ray cluster at {address}: {error}{token}; start one with: {start}")
