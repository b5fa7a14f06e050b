"""Find the address at which the other nodes of a training run reach this machine.

``python3 -m faceloom.host.own_address HEAD`` prints it, for the option ``--local-addr`` of torchrun.
"""

import ipaddress
import socket
import sys


def find_own_address(head: str) -> str:
    """Return this machine's address in the network through which it reaches another host. No packet is sent.

    If that host is this machine, and is known here under a loopback address, the argument is returned unchanged.

    Raises:
        OSError: If the host is unknown, or there is no route to it.
    """
    own_address = find_source_address(head)
    return head if ipaddress.ip_address(own_address).is_loopback else own_address


def find_source_address(host: str, family: int = socket.AF_UNSPEC) -> str:
    """Return the address from which this machine would send to ``host``, or raise ``OSError`` if there is no route."""
    # Prefer IPv4, as the choice of gloo's interface does.
    family, _, _, _, address = min(socket.getaddrinfo(host, 9, family, socket.SOCK_DGRAM), key=lambda entry: entry[0])
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(address)  # For UDP, this only looks up the route.
        return str(probe.getsockname()[0])


if __name__ == "__main__":
    try:
        sys.stdout.write(f"{find_own_address(sys.argv[1])}\n")
    except OSError as error:
        sys.exit(f"error: cannot reach {sys.argv[1]}: {error.strerror}; pass the name or IP address of the first node")
