"""Nodes of Ray on this machine."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import DEFAULT, patch

import pytest
from ray._private import ray_constants
from ray._private.node import Node
from ray.cluster_utils import Cluster

from faceloom.runtime.nodes import lean_node
from faceloom.runtime.nodes.slow_start import extend_startup_timeouts
from tests import STARTUP

_STORE = 100 * 1024 * 1024
# No test reads the metrics or events of these clusters. Nor may Ray kill a worker because other tests fill the memory.
_QUIET = {
    "enable_metrics_collection": False,
    "event_stats": False,
    "task_events_report_interval_ms": 0,
    "memory_monitor_refresh_ms": 0,
}
# Only an exit handler would refer to the node of a stopped Cluster. A fork of Python 3.14 clears these handlers, which frees
# the node's gRPC client and crashes the child. ray.init registers no such handler, so users are not affected.
_NODES: list[Node] = []


@contextmanager
def lean() -> Iterator[None]:
    """Nodes that this process starts lack the server of the dashboard, the autoscaler and the forwarding of logs.

    Faceloom uses none of them, and each is a Python process that imports Ray and then polls.
    """
    unused = dict.fromkeys(("start_api_server", "start_monitor", "start_log_monitor"), DEFAULT)
    with (
        patch.multiple(Node, **unused),
        patch.object(ray_constants, "SETUP_WORKER_FILENAME", str(STARTUP / "setup_worker.py")),
    ):
        yield


def add_node(cluster: Cluster, cpus: float, **more: object) -> object:
    """Add a node to ``cluster``, as patiently and as lean as the product starts its own. The first one is the head."""
    if cluster.head_node is None:
        more["_system_config"] = _QUIET | more.get("_system_config", {})
    for _ in range(4):
        try:
            quiet = patch.dict(os.environ, REPORTER_UPDATE_INTERVAL_MS="3600000")
            with extend_startup_timeouts(), lean(), lean_node.use_lean_startup({}), quiet:
                _NODES.append(cluster.add_node(num_cpus=cpus, object_store_memory=_STORE, **more))
                return _NODES[-1]
        except Exception as error:
            if "timed out during startup" not in str(error):
                raise
    pytest.fail("no node of Ray starts on this machine")
