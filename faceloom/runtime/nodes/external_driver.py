"""Detect a driver that is not on any node of its Ray cluster, and tell the user how to run it there."""

import os
import shlex
import socket
import sys
from pathlib import Path
from urllib.parse import urlsplit

import psutil

from faceloom.errors import UserError
from faceloom.runtime.lazy_ray import ray
from faceloom.storage.storage_errors import scrubbed

_CONNECT_TIMEOUT_S = 3
_NO_NODE_MESSAGE = "No node info found"
"""How Ray says, after a minute, that it has found no node here. It has no exception class for that."""


def refuse_external_driver(address: str | None) -> None:
    """Raise :class:`UserError` if this process cannot drive the cluster at ``address``, or else at ``RAY_ADDRESS``.

    This does not join the cluster, so it can be called before slow preparations. An address at which no cluster runs is
    left for ``connect`` to report.
    """
    address = address or os.environ.get("RAY_ADDRESS") or ""
    is_joined = ray.is_initialized()
    if ray.util.client.ray.is_connected() if is_joined else address.startswith("ray://"):
        raise _make_advice_error(
            address, "Faceloom cannot work through Ray Client (ray://), which does not stream results"
        )
    host, port = _split_address(address)
    if not is_joined and host and port and not _has_node() and _may_listen(host, port):
        raise _make_advice_error(address)


def explain_external_driver(address: str, error: Exception) -> UserError | None:
    """Return an error with advice if Ray's ``error`` means that the cluster has no node on this machine, and otherwise
    None.
    """
    return _make_advice_error(address) if _NO_NODE_MESSAGE in f"{error} {error.__cause__}" else None


def _split_address(address: str) -> tuple[str | None, int | None]:
    """Return the host and the port of an address, with None for what is missing or invalid."""
    try:
        parts = urlsplit(address if "://" in address else f"//{address}")
        return parts.hostname, parts.port
    except ValueError:
        return None, None


def _has_node() -> bool:
    """Return whether any Ray node runs on this machine. A head that is still starting has only its ``gcs_server``."""
    return any(process.info["name"] in ("raylet", "gcs_server") for process in psutil.process_iter(["name"]))


def _may_listen(host: str, port: int) -> bool:
    """Return whether a connection to the port succeeds or times out, either of which may mean that a cluster is there."""
    try:
        socket.create_connection((host, port), timeout=_CONNECT_TIMEOUT_S).close()
    except OSError as error:
        return isinstance(error, TimeoutError)  # The cluster's firewall may drop the packets.
    return True


def _make_advice_error(address: str, cause: str | None = None) -> UserError:
    """Create the error that explains how to run the current command on the cluster. ``cause`` replaces its default
    opening.
    """
    cause = cause or f"this machine is not a node of the Ray cluster at {address}"
    host, port = _split_address(address)
    head = host if host and port and host not in ("localhost", "127.0.0.1", "::1") else "HEAD"
    unset_prefix = "env -u RAY_ADDRESS " if os.environ.get("RAY_ADDRESS") else ""  # Ray prefers it to --address
    return UserError(
        f"{cause}; run this on the head with --address auto, or submit it, with URLs or absolute paths that the nodes see:\n"
        f"  ssh -fNL 8265:127.0.0.1:8265 {shlex.quote(head)}\n"
        f"  {unset_prefix}ray job submit --address http://127.0.0.1:8265 -- {scrubbed(shlex.join(_reconstruct_command()))}"
    )


def _reconstruct_command() -> list[str]:
    """Return this process's command line without ``--address``, which a submitted job gets from Ray.

    If the program is not Faceloom's CLI, return a placeholder.
    """
    program = Path(sys.argv[0])
    if program.name != "faceloom" and program.parts[-2:] != ("faceloom", "__main__.py"):
        return ["python", "YOUR_PROGRAM.py"]
    command = ["faceloom"]
    words = iter(sys.argv[1:])
    for word in words:
        if word == "--address":
            next(words, None)
        elif not word.startswith("--address="):
            command.append(word)
    return command
