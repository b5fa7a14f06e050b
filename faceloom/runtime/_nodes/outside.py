"""Tells a driver that is on no node of its cluster where to run."""

import os
import shlex
import socket
import sys
from pathlib import Path
from urllib.parse import urlsplit

import ray

from faceloom.errors import UserError
from faceloom.storage.storage_errors import scrubbed

_ANSWER_S = 3
# How Ray 2.60 and 2.52 say, after a minute, that they found no node here. They have no exception class for it.
_NO_NODE = ("No node info found", "node_ip_address.json")


def refuse_external_driver(address: str | None) -> None:
    """Raise :class:`UserError` if this process cannot drive the cluster at ``address``, or at ``RAY_ADDRESS``.

    It joins nothing, so call it before slow preparations. An address without a cluster is left to ``connect``.
    """
    address = address or os.environ.get("RAY_ADDRESS") or ""
    is_joined = ray.is_initialized()
    if ray.util.client.ray.is_connected() if is_joined else address.startswith("ray://"):
        raise _advise(address, "Faceloom cannot work through Ray Client (ray://), which does not stream results")
    host, port = _split(address)
    if not is_joined and host and port and not _has_node() and _may_listen(host, port):
        raise _advise(address)


def explain_external_driver(address: str, error: Exception) -> UserError | None:
    """Translate Ray's ``error`` if it means that the nodes on this machine belong to other clusters."""
    return _advise(address) if any(words in f"{error} {error.__cause__}" for words in _NO_NODE) else None


def _split(address: str) -> tuple[str | None, int | None]:
    try:
        parts = urlsplit(address if "://" in address else f"//{address}")
        return parts.hostname, parts.port
    except ValueError:
        return None, None


def _has_node() -> bool:
    """Whether any node runs here. A head that is still starting has only its ``gcs_server``."""
    import psutil  # Ray has put its own copy on the path

    return any(process.info["name"] in ("raylet", "gcs_server") for process in psutil.process_iter(["name"]))


def _may_listen(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), timeout=_ANSWER_S).close()
    except OSError as error:
        return isinstance(error, TimeoutError)  # the cluster's firewall
    return True


def _advise(address: str, cause: str | None = None) -> UserError:
    cause = cause or f"this machine is not a node of the Ray cluster at {address}"
    host, port = _split(address)
    head = host if host and port and host not in ("localhost", "127.0.0.1", "::1") else "HEAD"
    unset = "env -u RAY_ADDRESS " if os.environ.get("RAY_ADDRESS") else ""  # Ray prefers it to --address
    return UserError(
        f"{cause}; run this on the head with --address auto, or submit it, with URLs or absolute paths that the nodes see:\n"
        f"  ssh -fNL 8265:127.0.0.1:8265 {shlex.quote(head)}\n"
        f"  {unset}ray job submit --address http://127.0.0.1:8265 -- {scrubbed(shlex.join(_recall_command()))}"
    )


def _recall_command() -> list[str]:
    """The command of this process without ``--address``, which a job gets from Ray."""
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
