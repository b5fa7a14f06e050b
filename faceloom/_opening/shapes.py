"""Orders samples of several shapes so that each batch has one. The samples of a shape have consecutive numbers."""

import hashlib
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import accumulate

import numpy as np
import numpy.typing as npt
import torch.utils.data

from faceloom._opening.ranks import find_rank
from faceloom.errors import UserError
from faceloom.host._plural import counted
from faceloom.shards.plan import DatasetShape, Draw, Plan, _draw_numbers, _Order, permutation

Groups = Sequence[tuple[int, ...]]
"""For each shape, the number of its samples in each shard."""


class ShapeSampler(torch.utils.data.Sampler[list[int]]):
    """See :meth:`Clips.sampler`."""

    def __init__(
        self, groups: Groups, batch_size: int, seed: int, drop_last: bool, rank: int | None, world: int | None
    ) -> None:
        if batch_size < 1:
            raise UserError(f"batch_size={batch_size}: give 1 or more")
        self.batch_size, self.drop_last, self.epoch = batch_size, drop_last, 0
        self._groups, self._seed = groups, seed
        self._rank, self._world = find_rank(rank, world)
        self._counts = [self._divide(sum(sizes), batch_size) for sizes in groups]
        if not len(self):
            raise UserError(
                f"too few samples of one shape to give {counted(self._world, 'rank')} a batch of {batch_size}; "
                "make it smaller, or leave out drop_last"
            )

    def set_epoch(self, epoch: int) -> None:
        """Choose the order of the next pass. Without this call, each finished pass leads to the next epoch."""
        self.epoch = epoch

    def __len__(self) -> int:
        return self._divide(sum(self._counts), self._world)

    def __iter__(self) -> Iterator[list[int]]:
        epoch = self.epoch
        orders, starts = _make_orders(self._groups, self._seed)
        shapes, turns = _deal(self._counts, self._seed, epoch)
        for step in range(len(self)):
            batch = (step * self._world + self._rank) % len(shapes)
            order, start, first = orders[shapes[batch]], starts[shapes[batch]], int(turns[batch]) * self.batch_size
            places = range(first, min(first + self.batch_size, len(order)))
            yield [start + order.at(epoch * len(order) + place)[1] for place in places]
        self.epoch += self.epoch == epoch

    def _divide(self, count: int, by: int) -> int:
        return count // by if self.drop_last else -(-count // by)


class ShapePlan(Plan):
    """A plan in which each run of ``batch`` positions has one shape.

    Each shape has its own epochs. It gets as many batches as it needs to keep up with the others, so that a rare shape is
    neither left out nor, in the long run, seen more often.
    """

    def __init__(self, dataset: DatasetShape, groups: Groups, seed: int, batch: int) -> None:
        super().__init__([dataset], seed, fixed_windows=False)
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
        shape, turn = self._find_batch(position // self._batch)
        epoch, sample = self._shapes[shape].at(turn * self._batch + position % self._batch)
        return Draw(0, self._starts[shape] + sample, epoch)

    def _draw_others(self, position: int, dataset: int) -> Iterator[Draw]:
        own = self.at(position)
        for sample in draw_alike(self._starts, own.sample, "replacement", self.seed, position):
            yield Draw(dataset, sample, own.epoch)

    def _compute_batch(self, batch: int) -> tuple[int, int]:
        """Its shape, and how many earlier batches have that."""
        epochs = range(batch * self._batch // self._starts[-1] + 1)
        epoch = bisect_right(epochs, batch, key=lambda each: sum(self._count_before(each))) - 1
        before = self._count_before(epoch)
        shapes, turns = self._deal(tuple(np.subtract(self._count_before(epoch + 1), before)), self.seed, epoch)
        shape = int(shapes[at := batch - sum(before)])
        return shape, before[shape] + int(turns[at])

    def _count_before(self, epoch: int) -> list[int]:
        return [-(-epoch * len(order) // self._batch) for order in self._shapes]


def draw_alike(starts: Sequence[int], own: int, *key: int | str) -> Iterator[int]:
    """All samples but ``own``, first those of its shape. If that has none left, a whole batch moves on to the next."""
    for step in range(len(starts) - 1):
        shape = (bisect_right(starts, own) - 1 + step) % (len(starts) - 1)
        start, stop = starts[shape : shape + 2]
        yield from (start + each for each in _draw_numbers(stop - start, None if step else own - start, *key))


def _make_orders(groups: Groups, seed: int) -> tuple[list[_Order], list[int]]:
    """The order within each shape, and the sample numbers at which shapes begin and end."""
    orders = [_Order(DatasetShape(str(at), sizes), seed, fixed_windows=False) for at, sizes in enumerate(groups)]
    return orders, [0, *accumulate(map(len, orders))]


def _deal(counts: Sequence[int], seed: int, epoch: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
    """Shuffle the batches of an epoch. Returns the shape of each, and its number among the ``counts`` of that shape."""
    shapes = np.repeat(np.arange(len(counts)), counts)[permutation(sum(counts), "shapes", seed, epoch)]
    turns = np.empty_like(shapes)
    turns[np.argsort(shapes, kind="stable")] = np.concatenate([np.arange(count) for count in counts])
    return shapes, turns
