"""Steps in which all ranks fail together. If one rank ended alone, the others would hang or end in a traceback."""

import socket
from collections.abc import Callable
from typing import Any, TypeVar

import torch.distributed as dist

from faceloom.errors import UserError
from faceloom.training.ranks.parallel import World

T = TypeVar("T")


def run_on_rank_zero(world: World, action: Callable[[], T]) -> T:
    """Run ``action`` on rank 0. Every rank returns its result, or raises its :class:`UserError`."""
    outcome: list[Any] = [None, None]
    if world.first:
        try:
            outcome[0] = action()
        except UserError as error:
            outcome[1] = str(error)
    dist.broadcast_object_list(outcome, src=0, device=world.device)
    if outcome[1] is not None:
        raise UserError(outcome[1])
    result: T = outcome[0]
    return result


def run_on_all_ranks(world: World, action: Callable[[], T]) -> T:
    """Run ``action`` on every rank. All raise the :class:`UserError` of any, with its host unless all have the same."""
    try:
        result = action()
    except UserError as error:
        faults = _gather(world, f"cannot start: {error}")
        if len(faults) == world.world and len({told for _, _, told in faults}) == 1:
            raise
        raise UserError(_describe(faults)) from None
    raise_on_all_ranks(world, None)
    return result


def raise_on_all_ranks(world: World, fault: str | None) -> None:
    """Raise :class:`UserError` on all ranks if any has a ``fault``, which is the text that follows its host's name."""
    if faults := _gather(world, fault):
        raise UserError(_describe(faults))


def _gather(world: World, fault: str | None) -> list[tuple[int, str, str]]:
    """Rank, host and fault of the ranks that have one."""
    faults: list[Any] = [None] * world.world
    dist.all_gather_object(faults, fault and (world.rank, socket.gethostname(), fault))
    return list(filter(None, faults))


def _describe(faults: list[tuple[int, str, str]]) -> str:
    rank, host, told = faults[0]
    others = sorted({other for _, other, _ in faults} - {host})
    also = f"; check {', '.join(others[:8])}{', …' if len(others) > 8 else ''}, too" if others else ""
    return f"{host} (rank {rank}) {told}{also}"
