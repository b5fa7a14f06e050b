"""Find the address at which the other nodes of a Slurm job can reach this one.

Ray uses the address that leads to the internet or, without such a route, that of the host name. Many hosts files map
the host name to 127.0.0.1, and a head node with that address listens nowhere else.
"""

import ipaddress
import os
import re
import socket
from contextlib import suppress

from ray._private import services

from faceloom.errors import UserError
from faceloom.host.own_address import find_source_address
from faceloom.host.slurm import list_step_nodes, run_scontrol_show

_MAX_NODES_TO_TRY = 3


def find_own_address() -> str:
    """Return this machine's address on the route to another node of the job step, or else the address that Ray would
    choose.

    Nothing is sent to those nodes.

    Raises:
        UserError: If no route is found, and Ray's choice is a loopback address.
    """
    other_nodes = [name for name in list_step_nodes() if name != os.environ.get("SLURMD_NODENAME")]
    for name in other_nodes[:_MAX_NODES_TO_TRY]:
        # A node's name need not be a host name. Some clusters show their nodes only to operators.
        address_match = re.search(r"\bNodeAddr=(\S+)", run_scontrol_show("node", name))
        with suppress(OSError):
            local_address = find_source_address(address_match[1] if address_match else name, socket.AF_INET)

            # Loopback means that both nodes are on this machine.
            return str(services.get_node_ip_address()) if _is_loopback(local_address) else local_address
    ray_address = str(services.get_node_ip_address())
    if _is_loopback(ray_address):
        host = socket.gethostname()
        node_list = os.environ.get("SLURM_STEP_NODELIST", "")
        raise UserError(
            f"{host} finds no route to the job's other nodes ({node_list}), and they cannot reach it at "
            f"{ray_address}; make sure that scontrol works there and that their names resolve, or list the real "
            f"address of {host} in /etc/hosts"
        )
    return ray_address


def _is_loopback(address: str) -> bool:
    """Return whether an IP address is a loopback address."""
    return ipaddress.ip_address(address).is_loopback
