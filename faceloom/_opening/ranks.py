"""Which of the processes of a training run this one is."""

import os

import torch.distributed

from faceloom.errors import UserError


def find_rank(rank: int | None = None, world: int | None = None) -> tuple[int, int]:
    """The given values, or else what ``torch.distributed`` or ``torchrun`` says. Raises :class:`UserError`."""
    if rank is None and world is None:
        if torch.distributed.is_available() and torch.distributed.is_initialized():
            return torch.distributed.get_rank(), torch.distributed.get_world_size()
        if not {"RANK", "WORLD_SIZE"} <= os.environ.keys():
            return 0, 1
        rank, world = int(os.environ["RANK"]), int(os.environ["WORLD_SIZE"])
    if rank is None or world is None or not 0 <= rank < world:
        raise UserError(f"rank={rank}, world={world}: give both, with a rank from 0 to world - 1")
    return rank, world
