"""What ``.torch()`` returns: decoded samples by number."""

import operator
from collections.abc import Mapping, Sequence
from typing import Any

import torch.utils.data

from faceloom._opening.decoding import SampleDecoder
from faceloom._opening.shapes import ShapeGroups, ShapePlan, ShapeSampler
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import ShardedDataset

Shapes = Mapping[tuple[int, int, int], tuple[int, ...]]
"""By frames, height and width, in the order of the samples' numbers: how many samples each shard has."""


class ClipDataset(torch.utils.data.Dataset[dict[str, Any]]):
    """A map-style dataset. ``shapes`` counts its samples by frames, height and width."""

    def __init__(self, reader: ShardedDataset, shapes: Shapes, decoder: SampleDecoder) -> None:
        self._reader = reader
        self._sizes = shapes
        self._decoder = decoder
        self._groups: ShapeGroups = list(shapes.values())
        self.shapes = {shape: sum(sizes) for shape, sizes in shapes.items()}

    @property
    def _members(self) -> Sequence["ClipDataset"]:
        """The clips of each dataset; a mix has several."""
        return [self]

    def __len__(self) -> int:
        return len(self._reader)

    def __getitem__(self, index: int) -> dict[str, Any]:
        """The fields of a sample, and its clip id as ``__key__``. Raises ``IndexError`` and :class:`DamageError`."""
        return self._decoder(self._reader[operator.index(index)])

    def sampler(
        self,
        batch_size: int,
        *,
        seed: int = 0,
        drop_last: bool = False,
        rank: int | None = None,
        world: int | None = None,
    ) -> ShapeSampler:
        """A ``batch_sampler`` for a ``DataLoader``: batches of one shape, shuffled by ``seed`` and ``set_epoch``.

        A pass has every sample. The last batch of a shape may be short, and up to ``world - 1`` batches come twice, so that
        all ranks get equally many. With ``drop_last``, short and surplus batches are left out instead.
        ``rank`` and ``world`` default to the values of ``torch.distributed`` when a pass begins. If Accelerate splits the
        batches, they are ignored, and a short batch is filled with samples of its shape. Once there is an
        ``Accelerator``, the length before its ``prepare`` counts the batches of all ranks, unless the two are given.

        In a mix with weights, a pass has as many samples, but in those shares. Each dataset goes on where it has stopped.
        """
        return ShapeSampler(self._groups, batch_size, seed, drop_last, rank, world)

    def _make_plan(self, seed: int, batch: int) -> Plan:
        whole = [DatasetShape(self._reader.digest, self._reader.shard_sizes)]
        if len(self.shapes) > 1:
            return ShapePlan(whole, self._groups, seed, batch)
        return Plan(whole, seed, fixed_windows=False)

    def __repr__(self) -> str:
        shapes = (f"{count:,} of {t} frames, {h} px high and {w} wide" for (t, h, w), count in self.shapes.items())
        return f"<clips of {self._reader.root} with {', '.join(self._decoder.fields)}: {'; '.join(shapes)}>"
