"""Check at the end of a takedown (a removal of footage or of a person) that no tar holds more than the dataset lists."""

from pathlib import Path

from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.layers import LayerRecord, layer_names
from faceloom.storage._whole_files import file_sizes


def find_oversized_tars(root: Path) -> list[str]:
    """Return the recorded paths of the tars, in any layer (group of fields), that are larger than their record says.

    This happens when an older backup has brought back a tar from before a takedown.
    """
    base = DatasetRecord.load(root)
    sizes = file_sizes(root / SHARD_FOLDER)

    # ``may_lag`` also accepts a layer that was made from an earlier version of the dataset.
    layers = (LayerRecord.load(root, name, base, may_lag=True) for name in layer_names(root))
    listed_tars = (*base.shards, *(tar for layer in layers for tar in layer.shards))
    return [tar.file for tar in listed_tars if sizes.get(tar.file.rpartition("/")[2], 0) > tar.bytes]
