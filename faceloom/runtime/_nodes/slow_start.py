"""Lets Ray start on a busy machine.

A new node starts two agents, which are Python programs with many imports. It waits for them to report their ports, and gives
up after 15 s, which no setting changes (https://github.com/ray-project/ray/issues/65983). If it knows their ports in advance,
it starts at once, and the later waits have settings.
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

_PATIENCE_S = 300
_TIMEOUTS = {
    "RAY_gcs_server_port_wait_time_s": str(_PATIENCE_S),
    "RAY_agent_register_timeout_ms": str(1000 * _PATIENCE_S),
    "RAY_worker_register_timeout_seconds": str(_PATIENCE_S),
    "RAY_health_check_timeout_ms": str(1000 * _PATIENCE_S),
}

_LISTEN = "dashboard_agent_listen_port"
_AGENTS = ("metrics_agent_port", "metrics_export_port", "runtime_env_agent_port", _LISTEN)
# Above the ports of Ray's workers, and below those that Linux hands out: these could be taken before an agent binds them.
_PORTS = range(20_000, 32_768)


@contextmanager
def extend_startup_timeouts() -> Iterator[None]:
    """A node that starts within this block waits five minutes for its processes, unless the user's settings say otherwise."""
    unset = {name: value for name, value in _TIMEOUTS.items() if name not in os.environ}
    start = services.start_raylet
    os.environ.update(unset)
    # ray.init has no arguments for the ports. Ray 2.52 chooses them in advance itself, and has no persist_port.
    if hasattr(_raylet, "persist_port") and {"session_dir", "node_id", *_AGENTS} <= set(signature(start).parameters):
        services.start_raylet = partial(_start_with_ports, start)
    try:
        yield
    finally:
        services.start_raylet = start
        for name in unset:
            os.environ.pop(name, None)


def _start_with_ports(start: Any, *arguments: Any, **named: Any) -> Any:
    given = signature(start).bind(*arguments, **named).arguments
    ports = dict(zip(_AGENTS, _find_free_ports(len(_AGENTS)), strict=False))
    if _LISTEN in ports:
        # The node reads this one from the agent's file even if it was given.
        _raylet.persist_port(given["session_dir"], given["node_id"], _LISTEN, ports[_LISTEN])  # type: ignore[attr-defined,unused-ignore]
    return start(**given | ports)


def _find_free_ports(count: int) -> set[int]:
    """``count`` ports that nothing uses; fewer if they are hard to find."""
    free: set[int] = set()
    for _ in range(100):
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("", secrets.choice(_PORTS)))
            free.add(probe.getsockname()[1])
        if len(free) == count:
            break
    return free
