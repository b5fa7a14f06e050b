"""Let Ray start on a busy machine.

A new node starts two agents, which are Python programs with many imports. It waits for them to report their ports, and
gives up after 15 s, which no setting changes (https://github.com/ray-project/ray/issues/65983). If it knows their ports
in advance, it starts at once, and the later waits can be configured. An agent binds its ports only seconds later, and
the node dies if one is taken by then, so the ports are reserved.
"""

import os
import secrets
import socket
import weakref
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from inspect import signature
from typing import Any

from ray import _raylet
from ray._private import services

from faceloom.host.system import MACOS

_STARTUP_TIMEOUT_S = 300
_TIMEOUT_VARIABLES = {
    "RAY_gcs_server_port_wait_time_s": str(_STARTUP_TIMEOUT_S),
    "RAY_agent_register_timeout_ms": str(1000 * _STARTUP_TIMEOUT_S),
    "RAY_worker_register_timeout_seconds": str(_STARTUP_TIMEOUT_S),
    "RAY_health_check_timeout_ms": str(1000 * _STARTUP_TIMEOUT_S),
}

_LISTEN_PORT_ARGUMENT = "dashboard_agent_listen_port"
_AGENT_PORT_ARGUMENTS = ("metrics_agent_port", "metrics_export_port", "runtime_env_agent_port", _LISTEN_PORT_ARGUMENT)
_PORTS = range(20_000, 32_768)
"""The ports for agents. They lie above those of Ray's workers, and below those that systems hand out by default."""
_MAX_PORT_ATTEMPTS = 100


@contextmanager
def extend_startup_timeouts() -> Iterator[None]:
    """Make a node that starts within this block wait five minutes for its processes, unless the user's settings say
    otherwise.
    """
    added_variables = {name: value for name, value in _TIMEOUT_VARIABLES.items() if name not in os.environ}
    original_start = services.start_raylet
    os.environ.update(added_variables)
    # ray.init has no arguments for the ports.
    services.start_raylet = partial(_start_with_ports, original_start)
    try:
        yield
    finally:
        services.start_raylet = original_start
        for name in added_variables:
            os.environ.pop(name, None)


def _start_with_ports(start_raylet: Any, *arguments: Any, **keywords: Any) -> Any:
    """Call Ray's function that starts a raylet, with ports for its agents that stay reserved while the node exists."""
    bound_arguments = signature(start_raylet).bind(*arguments, **keywords).arguments
    with ExitStack() as reservations:
        # If too few free ports are found, the remaining arguments keep Ray's values.
        candidates = (secrets.choice(_PORTS) for _ in range(_MAX_PORT_ATTEMPTS))
        free_ports = (port for port in candidates if _reserve_port(port, reservations))
        ports = dict(zip(_AGENT_PORT_ARGUMENTS, free_ports, strict=False))
        if _LISTEN_PORT_ARGUMENT in ports:
            # The node reads this port from the agent's file even if it was passed as an argument.
            _raylet.persist_port(  # type: ignore[attr-defined,unused-ignore]
                bound_arguments["session_dir"],
                bound_arguments["node_id"],
                _LISTEN_PORT_ARGUMENT,
                ports[_LISTEN_PORT_ARGUMENT],
            )
        bound_arguments |= ports
        raylet = start_raylet(**bound_arguments)

        # Only Linux lets an agent bind a port that is still reserved, so other systems release the ports now.
        if not MACOS:
            weakref.finalize(raylet.process, reservations.pop_all().close)
    return raylet


def _reserve_port(port: int, reservations: ExitStack) -> bool:
    """Reserve a port until ``reservations`` is closed. Return False if it is in use or already reserved.

    The reservation is a socket that is bound but never listens. Linux then gives the port neither to a connection nor
    to a server that asks for any port. A server that names it and sets ``SO_REUSEADDR``, as the agents do, gets it.
    """
    holder = socket.socket()
    try:
        # Set the option only after binding. Otherwise two nodes on one machine could reserve the same port.
        holder.bind(("", port))
    except OSError:
        holder.close()
        return False
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservations.enter_context(holder)
    return True
