"""The map-style PyTorch dataset that ``torch()`` returns for a mix.

Each member of the mix is a :class:`SampleDataset`, whose ``reader`` reads a sample's stored fields, and whose
``decoder`` turns them into the requested ones. A :class:`MixLayout` (``groups``) numbers the samples dataset after
dataset, and creates their shuffled order.
"""

import operator
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

from faceloom.errors import UserError
from faceloom.reading.mix.blend import MixLayout, MixPlan
from faceloom.reading.mix.encoders import describe_encoders, refuse_differences
from faceloom.reading.mix.keys import DATASET_INDEX_KEY, MixKeys
from faceloom.reading.ranks import is_called_by_data_loader
from faceloom.reading.sample_dataset import SampleDataset
from faceloom.reading.shapes import DrawnIndex
from faceloom.shards.plan import DatasetShape, Plan
from faceloom.shards.reader import make_all_taken_down_error
from faceloom.shards.reading.gaps import TakenDown
from faceloom.shards.schema import TOKENS_LAYER


class MixedSampleDataset(SampleDataset):
    """The decoded samples of several datasets, concatenated.

    ``__dataset__`` in each sample is its dataset's index in the list.

    Args:
        listed: The opened datasets, with None for each that has no samples.
        quotas: The datasets' weights as numbers of draws per period of the plan, or None if there are no weights.
        keys: Gives each sample its ``__key__``.

    Raises:
        UserError: If the datasets' fields are incompatible, so that they cannot share a batch.
    """

    groups: MixLayout

    def __init__(self, listed: Sequence[SampleDataset | None], quotas: Sequence[int] | None, keys: MixKeys) -> None:
        self.keys = keys
        self.listed = listed
        self.list_indices = [list_index for list_index, dataset in enumerate(listed) if dataset is not None]
        """For each dataset that has samples, its index in the user's list."""
        self._parts = [dataset for dataset in listed if dataset is not None]
        refuse_differences((dataset.reader.root, _describe_fields(dataset)) for dataset in self._parts)
        sizes = [dataset.sizes for dataset in self._parts]
        self.groups = MixLayout(sizes, quotas)
        self.shapes = dict(sum((Counter(dataset.shapes) for dataset in self._parts), Counter()))

    @property
    def members(self) -> Sequence[SampleDataset]:
        """The datasets of the mix that have samples."""
        return self._parts

    def __len__(self) -> int:
        return self.groups.starts[-1]

    def __getitem__(self, index: int) -> dict[str, Any]:
        """Return a decoded sample. One that was taken down is replaced by another, from a different dataset if necessary.

        Raises:
            UserError: If the mix has weights, and a ``DataLoader`` asks for an index that :meth:`sampler` did not draw.
        """
        if self.groups.quotas and not isinstance(index, DrawnIndex) and is_called_by_data_loader():
            raise UserError(
                "this DataLoader would ignore the weights of the mix; use DataLoader(samples, "
                "batch_sampler=samples.sampler(n)), or open the mix without weights"
            )
        if not -len(self) <= (index := operator.index(index)) < len(self):
            raise IndexError(f"sample {index} of {len(self)}")
        mix_index = index % len(self)
        layout = self.groups

        # Try the sample itself, and then the others of any dataset (None), in an order that the last two arguments
        # seed.
        for dataset, sample in chain(
            [layout.locate(mix_index)], layout.draw_replacements(mix_index, None, "stand-in", mix_index)
        ):
            member = self._parts[dataset]

            # The reader must raise instead of choosing a replacement itself, because it knows only its own dataset.
            with suppress(TakenDown):
                decoded = member.decoder(member.reader.read_without_fallback(sample, member.reader.read_sample))
                decoded[DATASET_INDEX_KEY] = self.list_indices[dataset]
                decoded["__key__"] = self.keys.get_key(self.list_indices[dataset], decoded["__key__"])
                return decoded
        raise make_all_taken_down_error([nonempty_dataset.reader for nonempty_dataset in self._parts])

    def make_plan(self, seed: int, batch: int) -> Plan:
        """Create the plan, or endless sample order, that a loader follows. ``batch`` is the global batch size."""
        datasets = [DatasetShape(member.reader.digest, member.reader.shard_sizes) for member in self._parts]
        return MixPlan(datasets, self.groups, seed, batch)

    def __repr__(self) -> str:
        return f"<mix of {', '.join(map(repr, self._parts))}>"


def _describe_fields(samples: SampleDataset) -> Mapping[str, object]:
    """Return the properties of a dataset's fields that must match across a mix, by their names for error messages.

    Besides types and shapes, they identify the encoders, because latents and tokens of different models can have the
    same shape.
    """
    reader = samples.reader
    facts = dict[str, object]()

    # These are the requested metadata columns. The value that replaces null reveals the type, unless it is None.
    for key, null_value in samples.decoder.keys.items():
        if null_value is not None:
            facts[key] = "a text" if isinstance(null_value, str) else "a number"

    # The reader knows the arrays of only one sample, which is representative only if all have one shape. That shape is
    # part of the name, so datasets of different shapes are not compared.
    if len(samples.shapes) == 1:
        for field, (dtype, shape) in reader.arrays.items():
            facts[f"{field} of samples {list(*samples.shapes)}"] = f"{dtype} {list(shape)}"

    return facts | describe_encoders(reader.root, reader.fields, has_tokens_layer=TOKENS_LAYER in reader.join.layers)
