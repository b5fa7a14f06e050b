"""Find the nodes that a Ray cluster has lost, and report them by host name.

Ray's head keeps a record of each node that has ever joined. A node that is started again gets a new record. Ray's own
message about a dead node has only an id and an address, and reaches only the commands that are connected at the time.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from logging import getLogger
from typing import Any, NamedTuple

from faceloom.host.messages.wait_reasons import set_wait_reason
from faceloom.runtime.lazy_ray import ray
from faceloom.runtime.logs import NOTE

logger = getLogger(__name__)

_POLL_INTERVAL_S = 2.0
_QUERY_TIMEOUT_S = 10.0
_RECENT_S = 600.0
"""A node that was lost up to this long ago still concerns a command that starts now."""
_RESTART_S = 90.0
"""How long after its death a node may still be restarting."""


class NodeRecord(NamedTuple):
    """What Ray's head knows about a node.

    Attributes:
        name: The name that the node was started with, such as Slurm's, or an empty string.
        is_lost: Whether it is gone, and the autoscaler did not remove it for being idle.
        has_crashed: Whether it is gone without having been told to stop.
        cause: Ray's explanation of its end.
        ended_at: When it ended, in seconds since the epoch.
        session_folder: The folder on the node that contains ``logs``.
    """

    id: str
    host: str
    name: str
    num_gpus: float
    is_alive: bool
    is_lost: bool
    has_crashed: bool
    cause: str
    ended_at: float
    session_folder: str

    @property
    def label(self) -> str:
        """The node's host name for a message, with its own name if that differs."""
        return format_node_label(self.host, self.name)

    def describe_logs(self) -> str:
        """Return a clause that says where the node's logs are."""
        return f"its logs are in {self.session_folder}/logs there"


def format_node_label(host: str, name: str) -> str:
    """Return a host name, followed by the name of the node on it unless that adds nothing."""
    return host if name in ("", host, host.partition(".")[0]) else f"{host} ({name})"


def read_node_records(gcs_client: Any, timeout_s: float = _QUERY_TIMEOUT_S) -> list[NodeRecord]:
    """Ask Ray's head for all nodes, dead or alive, in the order in which they joined.

    ``ray.nodes()`` is not used because it omits the resources of dead nodes, and needs a connected driver.
    """
    from ray.core.generated.common_pb2 import NodeDeathInfo

    records = []
    for info in sorted(gcs_client.get_all_node_info(timeout=timeout_s).values(), key=lambda info: info.start_time_ms):
        is_alive = info.state == info.ALIVE
        reason = info.death_info.reason
        record = NodeRecord(
            id=info.node_id.hex(),
            host=info.node_manager_hostname,
            name="" if info.node_name == info.node_manager_address else info.node_name,  # The default is the address.
            num_gpus=info.resources_total.get("GPU", 0.0),
            is_alive=is_alive,
            is_lost=not is_alive and reason != NodeDeathInfo.AUTOSCALER_DRAIN_IDLE,
            has_crashed=not is_alive and reason == NodeDeathInfo.UNEXPECTED_TERMINATION,
            cause=info.death_info.reason_message.partition("\n")[0].strip(" ."),
            ended_at=info.end_time_ms / 1000,
            session_folder=info.session_dir,
        )
        records.append(record)
    return records


def list_lost_gpu_nodes() -> list[NodeRecord]:
    """Return the lost nodes that had GPUs, if this process is connected to a cluster that has no GPU left.

    The list is also empty if the last GPUs were given up on purpose: if the autoscaler removed their node, or if it was
    told to stop a while ago.
    """
    gpu_nodes = [record for record in _read_connected_records() if record.num_gpus]
    if not gpu_nodes or any(record.is_alive for record in gpu_nodes):
        return []
    last_node = max(gpu_nodes, key=lambda record: record.ended_at)
    is_accident = last_node.has_crashed or (last_node.is_lost and time.time() - last_node.ended_at < _RECENT_S)
    return [record for record in gpu_nodes if record.is_lost] if is_accident else []


def wait_for_lost_gpu_nodes() -> None:
    """If the cluster has just lost its last GPUs, wait a little for a node with GPUs to join."""
    lost_nodes = list_lost_gpu_nodes()
    ended_at = max((record.ended_at for record in lost_nodes), default=0.0)
    wait_s = min(_RESTART_S, ended_at + _RESTART_S - time.time())  # The head's clock may be ahead of this one.
    if wait_s <= 0:
        return
    hosts = ", ".join(sorted({record.label for record in lost_nodes}))
    message = f"waiting for {hosts} to rejoin the cluster, because no other node has a GPU"
    logger.log(NOTE, message)
    deadline = time.monotonic() + wait_s
    set_wait_reason(__name__, message)
    try:
        while time.monotonic() < deadline and list_lost_gpu_nodes():
            time.sleep(_POLL_INTERVAL_S)
    finally:
        set_wait_reason(__name__, None)


@contextmanager
def report_lost_nodes() -> Iterator[None]:
    """Log a warning for each node that is lost during the block, or that crashed shortly before it.

    A thread watches the connected cluster, because the command may be waiting for the very node that has died.
    """
    connection = _find_gcs_client()
    is_over = threading.Event()

    # Do not report the nodes that were stopped before the command began, or that crashed long ago.
    handled_ids = {
        record.id
        for record in _read_connected_records()
        if not record.is_alive and not (record.has_crashed and time.time() - record.ended_at < _RECENT_S)
    }

    def report() -> None:
        is_same_cluster = _find_gcs_client() is connection
        for record in _read_connected_records() if is_same_cluster else ():
            if record.is_lost and record.id not in handled_ids:
                handled_ids.add(record.id)
                logger.warning(
                    "the node %s %s: %s; %s",
                    record.label,
                    "has died" if record.has_crashed else "was stopped",
                    record.cause or "Ray reports no reason",
                    record.describe_logs(),
                    extra={"node": record.id},
                )

    def watch() -> None:
        while not is_over.wait(_POLL_INTERVAL_S):
            report()

    report()
    thread = threading.Thread(target=watch, name="lost nodes", daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
        report()


def _read_connected_records() -> list[NodeRecord]:
    """Return the nodes of the cluster to which this process is connected, or an empty list if no head answers."""
    if gcs_client := _find_gcs_client():
        with suppress(ray.exceptions.RayError):
            return read_node_records(gcs_client)
    return []


def _find_gcs_client() -> Any:
    """Return this process's connection to Ray's head, or None if it has none."""
    if not ray.is_initialized():
        return None
    from ray._private.worker import global_worker

    return getattr(global_worker, "gcs_client", None)
