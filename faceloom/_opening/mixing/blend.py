"""The order of a mix, for the sampler and the loader alike. Its samples are numbered dataset after dataset."""

import hashlib
import json
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate, chain
from typing import NamedTuple

from faceloom._opening.shapes import ShapeOrder, ShapePlan
from faceloom.shards._format.clip_shards import ClipShape
from faceloom.shards.plan import PERIOD, DatasetShape, Draw, Plan, _draw_numbers, _EpochOrder


class _Run(NamedTuple):
    """The samples of one shape in one dataset. ``first`` is a number in the mix, and ``sizes`` are by shard."""

    shape: ClipShape
    dataset: int
    first: int
    sizes: tuple[int, ...]
    share: float
    """Of all samples that are drawn; 0 without weights."""


class MixLayout:
    """Datasets whose shards have these ``sizes`` by shape. With ``quotas``, each gets so many of ``PERIOD`` draws.

    An epoch is as long as the mix, but at least ``least``.
    """

    def __init__(
        self, sizes: Sequence[Mapping[ClipShape, tuple[int, ...]]], quotas: Sequence[int] | None, least: int = 0
    ) -> None:
        self.sizes = sizes
        self.quotas = quotas
        self._least = least
        self.starts = [0, *accumulate(sum(map(sum, each.values())) for each in sizes)]
        self._runs: list[_Run] = []
        for dataset, shapes in enumerate(sizes):
            first, stop = self.starts[dataset : dataset + 2]
            per_sample = quotas[dataset] / PERIOD / (stop - first) if quotas else 0
            for shape, counts in shapes.items():
                self._runs.append(_Run(shape, dataset, first, counts, per_sample * sum(counts)))
                first += sum(counts)
        self.shapes = sorted({run.shape for run in self._runs})

    def locate(self, number: int) -> tuple[int, int]:
        """The dataset of a sample, and its number there."""
        dataset = bisect_right(self.starts, number) - 1
        return dataset, number - self.starts[dataset]

    def make_orders(self, seed: int) -> list[ShapeOrder]:
        """One for each shape."""
        length = max(self.starts[-1], self._least)
        groups = ([run for run in self._runs if run.shape == shape] for shape in self.shapes)
        return [_Weighted(runs, seed, length) if self.quotas else _Joined(runs, seed) for runs in groups]

    def draw_replacements(self, own: int, dataset: int | None, *key: int | str) -> Iterator[tuple[int, int]]:
        """All samples but ``own``, or all of ``dataset``, as :meth:`locate` gives them.

        Samples of its shape come first, beginning with its own dataset. So batches and weights hold while they can.
        """
        mine = self._runs[bisect_right(self._runs, own, key=lambda run: run.first) - 1]
        for run in sorted(self._runs, key=lambda run: (run.shape < mine.shape, run.shape, run is not mine)):
            if dataset in (None, run.dataset):
                numbers = _draw_numbers(sum(run.sizes), own - run.first if run is mine else None, *key)
                yield from (self.locate(run.first + number) for number in numbers)


class _Joined:
    """Shuffles the shards of all ``runs`` as if one dataset had them, so that an epoch has each sample once."""

    def __init__(self, runs: Sequence[_Run], seed: int) -> None:
        self._runs = runs
        self._starts = [0, *accumulate(sum(run.sizes) for run in runs)]
        whole = DatasetShape(str(runs[0].shape), tuple(chain.from_iterable(run.sizes for run in runs)))
        self._order = _EpochOrder(whole, seed, fixed_windows=False)

    def __len__(self) -> int:
        return len(self._order)

    def at(self, position: int) -> tuple[int, int]:
        epoch, sample = self._order.at(position)
        run = bisect_right(self._starts, sample) - 1
        return epoch, self._runs[run].first + sample - self._starts[run]


class _Weighted:
    """Lets a :class:`Plan` mix the ``runs``. Its length is their part of an epoch of ``length`` draws."""

    def __init__(self, runs: Sequence[_Run], seed: int, length: int) -> None:
        share = sum(run.share for run in runs)
        least = 2 * share / PERIOD  # a plan refuses a run without a slot, and a shape may be that rare in a dataset
        shapes = [DatasetShape(f"{run.shape} {run.dataset}", run.sizes, max(run.share, least)) for run in runs]
        self._runs = runs
        self._plan = Plan(shapes, seed, fixed_windows=False)
        self._length = max(1, round(share * length))

    def __len__(self) -> int:
        return self._length

    def at(self, position: int) -> tuple[int, int]:
        draw = self._plan.at(position)
        return draw.epoch, self._runs[draw.dataset].first + draw.sample


class MixPlan(ShapePlan):
    """The plan of a mix of ``datasets``."""

    def __init__(self, datasets: Sequence[DatasetShape], blend: MixLayout, seed: int, batch: int) -> None:
        # No user sees these epochs. Long ones keep the rounding of the shapes' shares small.
        self._blend = MixLayout(blend.sizes, blend.quotas, least=PERIOD)
        super().__init__(datasets, self._blend, seed, batch)

    @property
    def digest(self) -> str:
        """The size of a batch is part of the order only if there are several shapes."""
        blend = self._blend
        batch = self._batch if len(blend.shapes) > 1 else None
        parts = [super(ShapePlan, self).digest, [list(each.items()) for each in blend.sizes], blend.quotas, batch]
        return hashlib.sha256(json.dumps(parts).encode()).hexdigest()

    def at(self, position: int) -> Draw:
        """The draw at ``position``."""
        epoch, number = self._draw(position)
        return Draw(*self._blend.locate(number), epoch)

    def _draw(self, position: int) -> tuple[int, int]:
        return super()._draw(position) if len(self._shapes) > 1 else self._shapes[0].at(position)

    def _draw_replacements(self, position: int, dataset: int) -> Iterator[Draw]:
        """With several shapes, another dataset helps out before another shape does."""
        epoch, own = self._draw(position)
        among = dataset if len(self._shapes) == 1 else None
        for found in self._blend.draw_replacements(own, among, "replacement", self.seed, position):
            yield Draw(*found, epoch)
