"""Waiting for other threads and processes, and a port for them to listen on."""

import atexit
import socket
import time
from collections.abc import Callable


def wait_for(happens: Callable[[], object], timeout_s: float = 30.0) -> None:
    end = time.monotonic() + timeout_s
    while not happens():
        assert time.monotonic() < end, "it did not happen in time"
        time.sleep(0.01)


def reserved_port() -> int:
    """A port for one server, which Linux gives to nobody else while this process lives.

    A socket stays bound to it and never listens. So neither a connection nor a server that asks for any port gets it, but a
    server that names it does, if it sets ``SO_REUSEADDR`` as those of torch, Gradio and Slurm do.
    """
    both = socket.has_dualstack_ipv6()
    holder = socket.socket(socket.AF_INET6 if both else socket.AF_INET)
    atexit.register(holder.close)
    if both:
        holder.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("", 0))
    return int(holder.getsockname()[1])
