"""Which sample comes at which position: a pure function, the same on every rank, for any world size, after any restart.

A plan is an infinite sequence of positions 0, 1, 2, … Each position is computed by arithmetic alone. So a run that has
consumed p positions continues at p without replaying or remembering anything. A checkpoint stores only three values of the
plan: its digest, the seed and the number of consumed positions.

**One dataset.** An epoch is a run of ``len(dataset)`` positions that has every sample exactly once. The shards that are
not empty are permuted with the key (seed, epoch, digest). Consecutive shards in that order are a window: ``WINDOW_SHARDS``
of them or, without ``fixed_windows``, at least enough for 4 096 samples. The samples of a window are permuted among
themselves. So a reader needs only the indexes of one window, or of two while it goes from one to the next. No two epochs,
seeds or datasets have the same order.

**Several datasets.** Positions come in periods of ``PERIOD``. Each dataset has a quota in every period: its share of the
weights, rounded by largest remainder. The slots of a period are dealt to the datasets with the key (seed, period). Each
dataset has its own epochs, whatever the others do: its k-th slot in period q is its position ``q * quota + k``. To mix
datasets by size, use their sizes as weights.

**Batches.** Nothing is dropped or padded: a batch may have the end of one epoch and the start of the next, and every rank
gets ``global_batch / world`` positions of every batch. The batch size is not part of the plan and may change when a run
resumes.

**How well it shuffles.** This was measured on 100 shards of 256 samples (``bench.shuffle``); values in brackets are for
a permutation of all 25 600 samples. On average, a sample is 0.333 (0.333) of the epoch away from its place in storage, and
0.337 (0.333) from its place in the epoch before. The storage places of neighbours correlate by 0.04 (0.00), and 7 % (1 %)
of neighbours are from the same shard. A batch of 512 is drawn from 16 (99) shards. 2.7 % (2.0 %) of its pairs meet again
in a batch of the next epoch. If neighbouring shards have the same people, run ``faceloom shards repack --shuffle`` once to
make up for the difference. With shards of 42 or 300 samples, 2.1 % or 2.6 % of the pairs meet again.

The order of a digest never changes. It depends on the raw stream of numpy's Philox, which numpy guarantees (unlike the
methods of its ``Generator``), on a stable sort, and on blake2b. Tests pin it.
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
PERIOD = 4096

_VERSION = 1  # of the order; it changes the digest, so that no run resumes in another order than it began in
_WINDOW_SAMPLES = 4096
_EPOCHS_KEPT = 2
_WINDOWS_KEPT = 4  # a reader that prefetches is in two windows at a time


@dataclass(frozen=True)
class DatasetShape:
    """What a plan knows about a dataset: its ``digest``, the samples in each shard in reading order, and its weight.

    ``weight`` is relative to that of the other datasets in the mix. It has no meaning for a single dataset.
    """

    digest: str
    shard_sizes: tuple[int, ...]
    weight: float = 1.0


class Draw(NamedTuple):
    """What is read at a position: ``sample`` (its number in reading order) of dataset number ``dataset``."""

    dataset: int
    sample: int
    epoch: int
    """How often the dataset has been completed before."""


class Plan:
    """The sequence of samples described above. Several threads may use it. Its pickle has a few bytes per shard.

    With ``fixed_windows``, a window has ``WINDOW_SHARDS`` shards however small they are. That mixes worse, but is the
    default, so that a program which stores only its position keeps its order.
    :func:`faceloom.shards.loader.resume` sets this as the run had it.

    Raises :class:`UserError` for a dataset without samples, and for a weight that is not positive or too small for a slot.
    """

    def __init__(self, datasets: Sequence[DatasetShape], seed: int, fixed_windows: bool = True) -> None:
        self.datasets = tuple(datasets)
        self.seed = seed
        self._fixed_windows = fixed_windows
        self._orders = [_EpochOrder(shape, seed, fixed_windows) for shape in self.datasets]
        self._quotas = _compute_quotas(self.datasets)
        self._slots = lru_cache(maxsize=_EPOCHS_KEPT)(self._deal_slots)

    def __reduce__(self) -> tuple[type["Plan"], tuple[tuple[DatasetShape, ...], int, bool]]:
        return Plan, (self.datasets, self.seed, self._fixed_windows)

    def _adopt_window_mode(self, digest: str | None) -> None:
        """Take the other kind of windows if the run with this ``digest`` began with them."""
        other = Plan(self.datasets, self.seed, not self._fixed_windows)
        if other.digest == digest:
            self._fixed_windows, self._orders = other._fixed_windows, other._orders

    @property
    def digest(self) -> str:
        """Identifies all that determines the order except the seed: the datasets, their weights and the algorithm. Hex."""
        parts = [
            [shape.digest, [int(size) for size in shape.shard_sizes], quota]
            for shape, quota in zip(self.datasets, self._quotas, strict=True)
        ]
        widths = [order.width for order in self._orders]
        text = json.dumps([_VERSION, WINDOW_SHARDS if set(widths) == {WINDOW_SHARDS} else widths, PERIOD, parts])
        return hashlib.sha256(text.encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """The draw at ``position`` (0 or more)."""
        if position < 0:
            raise IndexError(f"position {position}: positions start at 0")
        period, slot = divmod(position, PERIOD)
        slots, ranks = self._slots(period)
        dataset = int(slots[slot])
        epoch, sample = self._orders[dataset].at(period * self._quotas[dataset] + int(ranks[slot]))
        return Draw(dataset, sample, epoch)

    def replacement(self, position: int, attempt: int) -> Draw:
        """What to read at ``position`` if its own sample and the first ``attempt - 1`` replacements are damaged.

        Attempts 1, 2, … give different samples of the same dataset, never the damaged one. They are drawn uniformly with
        the key (seed, position), so it does not matter which rank meets the damage. A replacement is seen once more in its
        epoch than other samples. Raises ``LookupError`` if the dataset has no further sample.
        """
        damaged = self.at(position)
        total = len(self._orders[damaged.dataset])
        if not 1 <= attempt < total:
            raise LookupError(f"position {position}: {total} samples leave no replacement number {attempt}")
        return next(islice(self._draw_replacements(position, damaged.dataset), attempt - 1, None))

    def _draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        """All samples of ``dataset`` but the one at ``position``, in the order in which they replace it."""
        own = self.at(position)
        but = own.sample if own.dataset == dataset else None
        for sample in _draw_numbers(len(self._orders[dataset]), but, "replacement", self.seed, position):
            yield Draw(dataset, sample, own.epoch)

    def _deal_slots(self, period: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
        """The dataset of each slot of a period, and the slot's rank among those of its dataset; both ``[PERIOD]``."""
        slots = np.repeat(np.arange(len(self._quotas)), self._quotas)[permutation(PERIOD, "slots", self.seed, period)]
        ranks = np.empty(PERIOD, np.int64)
        for dataset, quota in enumerate(self._quotas):
            ranks[slots == dataset] = np.arange(quota)
        return slots, ranks


def rank_positions(consumed: int, global_batch: int, rank: int, world: int) -> Iterator[range]:
    """The positions that ``rank`` of ``world`` reads, batch after batch without end.

    ``consumed`` is the number of positions that all ranks together have consumed before. Batch b has the ``global_batch``
    positions from ``consumed + b * global_batch`` on. It is split into ``world`` equal runs, and rank r gets the r-th. So
    the ranks' runs in order are the batch, for every world size. Raises :class:`UserError` if the batch cannot be divided
    equally.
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
    return _runs(consumed, global_batch, rank, global_batch // world)


def _runs(consumed: int, global_batch: int, rank: int, share: int) -> Iterator[range]:
    while True:
        first = consumed + rank * share
        yield range(first, first + share)
        consumed += global_batch


class _EpochOrder:
    """The epochs of one dataset. Results are cached for nearby accesses."""

    def __init__(self, shape: DatasetShape, seed: int, fixed_windows: bool) -> None:
        sizes = np.array(shape.shard_sizes, np.int64)
        if not sizes.sum():
            raise UserError(f"the dataset {shape.digest[:12]} has no samples to train on; leave it out")
        self._shards = np.flatnonzero(sizes)
        self._sizes = sizes
        self._starts = np.cumsum(sizes) - sizes
        self._total = int(sizes.sum())
        enough = min(-(-_WINDOW_SAMPLES * len(self._shards) // self._total), len(self._shards))
        self.width = WINDOW_SHARDS if fixed_windows else max(WINDOW_SHARDS, enough)
        """The shards in a window."""
        self._key = (seed, shape.digest)
        self._epoch = lru_cache(maxsize=_EPOCHS_KEPT)(self._order_shards)
        self._window = lru_cache(maxsize=_WINDOWS_KEPT)(self._order_samples)

    def __len__(self) -> int:
        return self._total

    def at(self, position: int) -> tuple[int, int]:
        """Epoch and sample number at a position of this dataset alone."""
        epoch, within = divmod(position, self._total)
        _, ends = self._epoch(epoch)
        window = int(np.searchsorted(ends, within, side="right"))
        first = int(ends[window - 1]) if window else 0
        return epoch, int(self._window(epoch, window)[within - first])

    def _order_shards(self, epoch: int) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.int64]]:
        """The shards of an epoch in order, and where in the epoch each window ends."""
        shards = self._shards[permutation(len(self._shards), "shards", *self._key, epoch)]
        per_window = np.add.reduceat(self._sizes[shards], np.arange(0, len(shards), self.width))
        return shards, np.cumsum(per_window)

    def _order_samples(self, epoch: int, window: int) -> npt.NDArray[np.int64]:
        """The sample numbers of a window in order."""
        shards = self._epoch(epoch)[0][window * self.width : (window + 1) * self.width]
        samples = np.concatenate([self._starts[shard] + np.arange(self._sizes[shard]) for shard in shards])
        return samples[permutation(len(samples), "samples", *self._key, epoch, window)]


def _compute_quotas(datasets: Sequence[DatasetShape]) -> list[int]:
    """The slots of each dataset in a period: its share of the weights, rounded so that they add up (largest remainder)."""
    for number, shape in enumerate(datasets):
        if not 0 < shape.weight < float("inf"):
            raise UserError(
                f"dataset {number} ({shape.digest[:12]}) has weight {shape.weight}; make it greater than 0, or leave "
                "the dataset out"
            )
    total = sum(Fraction(shape.weight) for shape in datasets)  # exact: the same quotas on every machine
    shares = [Fraction(shape.weight) * PERIOD / total for shape in datasets]
    quotas = [int(share) for share in shares]
    by_remainder = sorted(range(len(shares)), key=lambda number: (quotas[number] - shares[number], number))
    for number in by_remainder[: PERIOD - sum(quotas)]:
        quotas[number] += 1
    for number, quota in enumerate(quotas):
        if not quota:
            raise UserError(
                f"dataset {number} has a share of {float(shares[number] / PERIOD):.2g} of the weights, which is less "
                f"than one sample in {PERIOD}; raise its weight or leave the dataset out"
            )
    return quotas


def permutation(count: int, *key: int | str) -> npt.NDArray[np.intp]:
    """The permutation of ``count`` items that belongs to ``key``: an array ``[count]`` that never changes."""
    return np.argsort(_stream(*key).random_raw(count), kind="stable")


def _draw_numbers(count: int, but: int | None, *key: int | str) -> Iterator[int]:
    """The numbers below ``count`` other than ``but``, in the order that belongs to ``key``. The first few cost little."""
    stream = _stream(*key)
    tried = {but} - {None}
    while len(tried) < count:
        if (number := int(stream.random_raw() % count)) not in tried:
            tried.add(number)
            yield number


def _stream(*key: int | str) -> np.random.Philox:
    """A stream of 64-bit numbers that belongs to ``key``."""
    digest = hashlib.blake2b(json.dumps(key).encode(), digest_size=16).digest()
    return np.random.Philox(key=np.frombuffer(digest, "<u8").astype(np.uint64))
