"""Let the ranks find each other in the rendezvous store, before they form a process group.

Workers that torchrun restarts get the store of their predecessors, with all its keys. Each start of the ranks, an
*attempt*, therefore needs its own key prefix. ``TORCHELASTIC_RESTART_COUNT`` cannot serve as one, because each node
counts only its own failures (pytorch issue 108158). Rank 0 numbers the attempts instead.
"""

import ipaddress
import os
import socket
import time
from contextlib import suppress
from dataclasses import dataclass

import psutil
from torch._C._distributed_c10d import PrefixStore, Store

from faceloom.errors import UserError
from faceloom.host.own_address import find_own_address

_ATTEMPTS_KEY = "faceloom/attempts"
_POLL_INTERVAL_S = 0.1
_MAX_NAMED_RANKS = 20


@dataclass(frozen=True)
class Meeting:
    """What the ranks know of each other once all have arrived."""

    store: Store
    """The part of the store that belongs to this attempt."""
    master_address: str | None
    """The IPv4 address at which other machines reach the store, or None if no rank knows any but a loopback address."""


def meet_ranks(store: Store, rank: int, num_ranks: int, master_host: str, timeout_s: float) -> Meeting:
    """Post this rank's greeting to the store, and wait for those of all ranks of the same attempt.

    A greeting is the master's address as this rank sees it, or is empty if that is a loopback address.

    A rank may arrive before rank 0 has begun the new attempt, and then sees the previous one. It cannot mistake that
    for its own, because rank 0 greets only after all others have. If the previous attempt has rank 0's greeting, it
    thus also has one under this rank's key, and this rank does not join it. If it lacks rank 0's greeting, it is
    incomplete, and this rank keeps waiting. Either way, the rank joins the new attempt once rank 0 begins it.

    Raises:
        UserError: If ranks are still missing after the timeout. The message names the first 20.
    """
    greeting = _resolve_unless_loopback(master_host) or ""
    keys = [f"here/{other_rank}" for other_rank in range(num_ranks)]
    deadline = time.monotonic() + timeout_s
    if rank == 0:
        store.add(_ATTEMPTS_KEY, 1)

    joined_attempt = None
    while True:
        num_attempts = store.add(_ATTEMPTS_KEY, 0)
        attempt = max(num_attempts - 1, 0)
        attempt_store = PrefixStore(f"faceloom/{attempt}", store)
        is_own_turn = attempt_store.check(keys[1:]) if rank == 0 else num_attempts > 0
        if is_own_turn and not attempt_store.check([keys[rank]]):
            attempt_store.set(keys[rank], greeting)
            joined_attempt = attempt
        if joined_attempt == attempt and attempt_store.check(keys):
            # On the master's own machine, its name may mean loopback, so take the address from any rank that knows one.
            addresses = (address.decode() for address in attempt_store.multi_get(keys) if address)
            return Meeting(attempt_store, next(addresses, None))
        if time.monotonic() > deadline:
            missing_ranks = [other_rank for other_rank, key in enumerate(keys) if not attempt_store.check([key])]
            if joined_attempt != attempt and rank != 0:
                missing_ranks = [0]  # It has not begun this rank's attempt.
            elif len(missing_ranks) > 1:
                missing_ranks.remove(0)  # Rank 0 has come, and is waiting for the others.
            raise UserError(_describe_missing_ranks(missing_ranks, num_ranks, timeout_s))
        time.sleep(_POLL_INTERVAL_S)


def choose_gloo_interface(master_address: str | None) -> None:
    """Point gloo to the network interface that leads to the master, if it would otherwise listen only on loopback.

    gloo listens at the address of the machine's own name, which Debian and Ubuntu map to 127.0.1.1. NCCL avoids loopback
    by itself. A ``GLOO_SOCKET_IFNAME`` that the user has set is kept.
    """
    if master_address is None or os.environ.get("GLOO_SOCKET_IFNAME") or _resolve_unless_loopback(socket.gethostname()):
        return

    with suppress(OSError):
        own_address = find_own_address(master_address)
        for interface, addresses in psutil.net_if_addrs().items():
            if any(address.address == own_address for address in addresses):
                os.environ["GLOO_SOCKET_IFNAME"] = interface


def _resolve_unless_loopback(host: str) -> str | None:
    """Return the IPv4 address of a host, or None if it has none or that is a loopback address."""
    try:
        address = socket.gethostbyname(host)
    except OSError:
        return None
    return None if ipaddress.ip_address(address).is_loopback else address


def _describe_missing_ranks(missing_ranks: list[int], num_ranks: int, timeout_s: float) -> str:
    """Return the error message for ranks that have not come."""
    names = ", ".join(map(str, missing_ranks[:_MAX_NAMED_RANKS]))
    ellipsis = " …" if len(missing_ranks) > _MAX_NAMED_RANKS else ""
    return (
        f"{len(missing_ranks)} of {num_ranks} ranks did not start within {timeout_s:g} s: {names}{ellipsis}; see their own "
        "output, and start every node with the same --nnodes and --nproc-per-node (the timeout is parallel.init_timeout_s)"
    )
