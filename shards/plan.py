"""Compute which sample is read at which position of a training run.

The order is a pure function: it is the same on every rank, for any world size, and after any restart. A *plan* is an
infinite sequence of positions 0, 1, 2, … Each position is computed by arithmetic alone. So a run that has consumed p
positions continues at p without replaying or remembering anything. A checkpoint stores only three values of the plan:
its digest, the seed and the number of consumed positions.

**One dataset.** An epoch is a run of ``len(dataset)`` positions that has every sample exactly once. The shards (tars)
that are not empty are permuted with the key (seed, epoch, digest). Consecutive shards in that order form a shuffle
*window*: ``WINDOW_SHARDS`` of them or, without ``fixed_windows``, at least enough for 4 096 samples. The samples of a
window are permuted among themselves. So a reader needs only the indexes of one window, or of two while it goes from one
to the next. Each epoch, seed and dataset is shuffled with its own keys.

**Several datasets.** Positions come in periods of ``PERIOD`` *slots*. Each dataset has a *quota* of slots in every
period: its fraction of the total weight, rounded by largest remainder. The slots of a period are assigned to the
datasets with the key (seed, period). Each dataset has its own epochs, whatever the others do: its k-th slot in period q
is its position ``q * quota + k``. To mix datasets by size, use their sizes as weights.

**Batches.** Nothing is dropped or padded: a batch may have the end of one epoch and the start of the next, and every
rank gets ``global_batch / world`` positions of every batch. The batch size is not part of the plan, and may change when
a run resumes.

**How well it shuffles.** This was measured on 100 shards of 256 samples (``bench.shuffle``); values in brackets are for
a permutation of all 25 600 samples. On average, a sample is 0.333 (0.333) of the epoch away from its place in storage,
and 0.337 (0.333) from its place in the epoch before. The storage places of neighbours correlate by 0.04 (0.00), and 7 %
(1 %) of neighbours are from the same shard. A batch of 512 is drawn from 16 (99) shards. 2.7 % (2.0 %) of its pairs
meet again in a batch of the next epoch. If neighbouring shards have the same people, run
``faceloom shards repack --shuffle`` once to make up for the difference. With shards of 42 or 300 samples, 2.1 % or 2.6
% of the pairs meet again.

The order for a given digest and seed never changes. It depends on the raw stream of numpy's Philox, which numpy
guarantees (unlike the methods of its ``Generator``), on a stable sort, and on blake2b. Tests pin it.
"""

import hashlib
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from faceloom.errors import UserError

WINDOW_SHARDS = 16
"""The number of shards whose samples are shuffled together. Without ``fixed_windows``, it is the minimum."""
PERIOD = 4096
"""The number of consecutive positions within which the datasets are mixed according to their weights."""

_ORDER_VERSION = 1
"""The version of the algorithm. It is part of the digest, so that no run resumes in another order than it began in."""
_WINDOW_SAMPLES = 4096
"""Without ``fixed_windows``, a window gets enough shards to hold this many samples on average."""
_CACHED_EPOCHS = 2
"""How many epochs' shard orders are cached, and also how many periods' slot assignments."""
_CACHED_WINDOWS = 4
"""How many windows' sample orders are cached. A reader that prefetches is in two windows at a time."""


@dataclass(frozen=True)
class DatasetShape:
    """What a plan needs to know about a dataset.

    Attributes:
        digest: Identifies the dataset's samples and their order.
        shard_sizes: The number of samples in each shard, in reading order.
        weight: How often the dataset is drawn, relative to the others in the mix. It has no effect for a single dataset.
    """

    digest: str
    shard_sizes: tuple[int, ...]
    weight: float = 1.0


class Draw(NamedTuple):
    """The sample that is read at one position.

    Attributes:
        dataset: The index of the dataset in the plan.
        sample: The number of the sample within that dataset, in reading order.
    """

    dataset: int
    sample: int
    epoch: int
    """How many epochs of this dataset were completed before."""


class Plan:
    """An infinite, deterministic sequence of shuffled samples from one or more datasets.

    The module docstring describes the order. Several threads may use a plan, and its pickle has a few bytes per shard.

    Args:
        fixed_windows: Whether exactly ``WINDOW_SHARDS`` shards are shuffled together, however small they are. That
            mixes worse, but is the default, so that a program which stores only its position keeps its order.
            :func:`faceloom.shards.loader.resume` restores the value that a run began with.

    Raises:
        UserError: If a dataset has no samples, or if a weight is not positive, is infinite or is too small for one slot
            per period.
    """

    def __init__(self, datasets: Sequence[DatasetShape], seed: int, fixed_windows: bool = True) -> None:
        self.datasets = tuple(datasets)
        self.seed = seed
        self._fixed_windows = fixed_windows
        self._orders = [EpochOrder(shape, seed, fixed_windows) for shape in self.datasets]
        self._quotas = compute_quotas(self.datasets)
        self._slots = lru_cache(maxsize=_CACHED_EPOCHS)(self._assign_slots)

    def __reduce__(self) -> tuple[type["Plan"], tuple[tuple[DatasetShape, ...], int, bool]]:
        return Plan, (self.datasets, self.seed, self._fixed_windows)

    def adopt_window_mode(self, digest: str | None) -> None:
        """Flip ``fixed_windows`` in place if that gives this plan the ``digest`` of the run that is being resumed."""
        other_plan = Plan(self.datasets, self.seed, not self._fixed_windows)
        if other_plan.digest == digest:
            self._fixed_windows = other_plan._fixed_windows
            self._orders = other_plan._orders

    @property
    def digest(self) -> str:
        """A hexadecimal sha256 of all that determines the order except the seed: datasets, weights and algorithm."""
        dataset_entries = [
            [shape.digest, [int(size) for size in shape.shard_sizes], quota]
            for shape, quota in zip(self.datasets, self._quotas, strict=True)
        ]

        # Only the resulting window sizes are hashed, so both values of `fixed_windows` give the same digest if they
        # give the same order.
        widths = [order.width for order in self._orders]
        text = json.dumps(
            [_ORDER_VERSION, WINDOW_SHARDS if set(widths) == {WINDOW_SHARDS} else widths, PERIOD, dataset_entries]
        )
        return hashlib.sha256(text.encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """Return the sample that is read at ``position``. Raise ``IndexError`` if the position is negative."""
        if position < 0:
            raise IndexError(f"position {position}: positions start at 0")
        period, slot = divmod(position, PERIOD)

        # A slot's rank is the number of earlier slots in the period that have the same dataset. It has nothing to do
        # with the rank of a process.
        slot_datasets, slot_ranks = self._slots(period)
        dataset = int(slot_datasets[slot])
        epoch, sample = self._orders[dataset].at(period * self._quotas[dataset] + int(slot_ranks[slot]))
        return Draw(dataset, sample, epoch)

    def replacement(self, position: int, attempt: int) -> Draw:
        """Return what to read at ``position`` if its own sample and the first ``attempt - 1`` replacements are damaged.

        Attempts 1, 2, … give different samples of the same dataset, never the damaged one. They are drawn uniformly
        with the key (seed, position), so it does not matter which rank meets the damage. A replacement is seen once
        more in its epoch than other samples.

        Raises:
            LookupError: If the dataset has no further sample, or ``attempt`` is less than 1.
        """
        damaged_draw = self.at(position)
        num_samples = len(self._orders[damaged_draw.dataset])
        if not 1 <= attempt < num_samples:
            raise LookupError(f"position {position}: {num_samples} samples leave no replacement number {attempt}")
        return next(islice(self.draw_replacements(position, damaged_draw.dataset), attempt - 1, None))

    def draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        """Yield the samples of ``dataset`` in the order in which they replace the one at ``position``, which is omitted."""
        planned_draw = self.at(position)
        excluded_sample = planned_draw.sample if planned_draw.dataset == dataset else None
        for sample in draw_numbers(len(self._orders[dataset]), excluded_sample, "replacement", self.seed, position):
            yield Draw(dataset, sample, planned_draw.epoch)

    def _assign_slots(self, period: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
        """Assign the slots of one period to the datasets.

        Returns:
            The dataset of each slot, and the number of earlier slots in the period with the same dataset. Both are
            ``[PERIOD]``.
        """
        # List each dataset as often as its quota says, and shuffle the list.
        slot_datasets = np.repeat(np.arange(len(self._quotas)), self._quotas)[
            permutation(PERIOD, "slots", self.seed, period)
        ]
        slot_ranks = np.empty(PERIOD, np.int64)
        for dataset, quota in enumerate(self._quotas):
            slot_ranks[slot_datasets == dataset] = np.arange(quota)
        return slot_datasets, slot_ranks


def rank_positions(consumed: int, global_batch: int, rank: int, world: int) -> Iterator[range]:
    """Return an endless iterator over the positions that one rank reads, with one range per batch.

    Batch b has the ``global_batch`` positions from ``consumed + b * global_batch`` on. It is split into ``world`` equal
    ranges, and rank r gets the r-th. So the ranks' ranges in order make up the same batch for every world size.

    Args:
        consumed: The number of positions that all ranks together have already consumed.

    Raises:
        UserError: If the batch cannot be divided equally among the ranks.
    """
    if global_batch < 1 or global_batch % world:
        lower = global_batch // world * world
        upper = (global_batch // world + 1) * world
        choice = f"{lower} or {upper}" if lower > 0 else str(upper)
        raise UserError(
            f"a global batch of {global_batch} cannot be divided equally among {world} ranks; make it {choice}, or use "
            "a number of ranks that divides it"
        )
    if not 0 <= rank < world or consumed < 0:
        raise ValueError(f"rank {rank} of {world} after {consumed} positions")
    return _iter_rank_ranges(consumed, global_batch, rank, global_batch // world)


def _iter_rank_ranges(consumed: int, global_batch: int, rank: int, local_batch: int) -> Iterator[range]:
    """Yield the ``local_batch`` positions of ``rank`` in each global batch, without end."""
    while True:
        start = consumed + rank * local_batch
        yield range(start, start + local_batch)
        consumed += global_batch


class EpochOrder:
    """The order of one dataset's samples in every epoch. Recent epochs and windows are cached for nearby positions."""

    def __init__(self, shape: DatasetShape, seed: int, fixed_windows: bool) -> None:
        sizes = np.array(shape.shard_sizes, np.int64)
        if not sizes.sum():
            raise UserError(f"the dataset {shape.digest[:12]} has no samples to train on; remove it from the list")
        self._shards = np.flatnonzero(sizes)
        self._sizes = sizes
        self._starts = np.cumsum(sizes) - sizes
        self._total = int(sizes.sum())

        # Count the shards of average size that hold `_WINDOW_SAMPLES` samples, rounding up.
        num_shards_needed = min(-(-_WINDOW_SAMPLES * len(self._shards) // self._total), len(self._shards))
        self.width = WINDOW_SHARDS if fixed_windows else max(WINDOW_SHARDS, num_shards_needed)
        """The number of shards in a window."""
        self._key = (seed, shape.digest)
        self._epoch = lru_cache(maxsize=_CACHED_EPOCHS)(self._order_shards)
        self._window = lru_cache(maxsize=_CACHED_WINDOWS)(self._order_samples)

    def __len__(self) -> int:
        return self._total

    def at(self, position: int) -> tuple[int, int]:
        """Return the epoch and the sample number at ``position``, which counts only this dataset's draws."""
        epoch, epoch_offset = divmod(position, self._total)
        _, window_ends = self._epoch(epoch)
        window = int(np.searchsorted(window_ends, epoch_offset, side="right"))
        window_start = int(window_ends[window - 1]) if window else 0
        return epoch, int(self._window(epoch, window)[epoch_offset - window_start])

    def _order_shards(self, epoch: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
        """Return the non-empty shards in the order of ``epoch``, and the offset in the epoch at which each window ends."""
        shards = self._shards[permutation(len(self._shards), "shards", *self._key, epoch)]
        window_sizes = np.add.reduceat(self._sizes[shards], np.arange(0, len(shards), self.width))
        return shards, np.cumsum(window_sizes)

    def _order_samples(self, epoch: int, window: int) -> npt.NDArray[np.int64]:
        """Return the sample numbers of one window in their shuffled order."""
        shards = self._epoch(epoch)[0][window * self.width : (window + 1) * self.width]
        samples = np.concatenate([self._starts[shard] + np.arange(self._sizes[shard]) for shard in shards])
        return samples[permutation(len(samples), "samples", *self._key, epoch, window)]


def compute_quotas(datasets: Sequence[DatasetShape]) -> list[int]:
    """Return the number of slots per period for each dataset, in proportion to the weights.

    The numbers are rounded by largest remainder, so that they add up to ``PERIOD``.

    Raises:
        UserError: If a weight is not positive, is infinite or is too small for one slot.
    """
    for index, shape in enumerate(datasets):
        if not 0 < shape.weight < float("inf"):
            raise UserError(
                f"dataset {index} ({shape.digest[:12]}) has weight {shape.weight}; make it greater than 0, or remove "
                "the dataset"
            )

    # Exact arithmetic gives the same quotas on every machine.
    total_weight = sum(Fraction(shape.weight) for shape in datasets)
    exact_quotas = [Fraction(shape.weight) * PERIOD / total_weight for shape in datasets]
    quotas = [int(exact_quota) for exact_quota in exact_quotas]

    # The slots that rounding down has left go to the largest remainders. The key is the negated remainder, so these
    # come first.
    by_remainder = sorted(range(len(exact_quotas)), key=lambda index: (quotas[index] - exact_quotas[index], index))
    for index in by_remainder[: PERIOD - sum(quotas)]:
        quotas[index] += 1
    for index, quota in enumerate(quotas):
        if not quota:
            raise UserError(
                f"dataset {index} has a fraction of {float(exact_quotas[index] / PERIOD):.2g} of the total weight, "
                "which is less "
                f"than one sample in {PERIOD}; raise its weight or remove the dataset"
            )
    return quotas


def permutation(count: int, *key: int | str) -> npt.NDArray[np.intp]:
    """Return a permutation of ``range(count)`` that is determined by ``key``, and never changes between versions."""
    return np.argsort(_make_bit_generator(*key).random_raw(count), kind="stable")


def draw_numbers(count: int, excluded: int | None, *key: int | str) -> Iterator[int]:
    """Yield each number below ``count`` except ``excluded`` once, in a pseudo-random order that ``key`` determines.

    The numbers are drawn lazily, so the first few cost little.
    """
    stream = _make_bit_generator(*key)
    seen_numbers = {excluded} - {None}
    while len(seen_numbers) < count:
        if (number := int(stream.random_raw() % count)) not in seen_numbers:
            seen_numbers.add(number)
            yield number


def _make_bit_generator(*key: int | str) -> np.random.Philox:
    """Create a generator of pseudo-random 64-bit numbers that is seeded with a hash of ``key``."""
    digest = hashlib.blake2b(json.dumps(key).encode(), digest_size=16).digest()
    return np.random.Philox(key=np.frombuffer(digest, "<u8").astype(np.uint64))
