"""The address at which the other nodes of a Slurm job reach this one.

Ray takes the address that leads to the internet or, without such a route, that of the host name. Many hosts files give
127.0.0.1 for that, and a head with this address listens nowhere else.
"""

import ipaddress
import os
import re
import socket
import subprocess
from contextlib import suppress

from ray._private import services

from faceloom.errors import UserError

_ANSWER_S = 60
_ASKED_NODES = 3


def find_own_address() -> str:
    """The address that leads to another node of the job step, or else Ray's choice. Sends nothing to those nodes.

    Raises :class:`UserError` if no other node is found, and none could reach Ray's choice.
    """
    listed = os.environ.get("SLURM_STEP_NODELIST", "")
    names = _scontrol("hostnames", listed).split() if listed else []
    others = [name for name in names if name != os.environ.get("SLURMD_NODENAME")]
    for name in others[:_ASKED_NODES]:
        # A node's name need not be a host name. Some clusters show their nodes only to operators.
        recorded = re.search(r"\bNodeAddr=(\S+)", _scontrol("node", name))
        if found := _leading_to(recorded[1] if recorded else name):
            # Loopback means that both nodes are on this machine.
            return str(services.get_node_ip_address()) if _is_loopback(found) else found
    chosen = str(services.get_node_ip_address())
    if _is_loopback(chosen):
        host = socket.gethostname()
        raise UserError(
            f"{host} finds no route to the job's other nodes ({listed}), and they cannot reach it at {chosen}; make sure "
            f"that scontrol works there and that their names resolve, or give {host} its real address in /etc/hosts"
        )
    return chosen


def _scontrol(*shown: str) -> str:
    """The output of ``scontrol show``; empty if that fails, as in a container without Slurm's programs."""
    try:
        command = ["scontrol", "show", *shown]
        return subprocess.run(command, capture_output=True, text=True, timeout=_ANSWER_S, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        return ""


def _leading_to(host: str) -> str | None:
    """The IPv4 address from which this machine would send to ``host``. Connecting a UDP socket only looks up the route."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((host, 9))
        return str(probe.getsockname()[0])
    return None


def _is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address).is_loopback
