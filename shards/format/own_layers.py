"""List the arrays of users' own layers.

The record of a user's layer declares its arrays in ``config["arrays"]``, as ``{name: [dtype, shape, meaning]}``.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from faceloom.errors import UserError
from faceloom.shards.format.own_arrays import OWN_PREFIX, format_own_field, format_short_name
from faceloom.shards.layers import LayerRecord, layer_names, layer_record_path
from faceloom.shards.schema import FRAMES
from faceloom.storage.whole_files import read_bytes


class OwnArray(NamedTuple):
    """One array of a user's layer.

    Attributes:
        name: The name under which readers know it, such as ``speech.features``.
        field: The name of the stored field, such as ``speech.features.npy``.
        shape: The stored shape, in which ``"frames"`` has become the number of frames of a sample.
    """

    name: str
    field: str
    dtype: str
    shape: tuple[int, ...]
    meaning: str


def list_arrays(record: LayerRecord) -> list[OwnArray]:
    """Return the arrays that the record of a user's layer declares, sorted by name."""
    return [
        OwnArray(
            format_short_name(record.layer, array),
            format_own_field(record.layer, array, dtype),
            dtype,
            tuple(FRAMES if length == "frames" else length for length in shape),
            meaning,
        )
        for array, (dtype, shape, meaning) in sorted(record.config["arrays"].items())
    ]


def iter_own_records(root: Path) -> Iterator[LayerRecord]:
    """Yield the record of each user's layer in a dataset, even if it is unfinished or lacks the newer samples.

    A damaged record is left out, because ``faceloom verify`` and the readers of that layer report it.
    """
    for layer in layer_names(root):
        if layer.startswith(OWN_PREFIX):
            path = layer_record_path(root, layer)
            with suppress(UserError, FileNotFoundError):
                yield LayerRecord.from_bytes(read_bytes(path), path, "")


def list_dataset_arrays(root: Path) -> list[OwnArray]:
    """Return the arrays of all users' layers in a dataset."""
    return [array for record in iter_own_records(root) for array in list_arrays(record)]
