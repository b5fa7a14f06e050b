"""The sample order of a mix, shared by the batch sampler and the resumable loader.

The samples of a mix are indexed dataset after dataset. A batch must have a single shape, so each shape gets its own
order over the datasets that have it. Without weights, that order contains each sample once per epoch. With weights,
each dataset has a *quota*, the number of draws that it gets out of every ``PERIOD``.

A *run* is the samples of one shape in one dataset. ``DatasetShape`` is not a sample's shape, but what a plan must know
about a dataset: a name that seeds its order, the number of samples in each shard, and a weight. Samples are shuffled
within groups of shards, which ``fixed_windows=False`` enlarges if the shards are small.
"""

import hashlib
import json
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import NamedTuple

from faceloom.reading.shapes import ShapeOrder, ShapePlan
from faceloom.shards.format.clip_shards import ClipShape
from faceloom.shards.plan import PERIOD, DatasetShape, Draw, EpochOrder, Plan, draw_numbers


class _ShapeRun(NamedTuple):
    """The samples of one shape in one dataset.

    Attributes:
        dataset: The dataset's index.
        first: The index of the first sample within the mix.
        sizes: The number of samples in each shard.
    """

    shape: ClipShape
    dataset: int
    first: int
    sizes: tuple[int, ...]
    share: float
    """The fraction of all draws that come from this run, or 0 if the mix has no weights."""


class MixLayout:
    """The arrangement of a mix's samples by dataset and shape.

    Args:
        sizes: For each dataset and shape, the number of samples in each shard.
        quotas: How many of every ``PERIOD`` draws each dataset gets, or None if the mix has no weights.
        min_epoch_length: With quotas, an epoch has as many draws as the mix has samples, but at least this many.

    Attributes:
        starts: The index of each dataset's first sample, followed by the total number of samples.
        shapes: The distinct shapes, sorted.
    """

    def __init__(
        self,
        sizes: Sequence[Mapping[ClipShape, tuple[int, ...]]],
        quotas: Sequence[int] | None,
        min_epoch_length: int = 0,
    ) -> None:
        self.sizes = sizes
        self.quotas = quotas
        self._min_epoch_length = min_epoch_length
        self.starts = [0, *accumulate(sum(map(sum, dataset_sizes.values())) for dataset_sizes in sizes)]
        self._runs: list[_ShapeRun] = []
        for dataset, shapes in enumerate(sizes):
            first, stop = self.starts[dataset : dataset + 2]
            fraction_per_sample = quotas[dataset] / PERIOD / (stop - first) if quotas else 0
            for shape, counts in shapes.items():
                self._runs.append(_ShapeRun(shape, dataset, first, counts, fraction_per_sample * sum(counts)))
                first += sum(counts)
        self.shapes = sorted({run.shape for run in self._runs})

    def locate(self, number: int) -> tuple[int, int]:
        """Convert an index in the mix to the index of a dataset and the sample's index within that dataset."""
        dataset = bisect_right(self.starts, number) - 1
        return dataset, number - self.starts[dataset]

    def make_orders(self, seed: int) -> list[ShapeOrder]:
        """Create the shuffled order of each shape, in the order of ``shapes``."""
        length = max(self.starts[-1], self._min_epoch_length)
        groups = ([run for run in self._runs if run.shape == shape] for shape in self.shapes)
        return [_WeightedOrder(runs, seed, length) if self.quotas else _UnweightedOrder(runs, seed) for runs in groups]

    def draw_replacements(self, own: int, dataset: int | None, *key: int | str) -> Iterator[tuple[int, int]]:
        """Yield ``(dataset, index in dataset)`` for the other samples, in the order in which they replace one sample.

        Samples of the same shape come first, beginning with the same dataset. This preserves the batch's shape and the
        weights for as long as possible.

        Args:
            own: The index in the mix of the sample to replace.
            dataset: If not None, only samples of this dataset are yielded.
            key: The seed of the random order.
        """
        original_run = self._runs[bisect_right(self._runs, own, key=lambda run: run.first) - 1]

        # Sort the runs: the original's own, the others of its shape, the later shapes, and then the earlier shapes.
        for run in sorted(
            self._runs, key=lambda run: (run.shape < original_run.shape, run.shape, run is not original_run)
        ):
            if dataset in (None, run.dataset):
                # Shuffle the offsets within the run, and omit the original sample.
                numbers = draw_numbers(sum(run.sizes), own - run.first if run is original_run else None, *key)
                yield from (self.locate(run.first + number) for number in numbers)


class _UnweightedOrder:
    """The order of one shape without weights. All shards are shuffled as one dataset, so an epoch has each sample once."""

    def __init__(self, runs: Sequence[_ShapeRun], seed: int) -> None:
        self._runs = runs
        self._starts = [0, *accumulate(sum(run.sizes) for run in runs)]
        combined = DatasetShape(str(runs[0].shape), tuple(chain.from_iterable(run.sizes for run in runs)))
        self._order = EpochOrder(combined, seed, fixed_windows=False)

    def __len__(self) -> int:
        return len(self._order)

    def at(self, position: int) -> tuple[int, int]:
        """Return the epoch and the index in the mix of the sample at ``position``."""
        epoch, sample = self._order.at(position)
        run = bisect_right(self._starts, sample) - 1
        return epoch, self._runs[run].first + sample - self._starts[run]


class _WeightedOrder:
    """The order of one shape with weights, in which a :class:`Plan` interleaves the datasets.

    Args:
        length: The number of draws in an epoch of the whole mix. This order's length is its shape's fraction of them.
    """

    def __init__(self, runs: Sequence[_ShapeRun], seed: int, length: int) -> None:
        shape_fraction = sum(run.share for run in runs)

        # A plan rejects a weight too small for one draw per period, and a shape may be that rare in a dataset.
        min_weight = 2 * shape_fraction / PERIOD
        shapes = [DatasetShape(f"{run.shape} {run.dataset}", run.sizes, max(run.share, min_weight)) for run in runs]
        self._runs = runs
        self._plan = Plan(shapes, seed, fixed_windows=False)
        self._length = max(1, round(shape_fraction * length))

    def __len__(self) -> int:
        return self._length

    def at(self, position: int) -> tuple[int, int]:
        """Return the epoch and the index in the mix of the sample at ``position``. Each dataset counts its own epochs."""
        draw = self._plan.at(position)
        return draw.epoch, self._runs[draw.dataset].first + draw.sample


class MixPlan(ShapePlan):
    """The plan that the resumable loader follows for a mix. ``batch`` is the global batch size."""

    def __init__(self, datasets: Sequence[DatasetShape], layout: MixLayout, seed: int, batch: int) -> None:
        # With weights, each shape's number of draws per epoch is rounded, which distorts the weights if an epoch is
        # short. So use epochs of at least `PERIOD` draws. The loader is endless, so their length does not matter
        # otherwise.
        self._layout = MixLayout(layout.sizes, layout.quotas, min_epoch_length=PERIOD)
        super().__init__(datasets, self._layout, seed, batch)

    @property
    def digest(self) -> str:
        """A hash of everything but the seed that determines the order.

        It includes the batch size only if there are several shapes.
        """
        layout = self._layout
        batch = self.batch if len(layout.shapes) > 1 else None

        # `super(ShapePlan, self)` skips the digest of `ShapePlan`, which always includes the batch size.
        parts = [
            super(ShapePlan, self).digest,
            [list(dataset_sizes.items()) for dataset_sizes in layout.sizes],
            layout.quotas,
            batch,
        ]
        return hashlib.sha256(json.dumps(parts).encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """Return the dataset and sample to read at ``position``."""
        epoch, index = self.draw(position)
        return Draw(*self._layout.locate(index), epoch)

    def draw(self, position: int) -> tuple[int, int]:
        """Return the epoch and the index in the mix of the sample at ``position``."""
        # `shapes` holds the order of each shape. With only one, positions need not be grouped into batches.
        return super().draw(position) if len(self.shapes) > 1 else self.shapes[0].at(position)

    def draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        """Yield other samples in the order in which they replace the one at ``position``.

        With one shape, they all come from ``dataset``. With several, that argument is ignored, and the same shape in
        another dataset is preferred to another shape.
        """
        epoch, original = self.draw(position)
        only_dataset = dataset if len(self.shapes) == 1 else None
        for replacement in self._layout.draw_replacements(original, only_dataset, "replacement", self.seed, position):
            yield Draw(*replacement, epoch)
