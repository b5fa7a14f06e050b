"""Check at the end of a takedown (a removal of footage or of a person) that no tar holds more than the dataset lists.

A *layer* is a group of sample fields with its own tars, and its *record* lists them.
"""

import tarfile
from collections.abc import Iterator
from pathlib import Path

from faceloom.exports.clip_ids import ClipIds
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.format.layer_files import list_stored_layers, parse_shard_name
from faceloom.shards.schema import BASE_LAYER, CLIP_ID
from faceloom.storage.whole_files import file_sizes
from faceloom.takedown.erasure.layer_parts import load_usable_layers


def describe_unexplained_tars(root: Path) -> Iterator[str]:
    """Yield a message, with the remedy, for each tar in the dataset's ``shards/`` that may hold removed samples.

    Such a tar is larger than its record says, as when an older backup has brought it back. Or it is the user's own,
    such as a renamed copy, and has a member with the id of a clip that the dataset lacks. A takedown changes neither.
    """
    base = DatasetRecord.load(root)
    sizes = file_sizes(root / SHARD_FOLDER)
    for tar in (*base.shards, *(tar for layer in load_usable_layers(root, base) for tar in layer.shards)):
        if sizes.get(tar.file.rpartition("/")[2], 0) > tar.bytes:
            yield (
                f"{tar.file} is larger than recorded, so it may contain removed samples; see: faceloom verify "
                f"{quote_path(root)}"
            )

    layers = {BASE_LAYER, *list_stored_layers(root, sizes)}
    own_names = {name for name in sizes if (parsed := parse_shard_name(name)) and parsed[0] in layers}
    if other_names := sorted(name for name in sizes.keys() - own_names if ".tar" in name or ".tgz" in name):
        fragments = iter_ledger_fragments(root, ["clip_id"])
        clip_ids = ClipIds(clip_id for _, rows in fragments for clip_id in rows["clip_id"].to_pylist())
        for name in other_names:
            if any(key not in clip_ids for key in _iter_clip_ids(root / SHARD_FOLDER / name)):
                yield (
                    f"{SHARD_FOLDER}/{name} does not belong to the dataset, and contains samples that were "
                    "removed; delete it"
                )


def _iter_clip_ids(path: Path) -> Iterator[str]:
    """Yield the clip ids with which the names of a tar's members begin, as far as the file can be read as a tar."""
    try:
        with path.open("rb") as stream, tarfile.open(fileobj=stream) as members:
            keys = (member.name.rpartition("/")[2].partition(".")[0] for member in members)
            yield from filter(CLIP_ID.fullmatch, keys)
    except tarfile.TarError, EOFError, IsADirectoryError:
        return
