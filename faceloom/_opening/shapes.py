"""Orders samples of several shapes so that each batch has one. The samples of a shape have consecutive numbers."""

import hashlib
import warnings
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import accumulate
from typing import Protocol

import numpy as np
import numpy.typing as npt
import torch.utils.data

from faceloom._opening.ranks import (
    EpochCounter,
    find_calling_framework,
    has_accelerator,
    is_called_by_lightning,
    is_called_by_script,
)
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards.plan import DatasetShape, Draw, Plan, _draw_numbers, _EpochOrder, permutation


class ShapeOrder(Protocol):
    """The samples of one shape, epoch after epoch."""

    def __len__(self) -> int:
        """The positions in an epoch."""

    def at(self, position: int) -> tuple[int, int]:
        """How often the sample at ``position`` has come before, and its number."""


class _Mixed(Protocol):
    def make_orders(self, seed: int) -> list[ShapeOrder]: ...


ShapeGroups = Sequence[tuple[int, ...]] | _Mixed
"""For each shape, the number of its samples in each shard. A mix makes its own orders."""
_TOO_SHORT = (
    "before Accelerate's prepare, len(loader) gave the batches of one rank, so a schedule of that length ends early; "
    "give the sampler rank=0, world=1"
)
_TOO_LONG = (
    "len(loader) gave the batches of all ranks, as Accelerate expects, but the loader is read without its prepare; "
    "prepare it, or give the sampler rank= and world="
)


class _BatchSize(int):
    """Lightning makes a batch sampler anew, from a sampler of its own and this attribute. So it carries the rest."""

    groups: ShapeGroups
    seed: int
    epochs: EpochCounter


class ShapeSampler(torch.utils.data.Sampler[list[int]]):
    """See :meth:`Clips.sampler`."""

    def __init__(
        self,
        groups: ShapeGroups | torch.utils.data.Sampler[int],
        batch_size: int,
        seed: int = 0,
        drop_last: bool = False,
        rank: int | None = None,
        world: int | None = None,
    ) -> None:
        if batch_size < 1:
            raise UserError(f"batch_size={batch_size}: give 1 or more")
        self._epochs = EpochCounter()
        if isinstance(groups, torch.utils.data.Sampler):
            assert isinstance(batch_size, _BatchSize)
            rank = getattr(groups, "rank", None)
            world = getattr(groups, "num_replicas", None)
            groups = batch_size.groups
            seed = batch_size.seed
            self._epochs = batch_size.epochs
        self.drop_last = drop_last
        self._batch_size = int(batch_size)
        self._groups = groups
        self._seed = seed
        self._given = (rank, world)
        self._counts = [self._divide(len(order), batch_size) for order in _make_orders(groups, seed)[0]]
        self._count_steps(find_calling_framework().find_effective_rank(rank, world)[1])  # refuses early what it can
        self._has_split = False
        self._told_all: bool | None = None
        """Whether a script has got the length for all ranks or for one, if it has asked since the last pass began."""

    @property
    def batch_size(self) -> int:
        """The samples in a full batch."""
        if not is_called_by_lightning():
            return self._batch_size
        size = _BatchSize(self._batch_size)
        size.groups, size.seed, size.epochs = self._groups, self._seed, self._epochs
        return size

    def set_epoch(self, epoch: int) -> None:
        """Choose the order of the next pass. Without this call, each pass has the next epoch."""
        self._epochs.set(epoch)

    epoch = property(lambda self: self._epochs.upcoming, set_epoch)

    def __len__(self) -> int:
        _, world = find_calling_framework().find_effective_rank(*self._given)
        if world > 1 and is_called_by_script():
            # Accelerate's scripts size their schedule before `prepare`, and it then takes a step for each rank.
            self._told_all = has_accelerator() and self._given == (None, None) and not self._has_split
            if self._told_all:
                return self._count_steps(world) * world
        return self._count_steps(world)

    def _count_steps(self, world: int) -> int:
        if not (steps := self._divide(sum(self._counts), world)):
            raise UserError(
                f"too few samples of one shape to give {pluralize(world, 'rank')} a batch of {self._batch_size}; "
                "make it smaller, or leave out drop_last"
            )
        return steps

    def __iter__(self) -> Iterator[list[int]]:
        epoch = self._epochs.begin(caller := find_calling_framework())
        rank, world = caller.find_effective_rank(*self._given, reads=True)
        self._has_split = world > 1
        if self._told_all and self._has_split:
            warnings.warn(_TOO_LONG, stacklevel=2)
        elif self._told_all is False and not self._has_split and caller.framework == "accelerate":
            warnings.warn(_TOO_SHORT, stacklevel=2)
        self._told_all = None
        orders, starts = _make_orders(self._groups, self._seed)
        shapes, turns = _deal(self._counts, self._seed, epoch)
        for step in range(self._count_steps(world)):
            batch = (step * world + rank) % len(shapes)
            order = orders[shapes[batch]]
            start = starts[shapes[batch]]
            first = int(turns[batch]) * self._batch_size
            # Accelerate would drop a short batch with its neighbours, or fill it with another shape.
            stop = first + self._batch_size if caller.splits else min(first + self._batch_size, len(order))
            yield [start + order.at(epoch * len(order) + place % len(order))[1] for place in range(first, stop)]

    def _divide(self, count: int, by: int) -> int:
        return count // by if self.drop_last else -(-count // by)


class ShapePlan(Plan):
    """A plan in which each run of ``batch`` positions has one shape.

    Each shape has its own epochs. It gets as many batches as it needs to keep up with the others, so that a rare shape is
    neither left out nor, in the long run, seen more often.
    """

    def __init__(self, datasets: Sequence[DatasetShape], groups: ShapeGroups, seed: int, batch: int) -> None:
        super().__init__(datasets, seed, fixed_windows=False)
        self._batch = batch
        self._shapes, self._starts = _make_orders(groups, seed)
        self._find_batch = lru_cache(64)(self._compute_batch)
        self._deal = lru_cache(2)(_deal)

    @property
    def digest(self) -> str:
        """Here, the size of a batch is part of the order."""
        return hashlib.sha256(f"{super().digest} {self._starts} {self._batch}".encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """The draw at ``position``."""
        epoch, sample = self._draw(position)
        return Draw(0, sample, epoch)

    def _draw(self, position: int) -> tuple[int, int]:
        shape, turn = self._find_batch(position // self._batch)
        epoch, sample = self._shapes[shape].at(turn * self._batch + position % self._batch)
        return epoch, self._starts[shape] + sample

    def _draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        own = self.at(position)
        for sample in draw_replacements(self._starts, own.sample, "replacement", self.seed, position):
            yield Draw(dataset, sample, own.epoch)

    def _compute_batch(self, batch: int) -> tuple[int, int]:
        """Its shape, and how many earlier batches have that."""
        epochs = range(batch * self._batch // sum(map(len, self._shapes)) + 1)
        epoch = bisect_right(epochs, batch, key=lambda each: sum(self._count_before(each))) - 1
        before = self._count_before(epoch)
        shapes, turns = self._deal(tuple(np.subtract(self._count_before(epoch + 1), before)), self.seed, epoch)
        shape = int(shapes[at := batch - sum(before)])
        return shape, before[shape] + int(turns[at])

    def _count_before(self, epoch: int) -> list[int]:
        return [-(-epoch * len(order) // self._batch) for order in self._shapes]


def draw_replacements(starts: Sequence[int], own: int, *key: int | str) -> Iterator[int]:
    """All samples but ``own``, first those of its shape. If that has none left, a whole batch moves on to the next."""
    for step in range(len(starts) - 1):
        shape = (bisect_right(starts, own) - 1 + step) % (len(starts) - 1)
        start, stop = starts[shape : shape + 2]
        yield from (start + each for each in _draw_numbers(stop - start, None if step else own - start, *key))


def _make_orders(groups: ShapeGroups, seed: int) -> tuple[Sequence[ShapeOrder], list[int]]:
    """The order within each shape, and the sample numbers from which the orders count. Their end comes last."""
    if not isinstance(groups, Sequence):
        mixed = groups.make_orders(seed)
        return mixed, [0] * len(mixed)
    orders = [_EpochOrder(DatasetShape(str(at), sizes), seed, fixed_windows=False) for at, sizes in enumerate(groups)]
    return orders, [0, *accumulate(map(len, orders))]


def _deal(counts: Sequence[int], seed: int, epoch: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
    """Shuffle the batches of an epoch. Returns the shape of each, and its number among the ``counts`` of that shape."""
    shapes = np.repeat(np.arange(len(counts)), counts)[permutation(sum(counts), "shapes", seed, epoch)]
    turns = np.empty_like(shapes)
    turns[np.argsort(shapes, kind="stable")] = np.concatenate([np.arange(count) for count in counts])
    return shapes, turns
