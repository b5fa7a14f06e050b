"""The map-style PyTorch dataset that ``Dataset.torch()`` returns.

A dataset has one shape, but an export or a mix may have several, so batches need a sampler that keeps the shapes apart.
"""

import operator
from collections.abc import Mapping, Sequence
from typing import Any

import torch.utils.data

from faceloom.reading.decoding import SampleDecoder
from faceloom.reading.shapes import ShapeGroups, ShapePlan, ShapeSampler
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset

Shapes = Mapping[tuple[int, int, int], tuple[int, ...]]
"""Maps each ``(frames, height, width)`` to the number of such samples in each shard, in the order of sample indices."""


class SampleDataset(torch.utils.data.Dataset[dict[str, Any]]):
    """A map-style dataset of decoded samples.

    Args:
        reader: Reads the stored fields of a sample by its index. Samples of one shape have consecutive indices.
        decoder: Turns those stored fields into the ones that the user requested, such as frames and audio.

    Attributes:
        shapes: The number of samples of each ``(frames, height, width)``.
    """

    def __init__(self, reader: ShardedDataset, shapes: Shapes, decoder: SampleDecoder) -> None:
        self.reader = reader
        self.sizes = shapes
        self.decoder = decoder
        self.groups: ShapeGroups = list(shapes.values())
        self.shapes = {shape: sum(sizes) for shape, sizes in shapes.items()}

    @property
    def members(self) -> Sequence["SampleDataset"]:
        """The datasets that this one consists of: just itself, unless it is a mix."""
        return [self]

    def __len__(self) -> int:
        return len(self.reader)

    def __getitem__(self, index: int) -> dict[str, Any]:
        """Return the decoded fields of a sample, with its id under ``__key__``.

        Raises:
            IndexError: If there is no such sample.
            DamageError: If the sample's data is damaged.
        """
        return self.decoder(self.reader[operator.index(index)])

    def sampler(
        self,
        batch_size: int,
        *,
        seed: int = 0,
        drop_last: bool = False,
        rank: int | None = None,
        world: int | None = None,
    ) -> ShapeSampler:
        """Return a ``batch_sampler`` for a ``DataLoader`` that yields shuffled batches of one shape each.

        By default, a pass contains every sample. The last batch of a shape may be short, and up to ``world - 1``
        batches are repeated so that all ranks get equally many. In a mix with weights, a pass still has as many samples
        as the mix, but draws them in proportion to the weights, and each dataset continues where it stopped in the
        previous pass.

        If Accelerate splits the batches over the ranks, ``rank`` and ``world`` are ignored, and a short batch is filled
        with samples of its shape. Once an ``Accelerator`` exists, the sampler's length before ``prepare`` counts the
        batches of all ranks, unless ``rank`` and ``world`` are passed.

        Args:
            seed: Determines the order, together with the epoch that is chosen with ``set_epoch``.
            drop_last: Omit short batches, and omit surplus batches instead of repeating others.
            rank: The rank of this process. By default, it is taken from ``torch.distributed`` when a pass begins.
            world: The number of ranks, with the same default.
        """
        return ShapeSampler(self.groups, batch_size, seed, drop_last, rank, world)

    def make_plan(self, seed: int, batch: int) -> Plan:
        """Create the plan, or endless sample order, that a loader follows. ``batch`` is the global batch size."""
        # `DatasetShape` is not a sample's shape. It tells a plan the dataset's digest (a hash of its samples and their
        # order) and the number of samples in each shard.
        datasets = [DatasetShape(self.reader.digest, self.reader.shard_sizes)]

        # Only a `ShapePlan` keeps each global batch to one shape. Both plans shuffle within groups of shards, and
        # `fixed_windows=False` enlarges these groups if the shards are small.
        if len(self.shapes) > 1:
            return ShapePlan(datasets, self.groups, seed, batch)
        return Plan(datasets, seed, fixed_windows=False)

    def __repr__(self) -> str:
        shapes = (f"{count:,} of {t} frames, {h} px high and {w} wide" for (t, h, w), count in self.shapes.items())
        return f"<samples of {self.reader.root} with {', '.join(self.decoder.fields)}: {'; '.join(shapes)}>"
