"""Register collate functions for decoded samples and their metadata with PyTorch's ``default_collate``.

Both are subclasses of ``dict``, so a user's own ``collate_fn`` can treat them as plain dictionaries.
"""

from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NoReturn

import torch
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import default_collate
from torch.utils.data._utils.collate import default_collate_fn_map  # PyTorch documents it for this purpose

from faceloom.errors import UserError


class _PortableDict(dict[str, Any]):
    """A dictionary that can be unpickled without Faceloom's classes."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle as an ``OrderedDict``, because ``torch.load`` accepts that class and refuses unknown ones."""
        return OrderedDict, (), None, None, iter(self.items())


class DecodedSample(_PortableDict):
    """The decoded fields of one sample, by name. ``default_collate`` batches these with :func:`collate_samples`."""

    def __missing__(self, key: object) -> NoReturn:
        """Raise ``KeyError``, with advice for key 0, which a collate function asks for if it takes a sample for a batch."""
        message = "the DataLoader has lost its batch_sampler; pass add_dist_sampler=False to Ray's prepare_data_loader"
        raise KeyError(message if key == 0 else key)


class MetaDict(_PortableDict):
    """The contents of a sample's ``meta.json``. Values may be null, and the keys may differ between samples."""


def collate_samples(samples: Sequence[DecodedSample], **_: object) -> dict[str, Any]:
    """Collate decoded samples into a batch.

    Audio is padded with silence, because frame rates and so durations may differ.

    Raises:
        UserError: If any other tensor has different shapes within the batch.
    """
    batch = {}
    for field, first_value in samples[0].items():
        values = [sample[field] for sample in samples]
        shapes = sorted({tuple(tensor.shape) for tensor in values}) if isinstance(first_value, torch.Tensor) else []

        # This branch takes tensors of equal shape, and also all values that are not tensors, which have no shapes.
        if len(shapes) < 2:
            batch[field] = _collate_field(field, values)
        elif field == "audio":
            batch[field] = pad_sequence(values, batch_first=True)
        else:
            raise UserError(
                f"{field} has the shapes {list(shapes[0])} and {list(shapes[-1])} in one batch; for batches of one "
                f"shape, use DataLoader(samples, batch_sampler=samples.sampler({len(samples)}))"
            )
    return batch


def _collate_field(field: str, values: list[Any]) -> Any:
    """Apply ``default_collate`` to the values of one field, and add advice to the error if shared memory runs out."""
    try:
        return default_collate(values)
    except RuntimeError as error:
        if "shared memory" not in str(error) and "No space left" not in str(error):
            raise
        raise RuntimeError(
            f"a batch of {field} does not fit into /dev/shm; start the container with --shm-size 8g, or use num_workers=0"
        ) from error


def _collate_metas(metas: Sequence[MetaDict], **_: object) -> dict[str, Any]:
    """Collate ``meta.json`` dictionaries key by key.

    A missing key counts as None, and values that PyTorch cannot stack stay a list.
    """
    batch = {key: [meta.get(key) for meta in metas] for key in {key: None for meta in metas for key in meta}}
    for key, values in batch.items():
        with suppress(TypeError, KeyError, ValueError, RuntimeError):
            batch[key] = default_collate(values)
    return batch


default_collate_fn_map.update({DecodedSample: collate_samples, MetaDict: _collate_metas})
