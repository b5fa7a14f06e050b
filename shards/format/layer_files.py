"""Find and delete the files of a dataset's added layers by their names, without relying on the layers' records.

For each block, a layer has a tar and an index in ``shards/``, and a ledger fragment in ``layers/NAME/``. Its record,
``layers/NAME.json``, lists these. Readers know only the layers that have a record, but the files outlive a record that
was lost or deleted. Such a layer is an *orphan*. The command that made it writes the record again, and keeps the blocks
that have a fragment.
"""

import re
from collections.abc import Collection, Iterable
from pathlib import Path

from faceloom.shards.dataset import SHARD_FOLDER, index_path, tar_path
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.layers import LAYERS_FOLDER, layer_ledger_path
from faceloom.shards.schema import ADDED_LAYERS, BASE_LAYER, LATENTS_LAYER, LAYER_NAME
from faceloom.storage.whole_files import file_names, remove_files

_SHARD_NAME_PATTERN = re.compile(rf"part-(?P<part>\d{{5,}})\.(?P<layer>{LAYER_NAME.pattern})\.(?:tar|parquet)")


def parse_shard_name(name: str) -> tuple[str, int] | None:
    """Return the layer and the block of a tar or index such as ``part-00042.latents.tar``, or None for any other name."""
    match = _SHARD_NAME_PATTERN.fullmatch(name)
    return (match["layer"], int(match["part"])) if match else None


def list_stored_layers(root: Path, shard_names: Iterable[str] | None = None) -> list[str]:
    """Return the sorted names of the layers other than the base of which the dataset has any file, including orphans.

    A tar whose layer has nothing in ``layers/`` counts only if Faceloom gives layers such names. Otherwise it is taken
    to be the user's own file.

    Args:
        shard_names: The names of the files in ``shards/``, if the caller has listed them already.
    """
    shard_names = file_names(root / SHARD_FOLDER) if shard_names is None else shard_names
    shard_layers = {layer for layer, _ in filter(None, map(parse_shard_name, shard_names))}
    layers = {name.removesuffix(".json") for name in file_names(root / LAYERS_FOLDER)}
    layers.update(filter(_is_known_layer_name, shard_layers))
    return sorted(filter(LAYER_NAME.fullmatch, layers - {BASE_LAYER}))


def _is_known_layer_name(name: str) -> bool:
    """Return whether ``faceloom add`` or ``faceloom encode`` can make a layer of this name."""
    return name in (*ADDED_LAYERS, LATENTS_LAYER) or name.startswith((f"{LATENTS_LAYER}-", OWN_PREFIX))


def remove_layer_blocks(root: Path, layer: str, blocks: Collection[int]) -> None:
    """Delete the files that ``layer`` has for ``blocks``, so that the command that made it computes these blocks again."""
    # The fragments go first, because the presence of a fragment says that its block is done.
    remove_files([layer_ledger_path(root, layer, block) for block in blocks])
    remove_files([path for block in blocks for path in (tar_path(root, block, layer), index_path(root, block, layer))])
