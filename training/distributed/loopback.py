"""Keep the ports of a run on one machine closed to other machines.

PyTorch's rendezvous store, gloo and NCCL have no authentication. By default, the store listens on all interfaces, and
the other two on the machine's network address.
"""

import os
import socket

LOOPBACK_ADDRESS = "127.0.0.1"
_INTERFACE_VARIABLES = ("GLOO_SOCKET_IFNAME", "NCCL_SOCKET_IFNAME")
_LOOPBACK_INTERFACES = ("lo", "lo0")
"""The names of the loopback interface on Linux and on macOS."""

_set_variables: list[str] = []
"""The environment variables that :func:`use_loopback_interface` has set."""


def is_on_one_machine(num_ranks: int) -> bool:
    """Return whether this process is the only rank, or its launcher reports that all ranks are on this machine."""
    return num_ranks == 1 or os.environ.get("LOCAL_WORLD_SIZE") == str(num_ranks)


def use_loopback_interface() -> None:
    """Make gloo and NCCL listen only on loopback, unless the user has chosen an interface for them."""
    interface = next((name for _, name in socket.if_nameindex() if name in _LOOPBACK_INTERFACES), None)
    for variable in _INTERFACE_VARIABLES:
        if interface and not os.environ.get(variable):
            os.environ[variable] = interface
            _set_variables.append(variable)


def restore_interface() -> None:
    """Undo :func:`use_loopback_interface`, because this process may later start a run on several machines."""
    while _set_variables:
        os.environ.pop(_set_variables.pop(), None)
