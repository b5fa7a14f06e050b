"""Shuffle samples of several shapes so that each batch has a single shape.

Within one dataset, the samples of a shape have consecutive indices. Each shape has its own shuffled order, which is split
into batches, and the batches of all shapes are then shuffled together. A batch's *turn* is its number among the batches
of its shape.

:class:`ShapeSampler` does this for a ``DataLoader``. :class:`ShapePlan` does it for the resumable loader.

``find_calling_framework`` inspects the call stack for Accelerate or Lightning. Its result says whether the framework
itself ``splits`` the batches over the ranks. If so, the *effective* rank and world size are 0 and 1, and the sampler
yields all batches.
"""

import hashlib
import warnings
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import lru_cache
from itertools import accumulate
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt
import torch.utils.data

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.reading.ranks import (
    EpochCounter,
    find_calling_framework,
    has_accelerator,
    is_called_by_lightning,
    is_called_by_script,
    is_pass_discarded,
)
from faceloom.shards.plan import DatasetShape, Draw, EpochOrder, Plan, draw_numbers, permutation


class ShapeOrder(Protocol):
    """The endless shuffled order of the samples of one shape, epoch after epoch."""

    def __len__(self) -> int:
        """Return the number of positions in an epoch."""

    def at(self, position: int) -> tuple[int, int]:
        """Return the epoch and the index of the sample at ``position``.

        The epoch is the number of times that this sample has occurred at earlier positions.
        """


class _OrderFactory(Protocol):
    """The layout of a mix, which creates its own orders."""

    def make_orders(self, seed: int) -> list[ShapeOrder]:
        """Create one order per shape, whose indices refer to the whole mix."""
        ...


ShapeGroups = Sequence[tuple[int, ...]] | _OrderFactory
"""For each shape, the number of its samples in each shard; or the layout of a mix, which creates its own orders."""
_LENGTH_TOO_SHORT_WARNING = (
    "before Accelerate's prepare, len(loader) counted the batches of only one rank, so a learning-rate schedule of "
    "that length ends early; pass rank=0, world=1 to the sampler"
)
_LENGTH_TOO_LONG_WARNING = (
    "len(loader) counted the batches of all ranks, as Accelerate expects, but the loader was not passed to "
    "Accelerate's prepare; prepare it, or pass rank= and world= to the sampler"
)


class DrawnIndex(int):
    """An index from :class:`ShapeSampler`. Its type tells a mix that the draw has followed the mix's weights."""


class _BatchSizeWithState(int):
    """A batch size that also carries a sampler's other arguments.

    Lightning rebuilds a batch sampler from a sampler of its own and the ``batch_size`` attribute, so everything else
    has to travel in that attribute.
    """

    groups: ShapeGroups
    seed: int
    epochs: EpochCounter


@dataclass
class _PassPosition:
    """How far one pass of a sampler has come.

    Attributes:
        epoch: The pass's epoch. It is None until the first batch is requested, because a ``DataLoader`` also creates
            passes that it never reads.
        framework_epoch: The epoch according to the framework, when the pass began.
        step: The number of batches that this rank has got.
        num_steps: The number of batches that it gets in the whole pass.
    """

    epoch: int | None = None
    framework_epoch: int = 0
    step: int = 0
    num_steps: int = 0


class _ResumablePass(Iterator[list[int]]):
    """One pass of a sampler, whose position torchdata's ``StatefulDataLoader`` saves and restores.

    Args:
        iter_batches: Yields the batches from a position on, and advances that position.
    """

    def __init__(self, iter_batches: Callable[[_PassPosition], Iterator[list[int]]], epochs: EpochCounter) -> None:
        self._iter_batches = iter_batches
        self._epochs = epochs
        self._position = _PassPosition()
        self._batches = iter_batches(self._position)

    def __next__(self) -> list[int]:
        return next(self._batches)

    def state_dict(self) -> dict[str, Any]:
        """Return the position of the pass."""
        return asdict(self._position)

    def load_state_dict(self, state: Mapping[str, Any]) -> None:
        """Continue from a position that :meth:`state_dict` returned."""
        caller = find_calling_framework()
        position = _PassPosition(**state)
        if caller.framework == "lightning" and caller.epoch > position.framework_epoch:
            # The state is from the last batch of an epoch. Lightning restores it, but reads it as the next epoch.
            position = _PassPosition()
        if position.epoch is not None:
            self._epochs.resume(position.epoch, caller)
        self._position = position
        self._batches = self._iter_batches(position)


class ShapeSampler(torch.utils.data.Sampler[list[int]]):
    """A batch sampler that yields shuffled batches of one shape each; see ``SampleDataset.sampler`` for its behaviour.

    Args:
        groups: The samples, grouped by shape. When Lightning rebuilds the sampler, it passes its own sampler here. That
            supplies the rank and world size, and ``batch_size`` carries the groups, seed and epoch.
    """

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
            raise UserError(f"batch_size={batch_size}: pass 1 or more")
        self._epochs = EpochCounter()
        if isinstance(groups, torch.utils.data.Sampler):
            assert isinstance(batch_size, _BatchSizeWithState)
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
        self._batches_per_shape = [self._divide(len(order), batch_size) for order in _make_orders(groups, seed)[0]]
        self._count_steps(find_calling_framework().find_effective_rank(rank, world)[1])  # Fail early.
        self._has_split = False
        """Whether the sampler itself divided the batches among several ranks in its last pass."""
        self._reported_total_length: bool | None = None
        """Whether a script was given the length for all ranks (True) or for one (False). None if it has not asked since
        the last pass began.
        """

    @property
    def batch_size(self) -> int:
        """The number of samples in a full batch. For Lightning, it also carries the state that rebuilds the sampler."""
        if not is_called_by_lightning():
            return self._batch_size
        size = _BatchSizeWithState(self._batch_size)
        size.groups = self._groups
        size.seed = self._seed
        size.epochs = self._epochs
        return size

    def set_epoch(self, epoch: int) -> None:
        """Set the epoch that determines the order of the next pass. Without this call, each pass uses the next epoch."""
        self._epochs.set(epoch)

    epoch = property(lambda self: self._epochs.next_epoch, set_epoch)

    def state_dict(self) -> dict[str, int]:
        """Return the epoch of the next pass. The position within a pass is in the ``state_dict`` of its iterator."""
        return {"next_epoch": self._epochs.next_epoch}

    def load_state_dict(self, state: Mapping[str, int] | None) -> None:
        """Restore what :meth:`state_dict` returned. An epoch from :meth:`set_epoch` takes priority.

        Raises:
            UserError: If the state is None, which torchdata passes if the loader's state has none for its sampler.
        """
        if state is None:
            raise UserError(
                "the loader's state has no position for this sampler; do not load it, and call set_epoch instead"
            )
        self._epochs.restore(state["next_epoch"])

    def __len__(self) -> int:
        _, world = find_calling_framework().find_effective_rank(*self._given)
        if world > 1 and is_called_by_script():
            # Scripts that use Accelerate size their learning-rate schedule before `prepare`, and the prepared scheduler
            # then takes one step per rank. They therefore need the batches of all ranks.
            self._reported_total_length = has_accelerator() and self._given == (None, None) and not self._has_split
            if self._reported_total_length:
                return self._count_steps(world) * world
        return self._count_steps(world)

    def _count_steps(self, world: int) -> int:
        """Return the number of batches per rank in one pass. Raises :class:`UserError` if that is zero."""
        if not (num_steps := self._divide(sum(self._batches_per_shape), world)):
            raise UserError(
                f"too few samples of one shape to give {pluralize(world, 'rank')} a batch of {self._batch_size}; "
                "reduce the batch size, or turn off drop_last"
            )
        return num_steps

    def __iter__(self) -> Iterator[list[int]]:
        return _ResumablePass(self._iter_batches, self._epochs)

    def _iter_batches(self, position: _PassPosition) -> Iterator[list[int]]:
        """Yield this rank's batches from a position on, and advance it.

        Raises:
            UserError: If the position is in the middle of a pass of another length.
        """
        if 0 < position.num_steps == position.step:
            return
        caller = find_calling_framework()
        if position.epoch is None:
            position.epoch = self._epochs.skip(caller) if is_pass_discarded() else self._epochs.begin(caller)
            position.framework_epoch = caller.epoch
        epoch = position.epoch
        rank, world = caller.find_effective_rank(*self._given, is_reading=True)
        self._has_split = world > 1

        # `__len__` had to guess whether Accelerate would split the batches. Warn if the guess has turned out wrong.
        if self._reported_total_length and self._has_split:
            warnings.warn(_LENGTH_TOO_LONG_WARNING, stacklevel=3)
        elif self._reported_total_length is False and not self._has_split and caller.framework == "accelerate":
            warnings.warn(_LENGTH_TOO_SHORT_WARNING, stacklevel=3)
        self._reported_total_length = None

        num_steps = self._count_steps(world)
        if position.step and position.num_steps != num_steps:
            raise UserError(
                f"the loader's state is from the middle of an epoch of {position.num_steps} steps, but an epoch now has "
                f"{num_steps}; resume with the same samples, batch size and number of ranks"
            )
        position.num_steps = num_steps

        orders, starts = _make_orders(self._groups, self._seed)
        shapes, turns = _shuffle_batches(self._batches_per_shape, self._seed, epoch)
        for step in range(position.step, num_steps):
            # Ranks take the batches in turn. The last step wraps around, so that every rank gets a batch.
            batch = (step * world + rank) % len(shapes)
            order = orders[shapes[batch]]
            index_offset = starts[shapes[batch]]
            first_draw = int(turns[batch]) * self._batch_size
            # Fill up a short batch if Accelerate splits the batches. It would otherwise drop the batch along with its
            # neighbours, or fill it with samples of another shape.
            stop = first_draw + self._batch_size if caller.splits else min(first_draw + self._batch_size, len(order))
            position.step = step + 1
            yield [
                DrawnIndex(index_offset + order.at(epoch * len(order) + draw % len(order))[1])
                for draw in range(first_draw, stop)
            ]

    def _divide(self, count: int, divisor: int) -> int:
        """Divide two integers, rounding down if ``drop_last`` is set, and up otherwise."""
        return count // divisor if self.drop_last else -(-count // divisor)


class ShapePlan(Plan):
    """A plan in which each global batch of ``batch`` consecutive positions has a single shape.

    Each shape has its own epochs, and gets as many batches as it needs to keep up with the others. A rare shape is
    therefore neither omitted nor, in the long run, seen more often.
    """

    def __init__(self, datasets: Sequence[DatasetShape], groups: ShapeGroups, seed: int, batch: int) -> None:
        super().__init__(datasets, seed, fixed_windows=False)
        self.batch = batch
        self.shapes, self._starts = _make_orders(groups, seed)
        self._find_batch = lru_cache(64)(self._compute_batch)
        self._deal = lru_cache(2)(_shuffle_batches)

    @property
    def digest(self) -> str:
        """A hash of everything but the seed that determines the order, including the batch size, unlike in :class:`Plan`."""
        return hashlib.sha256(f"{super().digest} {self._starts} {self.batch}".encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """Return the sample to read at ``position``."""
        epoch, sample = self.draw(position)

        # The first field is the index of the dataset, of which this plan has only one.
        return Draw(0, sample, epoch)

    def draw(self, position: int) -> tuple[int, int]:
        """Return the epoch and the index of the sample at ``position``."""
        shape, turn = self._find_batch(position // self.batch)
        epoch, sample = self.shapes[shape].at(turn * self.batch + position % self.batch)
        return epoch, self._starts[shape] + sample

    def draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        """Yield the other samples in the order in which they replace the one at ``position``, those of its shape first."""
        original = self.at(position)
        for sample in draw_replacements(self._starts, original.sample, "replacement", self.seed, position):
            yield Draw(dataset, sample, original.epoch)

    def _compute_batch(self, batch: int) -> tuple[int, int]:
        """Return the index of the shape of batch number ``batch``, and how many earlier batches have that shape."""
        # Find the last epoch that begins at or before this batch. Batch counts are rounded up, so an epoch never begins
        # before its first sample is due, which bounds the search.
        epochs = range(batch * self.batch // sum(map(len, self.shapes)) + 1)
        epoch = (
            bisect_right(epochs, batch, key=lambda candidate_epoch: sum(self._count_batches_before(candidate_epoch)))
            - 1
        )
        batches_before = self._count_batches_before(epoch)

        # Shuffle that epoch's batches (`_deal` is a cached `_shuffle_batches`), and look up this one.
        shapes, turns = self._deal(
            tuple(np.subtract(self._count_batches_before(epoch + 1), batches_before)), self.seed, epoch
        )
        shape = int(shapes[batch_in_epoch := batch - sum(batches_before)])
        return shape, batches_before[shape] + int(turns[batch_in_epoch])

    def _count_batches_before(self, epoch: int) -> list[int]:
        """Return how many batches of each shape come before ``epoch``.

        That is the number of the shape's samples in all earlier epochs, divided by the batch size and rounded up.
        """
        return [-(-epoch * len(order) // self.batch) for order in self.shapes]


def draw_replacements(starts: Sequence[int], original: int, *key: int | str) -> Iterator[int]:
    """Yield the indices of all other samples in the order in which they replace the sample ``original``.

    Samples of the same shape come first, and the other shapes follow cyclically. If a shape has no samples left, a
    whole batch thus moves on to the same next shape.

    Args:
        starts: The first index of each shape, followed by the total number of samples.
        key: The seed of the random order within each shape.
    """
    for step in range(len(starts) - 1):
        shape = (bisect_right(starts, original) - 1 + step) % (len(starts) - 1)
        start, stop = starts[shape : shape + 2]

        # `draw_numbers` shuffles the offsets within the shape. In the original's own shape, it omits the original.
        yield from (start + offset for offset in draw_numbers(stop - start, None if step else original - start, *key))


def _make_orders(groups: ShapeGroups, seed: int) -> tuple[Sequence[ShapeOrder], list[int]]:
    """Create the shuffled order of each shape.

    Returns:
        The orders, and the offset to add to each order's sample indices. For a single dataset, the offsets are followed
        by the total number of samples. For a mix, they are all 0.
    """
    if not isinstance(groups, Sequence):
        mix_orders = groups.make_orders(seed)
        return mix_orders, [0] * len(mix_orders)

    # `EpochOrder` shuffles the shards, and then the samples within groups of shards, which `fixed_windows=False`
    # enlarges if the shards are small. The shape's index is part of the seed, so each shape gets its own order.
    orders = [
        EpochOrder(DatasetShape(str(shape_index), sizes), seed, fixed_windows=False)
        for shape_index, sizes in enumerate(groups)
    ]
    return orders, [0, *accumulate(map(len, orders))]


def _shuffle_batches(
    counts: Sequence[int], seed: int, epoch: int
) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
    """Shuffle the batches of one epoch, given the number of batches of each shape.

    Returns:
        For each batch in the shuffled order, the index of its shape, and its number among the batches of that shape.
    """
    shapes = np.repeat(np.arange(len(counts)), counts)[permutation(sum(counts), "shapes", seed, epoch)]

    # Number the batches of each shape 0, 1, 2, ... in their shuffled order. The stable sort groups them by shape.
    turns = np.empty_like(shapes)
    turns[np.argsort(shapes, kind="stable")] = np.concatenate([np.arange(count) for count in counts])
    return shapes, turns
