"""The last look of a takedown at the files of a dataset."""

from pathlib import Path

from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.layers import LayerRecord, layer_names
from faceloom.storage._whole_files import file_sizes


def find_oversized_tars(root: Path) -> list[str]:
    """The tars that are larger than their records say, as when an older backup has brought them back."""
    base = DatasetRecord.load(root)
    sizes = file_sizes(root / SHARD_FOLDER)
    layers = (LayerRecord.load(root, name, base, may_lag=True) for name in layer_names(root))
    listed = (*base.shards, *(tar for layer in layers for tar in layer.shards))
    return [tar.file for tar in listed if sizes.get(tar.file.rpartition("/")[2], 0) > tar.bytes]
