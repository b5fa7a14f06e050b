"""A node of Ray for one job on a machine that other jobs use, too: it has its own ports and folder, and stops only itself.

``ray start`` has fixed ports, and gives up on a machine that imports slowly (see :mod:`faceloom.runtime._nodes.slow_start`).
"""

import os
import shutil
import socket
import sys
import tempfile
from contextlib import ExitStack, suppress

from ray._private import services
from ray._private.node import Node
from ray._private.parameter import RayParams
from ray.exceptions import RpcError

from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host._files import MAX_SOCKET_PATH_BYTES
from faceloom.runtime._nodes.node_size import divide_node_memory
from faceloom.runtime._nodes.slow_start import extend_startup_timeouts
from faceloom.runtime.cluster import _SOCKET_PATH_SUFFIX

_ANSWER_S = 10
_NO_GPU = ("", "-1", "NoDevFiles")  # the last is from old versions of Slurm


class _Node(Node):  # type: ignore[misc,unused-ignore]
    def start_api_server(self, **_: object) -> None:
        """No dashboard. With ``include_dashboard=False``, Ray would still start its server, for usage reports."""


class JobNode:
    """Runs during its ``with`` block: as a head that listens on ``port``, or as a member of the cluster at ``head``.

    Other nodes reach it at ``ip``, which Ray chooses by default. It offers the cores and memory that this process may use,
    and the GPUs of ``CUDA_VISIBLE_DEVICES``. Its end is that of all processes that this one has started. Raises
    :class:`UserError` if it does not start.
    """

    def __init__(self, *, port: int | None = None, head: str | None = None, ip: str | None = None) -> None:
        self._port = port
        self._head = head
        self._ip = ip
        self._keeps_logs = False

    def __enter__(self) -> "JobNode":
        with ExitStack() as undo:
            self._folder = tempfile.mkdtemp(prefix="ray-", dir=_short_folder())
            undo.callback(self._remove_folder)
            spilled = undo.enter_context(tempfile.TemporaryDirectory(prefix="ray-", ignore_cleanup_errors=True))
            undo.callback(_kill_descendants)
            try:
                self._node = self._start(spilled)
            except Exception as error:  # Ray raises plain ones
                self.keep_logs()
                raise UserError(f"Ray did not start on {socket.gethostname()}: {error}") from None
            self._undo = undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._undo.close()

    @property
    def address(self) -> str:
        """The address of the cluster."""
        return str(self._node.address)

    def cluster_size(self) -> int:
        """The number of nodes that have joined. Raises :class:`UserError` if the head does not answer."""
        try:
            return len(self._node.get_gcs_client().get_all_node_info(timeout=6 * _ANSWER_S))
        except RpcError as error:
            raise UserError(f"Ray's head at {self.address} does not answer: {error}") from None

    def keep_logs(self) -> None:
        """Keep the node's folder at the end, and print where it is."""
        self._keeps_logs = True

    def _start(self, spilled: str) -> Node:
        head = None if self._head is None else services.canonicalize_bootstrap_address(self._head)
        memory, store = divide_node_memory()
        gpus = [gpu for gpu in os.environ.get("CUDA_VISIBLE_DEVICES", "").split(",") if gpu not in _NO_GPU]
        parameters = RayParams(
            gcs_address=head,
            gcs_server_port=self._port,
            node_ip_address=self._ip or services.get_node_ip_address(head),
            dashboard_agent_listen_port=0,  # a free one, as all others are by default
            include_log_monitor=False,
            no_monitor=True,  # the autoscaler
            temp_dir=self._folder,
            object_spilling_directory=spilled,
            num_cpus=machine.cores(),
            num_gpus=len(gpus),
            memory=memory,
            object_store_memory=store,
        )
        # With spawn_reaper, the node's processes die with this one. shutdown_at_exit would take over SIGTERM.
        with extend_startup_timeouts():
            return _Node(parameters, head=head is None, shutdown_at_exit=False, spawn_reaper=True)

    def _remove_folder(self) -> None:
        if self._keeps_logs:
            sys.stderr.write(f"Ray's logs are in {self._folder}/session_latest/logs on {socket.gethostname()}\n")
        else:
            shutil.rmtree(self._folder, ignore_errors=True)


def is_connection_refused(address: tuple[str, int]) -> bool | None:
    """Whether the machine at ``address`` says that nothing listens there. None if it cannot be reached."""
    try:
        # One address only: of a host with several, another one's error could hide the refusal.
        socket.create_connection((socket.gethostbyname(address[0]), address[1]), timeout=_ANSWER_S).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        return None
    return False


def _kill_descendants() -> None:
    """Ray would kill only its own children. An agent that is still starting would live on, and make its folder again."""
    import psutil  # Ray has put its own copy on the path

    processes = psutil.Process().children(recursive=True)
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    psutil.wait_procs(processes, timeout=5)


def _short_folder() -> str:
    """The folder for temporary files, unless the paths of Ray's sockets would be too long there."""
    folder = tempfile.gettempdir()
    fits = len(os.fsencode(f"{folder}/ray-12345678{_SOCKET_PATH_SUFFIX}")) <= MAX_SOCKET_PATH_BYTES
    return folder if fits else "/tmp"  # noqa: S108 - the node makes a folder of its own there
