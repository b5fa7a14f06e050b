"""Make all ranks fail together with the same :class:`UserError`.

If one rank ended alone, the others would hang or end in a traceback. The functions here that take a ``world`` are
collective calls.
"""

import socket
from collections.abc import Callable
from typing import Any

import torch.distributed as dist

from faceloom.errors import UserError
from faceloom.training.distributed.parallel import World


def run_on_rank_zero[T](world: World, action: Callable[[], T]) -> T:
    """Run ``action`` on rank 0. Every rank returns its result, or raises its :class:`UserError`."""
    # The list holds the result and the error message.
    outcome: list[Any] = [None, None]
    if world.is_rank_zero:
        try:
            outcome[0] = action()
        except UserError as error:
            outcome[1] = str(error)
    dist.broadcast_object_list(outcome, src=0, device=world.device)
    if outcome[1] is not None:
        raise UserError(outcome[1])
    result: T = outcome[0]
    return result


def run_on_all_ranks[T](world: World, action: Callable[[], T]) -> T:
    """Run ``action`` on every rank, and return this rank's result.

    Raises:
        UserError: On all ranks, if the action raised it on any. The message names the first failing host, unless all
            ranks had the same error.
    """
    try:
        result = action()
    except UserError as error:
        faults = _gather_faults(world, f"cannot start: {error}")
        if len(faults) == world.world and len({message for _, _, message in faults}) == 1:
            raise
        raise UserError(_describe_faults(faults)) from None

    # A rank that succeeded joins the same exchange as those that failed, and so learns of their errors.
    raise_on_all_ranks(world, None)
    return result


def raise_on_all_ranks(world: World, fault: str | None) -> None:
    """Raise :class:`UserError` on all ranks if any of them reports a problem.

    Args:
        fault: This rank's problem, or None. It is worded to follow the host's name, as in ``"cannot start: …"``.
    """
    if faults := _gather_faults(world, fault):
        raise UserError(_describe_faults(faults))


def _gather_faults(world: World, fault: str | None) -> list[tuple[int, str, str]]:
    """Exchange the ranks' error messages, and return the rank, host name and message of each rank that has one."""
    faults: list[Any] = [None] * world.world
    dist.all_gather_object(faults, fault and (world.rank, socket.gethostname(), fault))
    return list(filter(None, faults))


def _describe_faults(faults: list[tuple[int, str, str]]) -> str:
    """Return one message with the first rank's fault, followed by up to eight other hosts that also have one."""
    rank, host, message = faults[0]
    other_hosts = sorted({other_host for _, other_host, _ in faults} - {host})
    suffix = f"; check {', '.join(other_hosts[:8])}{', …' if len(other_hosts) > 8 else ''}, too" if other_hosts else ""
    return f"{host} (rank {rank}) {message}{suffix}"
