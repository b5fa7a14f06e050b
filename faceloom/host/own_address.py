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
    # Prefer IPv4, as the choice of gloo's interface does.
    family, _, _, _, address = min(socket.getaddrinfo(head, 9, type=socket.SOCK_DGRAM), key=lambda entry: entry[0])
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(address)  # For UDP, this only looks up the route.
        own_address: str = probe.getsockname()[0]
    return head if ipaddress.ip_address(own_address).is_loopback else own_address


if __name__ == "__main__":
    try:
        sys.stdout.write(f"{find_own_address(sys.argv[1])}\n")
    except OSError as error:
        sys.exit(f"error: cannot reach {sys.argv[1]}: {error.strerror}; pass the name or IP address of the first node")
