"""Let Ray start on a busy machine.

A new node starts two agents, which are Python programs with many imports. It waits for them to report their ports, and
gives up after 15 s, which no setting changes (https://github.com/ray-project/ray/issues/65983). If it knows their ports
in advance, it starts at once, and the later waits can be configured.
"""

import os
import secrets
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from inspect import signature
from typing import Any

from ray import _raylet
from ray._private import services

_STARTUP_TIMEOUT_S = 300
_TIMEOUT_VARIABLES = {
    "RAY_gcs_server_port_wait_time_s": str(_STARTUP_TIMEOUT_S),
    "RAY_agent_register_timeout_ms": str(1000 * _STARTUP_TIMEOUT_S),
    "RAY_worker_register_timeout_seconds": str(_STARTUP_TIMEOUT_S),
    "RAY_health_check_timeout_ms": str(1000 * _STARTUP_TIMEOUT_S),
}

_LISTEN_PORT_ARGUMENT = "dashboard_agent_listen_port"
_AGENT_PORT_ARGUMENTS = ("metrics_agent_port", "metrics_export_port", "runtime_env_agent_port", _LISTEN_PORT_ARGUMENT)
# Above the ports of Ray's workers, and below those that Linux hands out: these could be taken before an agent binds them.
_PORTS = range(20_000, 32_768)


@contextmanager
def extend_startup_timeouts() -> Iterator[None]:
    """Make a node that starts within this block wait five minutes for its processes, unless the user's settings say
    otherwise.
    """
    added_variables = {name: value for name, value in _TIMEOUT_VARIABLES.items() if name not in os.environ}
    original_start = services.start_raylet
    os.environ.update(added_variables)
    # ray.init has no arguments for the ports. Ray 2.52 chooses them in advance itself, and has no persist_port.
    if hasattr(_raylet, "persist_port") and {"session_dir", "node_id", *_AGENT_PORT_ARGUMENTS} <= set(
        signature(original_start).parameters
    ):
        services.start_raylet = partial(_start_with_ports, original_start)
    try:
        yield
    finally:
        services.start_raylet = original_start
        for name in added_variables:
            os.environ.pop(name, None)


def _start_with_ports(start_raylet: Any, *arguments: Any, **keywords: Any) -> Any:
    """Call Ray's function that starts a raylet, with free ports chosen in advance for its agents."""
    bound_arguments = signature(start_raylet).bind(*arguments, **keywords).arguments

    # If too few free ports were found, the remaining arguments keep Ray's values.
    ports = dict(zip(_AGENT_PORT_ARGUMENTS, _find_free_ports(len(_AGENT_PORT_ARGUMENTS)), strict=False))
    if _LISTEN_PORT_ARGUMENT in ports:
        # The node reads this port from the agent's file even if it was passed as an argument.
        _raylet.persist_port(  # type: ignore[attr-defined,unused-ignore]
            bound_arguments["session_dir"],
            bound_arguments["node_id"],
            _LISTEN_PORT_ARGUMENT,
            ports[_LISTEN_PORT_ARGUMENT],
        )
    return start_raylet(**bound_arguments | ports)


def _find_free_ports(count: int) -> set[int]:
    """Return ``count`` random ports that are free, or fewer if a hundred attempts do not find enough."""
    free_ports: set[int] = set()
    for _ in range(100):
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("", secrets.choice(_PORTS)))
            free_ports.add(probe.getsockname()[1])
        if len(free_ports) == count:
            break
    return free_ports
