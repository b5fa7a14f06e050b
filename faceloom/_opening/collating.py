"""Teaches PyTorch's default collation our two kinds of dictionary. A user's own ``collate_fn`` sees plain ones."""

from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NoReturn

import torch
from torch.nn.utils.rnn import pad_sequence
from torch.utils.data import default_collate
from torch.utils.data._utils.collate import default_collate_fn_map  # PyTorch documents it for this purpose

from faceloom.errors import UserError


class _Plain(dict[str, Any]):
    def __reduce__(self) -> tuple[Any, ...]:
        """``torch.load`` refuses unknown classes, but knows this one."""
        return OrderedDict, (), None, None, iter(self.items())


class DecodedClip(_Plain):
    """A decoded sample."""

    def __missing__(self, key: object) -> NoReturn:
        """A collation asks for item 0 if it takes one sample for a list of them."""
        lost = "the DataLoader has lost its batch_sampler; give Ray's prepare_data_loader add_dist_sampler=False"
        raise KeyError(lost if key == 0 else key)


class MetaDict(_Plain):
    """A ``meta.json``. Values may be null, and keys differ between samples."""


def collate_clips(clips: Sequence[DecodedClip], **_: object) -> dict[str, Any]:
    """A batch. Audio is padded with silence, because frame rates may differ. Raises :class:`UserError` for mixed shapes."""
    batch = {}
    for field, first in clips[0].items():
        values = [clip[field] for clip in clips]
        shapes = sorted({tuple(each.shape) for each in values}) if isinstance(first, torch.Tensor) else []
        if len(shapes) < 2:
            batch[field] = _stack(field, values)
        elif field == "audio":
            batch[field] = pad_sequence(values, batch_first=True)
        else:
            raise UserError(
                f"{field} has the shapes {list(shapes[0])} and {list(shapes[-1])} in one batch; for batches of one "
                f"shape, use DataLoader(clips, batch_sampler=clips.sampler({len(clips)}))"
            )
    return batch


def _stack(field: str, values: list[Any]) -> Any:
    try:
        return default_collate(values)
    except RuntimeError as error:
        if "shared memory" not in str(error) and "No space left" not in str(error):
            raise
        raise RuntimeError(
            f"a batch of {field} does not fit into /dev/shm; start the container with --shm-size 8g, or use num_workers=0"
        ) from error


def _collate_metas(metas: Sequence[MetaDict], **_: object) -> dict[str, Any]:
    """What PyTorch cannot stack stays a list."""
    batch = {key: [meta.get(key) for meta in metas] for key in {key: None for meta in metas for key in meta}}
    for key, values in batch.items():
        with suppress(TypeError, KeyError, ValueError, RuntimeError):
            batch[key] = default_collate(values)
    return batch


default_collate_fn_map.update({DecodedClip: collate_clips, MetaDict: _collate_metas})
