"""Run a Ray node for one job on a machine that other jobs use too. It has its own ports and folder, and stops only
itself.

``ray start`` is not suitable, because it has fixed ports, and gives up on a machine that imports slowly (see
:mod:`faceloom.runtime.nodes.slow_start`).
"""

import os
import shutil
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil
from ray._private import services
from ray._private.node import Node
from ray._private.parameter import RayParams
from ray._raylet import GcsClient  # type: ignore[attr-defined,unused-ignore]
from ray.exceptions import RayError, RpcError

from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.files import MAX_SOCKET_PATH_BYTES
from faceloom.host.gpu.visibility import read_visible_ids
from faceloom.runtime.cluster import SOCKET_PATH_SUFFIX
from faceloom.runtime.nodes.losses import NodeRecord, format_node_label, read_node_records
from faceloom.runtime.nodes.node_size import divide_node_memory
from faceloom.runtime.nodes.slow_start import extend_startup_timeouts

_CONNECT_TIMEOUT_S = 10
_QUERY_TIMEOUT_S = 60
_ABANDONED_NAMESPACE = b"faceloom abandoned nodes"
"""The part of the head's key-value store whose keys are the names of the nodes that have given up."""


class _NodeWithoutDashboard(Node):  # type: ignore[misc,unused-ignore]
    """A Ray node that does not start the dashboard's server."""

    def start_api_server(self, **_: object) -> None:
        """Do nothing. With ``include_dashboard=False``, Ray would still start the server, for usage reports."""


class JobNode:
    """A context manager that runs a Ray node, either as a head or as a member of an existing cluster.

    The node offers the cores and memory that this process may use, and the GPUs in ``CUDA_VISIBLE_DEVICES``. Its name
    is ``SLURMD_NODENAME``. Entering raises :class:`UserError` if it does not start. Leaving kills all descendants of
    this process.

    Args:
        port: The port on which a head listens.
        head: The address of the cluster to join. Without it, the node is a head.
        ip: The address at which other nodes reach this one. By default, Ray chooses it.
    """

    def __init__(self, *, port: int | None = None, head: str | None = None, ip: str | None = None) -> None:
        self._port = port
        self._head = head
        self._ip = ip
        self._keeps_logs = False

    def __enter__(self) -> "JobNode":
        with ExitStack() as undo:
            self._folder = tempfile.mkdtemp(prefix="ray-", dir=_choose_temp_folder())
            undo.callback(self._remove_folder)
            spill_folder = undo.enter_context(tempfile.TemporaryDirectory(prefix="ray-", ignore_cleanup_errors=True))
            undo.callback(_kill_descendants)
            try:
                self._node = self._start_node(spill_folder)
            except Exception as error:  # Ray raises plain exceptions.
                self.keep_logs()
                raise UserError(f"Ray did not start on {describe_this_node()}: {error}") from None
            self._undo = undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._undo.close()

    @property
    def address(self) -> str:
        """The address of the cluster."""
        return str(self._node.address)

    def describe_death(self) -> str | None:
        """Return which of this node's processes has ended and how, or None if all are running."""
        for name, process in self._node.dead_processes():
            code = process.returncode
            return f"its {name} ended with " + (f"signal {-code}" if code < 0 else f"exit code {code}")
        return None

    def list_cluster_nodes(self) -> list[NodeRecord]:
        """Return all nodes that have ever joined, or raise :class:`UserError` if the head does not answer."""
        with self._ask_head() as client:
            return read_node_records(client, _QUERY_TIMEOUT_S)

    def list_abandoned_nodes(self) -> set[str]:
        """Return the names of the nodes that have called :func:`abandon_node`."""
        with self._ask_head() as client:
            return {key.decode() for key in client.internal_kv_keys(b"", _ABANDONED_NAMESPACE, _QUERY_TIMEOUT_S)}

    def keep_logs(self) -> None:
        """Keep the node's logs when the block ends, copy them to the working folder, and print both locations."""
        self._keeps_logs = True

    @contextmanager
    def _ask_head(self) -> Iterator[GcsClient]:
        """Yield a client of the cluster's head, and raise :class:`UserError` if the head does not answer it."""
        try:
            yield self._node.get_gcs_client()
        except RpcError as error:
            raise UserError(f"the Ray head node at {self.address} does not respond: {error}") from None

    def _start_node(self, spill_folder: str) -> Node:
        """Start the node's processes, with ``spill_folder`` for objects that do not fit into memory."""
        head = None if self._head is None else services.canonicalize_bootstrap_address(self._head)
        worker_bytes, store_bytes = divide_node_memory()
        # If none of the job's GPUs can be found, offer them anyway. A worker then reports the fault, whereas a node
        # without GPUs would silently give a new dataset the settings for CPUs.
        gpus = machine.gpus() or read_visible_ids() or ()
        parameters = RayParams(
            gcs_address=head,
            gcs_server_port=self._port,
            node_ip_address=self._ip or services.get_node_ip_address(head),
            node_name=os.environ["SLURMD_NODENAME"],
            dashboard_agent_listen_port=0,  # Any free port, as for all others by default.
            include_log_monitor=False,
            no_monitor=True,  # the autoscaler
            temp_dir=self._folder,
            object_spilling_directory=spill_folder,
            num_cpus=machine.cores(),
            num_gpus=len(gpus),
            memory=worker_bytes,
            object_store_memory=store_bytes,
        )
        # With spawn_reaper, the node's processes die with this one. shutdown_at_exit would take over SIGTERM.
        with extend_startup_timeouts():
            return _NodeWithoutDashboard(parameters, head=head is None, shutdown_at_exit=False, spawn_reaper=True)

    def _remove_folder(self) -> None:
        """Delete the node's folder or, if its logs are kept, copy them and print where they are."""
        if not self._keeps_logs:
            shutil.rmtree(self._folder, ignore_errors=True)
            return
        logs = f"{self._folder}/session_latest/logs"
        copy = _copy_logs(logs)
        copy_text = f", with a copy in {copy}" if copy else ""
        sys.stderr.write(f"Ray's logs are in {logs} on {describe_this_node()}{copy_text}\n")


def abandon_node(head: str) -> None:
    """Tell the head at the address ``head`` not to wait for this node, which may never have been able to join."""
    name = os.environ["SLURMD_NODENAME"].encode()
    with suppress(RayError):
        GcsClient(head).internal_kv_put(name, b"1", True, _ABANDONED_NAMESPACE, _CONNECT_TIMEOUT_S)


def describe_this_node() -> str:
    """Return this machine's host name for a message, with Slurm's name for the node if that differs."""
    return format_node_label(socket.gethostname(), os.environ["SLURMD_NODENAME"])


def _copy_logs(logs: str) -> str | None:
    """Copy a folder of logs to a new folder beside the job's output, and return its path, or None if that fails.

    Many clusters empty a node's temporary folder when the job ends, and let nobody log in there without a job.
    """
    if not Path(logs).is_dir():
        return None
    prefix = f"slurm-{os.environ.get('SLURM_JOB_ID', 'job')}-{os.environ['SLURMD_NODENAME']}-logs-"
    try:
        return str(shutil.copytree(logs, tempfile.mkdtemp(prefix=prefix, dir=Path.cwd()), dirs_exist_ok=True))
    except OSError:
        return None


def is_connection_refused(address: tuple[str, int]) -> bool | None:
    """Return True if a connection to ``address`` is refused, False if it is accepted, and None if the host is
    unreachable.
    """
    try:
        # Try only one address. If the host has several, another one's error could hide the refusal.
        socket.create_connection((socket.gethostbyname(address[0]), address[1]), timeout=_CONNECT_TIMEOUT_S).close()
    except ConnectionRefusedError:
        return True
    except OSError:
        return None
    return False


def _kill_descendants() -> None:
    """Kill all descendants of this process, and wait briefly for them to end.

    Ray would kill only its own children, so an agent that is still starting would live on and recreate its folder.
    """
    processes = psutil.Process().children(recursive=True)
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    psutil.wait_procs(processes, timeout=5)


def _choose_temp_folder() -> str:
    """Return the folder for temporary files, or ``/tmp`` if the paths of Ray's sockets would be too long there."""
    folder = tempfile.gettempdir()

    # The digits stand for the eight random characters that `mkdtemp` adds, and the suffix is what Ray appends.
    is_short_enough = len(os.fsencode(f"{folder}/ray-12345678{SOCKET_PATH_SUFFIX}")) <= MAX_SOCKET_PATH_BYTES
    return folder if is_short_enough else "/tmp"  # noqa: S108 - the node makes a folder of its own there
