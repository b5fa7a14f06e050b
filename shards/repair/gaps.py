"""Describe a repaired tar that only lacks some of its old samples, so that readers and layers can carry on.

A repair omits replaced samples. They become gaps, which are recorded just like the samples that a takedown removes: by
their hashed ids and their positions in the old tar.

A :class:`RewrittenBlock` has the sha256 of a block's old ledger fragment, its old and new tar, and in ``rows`` the old
position of each hashed id that is gone.
"""

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards.catalogue.ledger_reader import read_ledger_files
from faceloom.shards.contents.stored_layer import StoredLayer, read_fragment
from faceloom.shards.dataset import DatasetRecord, LayerFile, RewrittenBlock, TakedownEntry, index_path, ledger_path
from faceloom.shards.decisions.places import extract_sample_spans
from faceloom.shards.index import DamageError, read_index, read_layer_file
from faceloom.shards.layers import LayerRecord, layer_ledger_path
from faceloom.storage.atomic_replace import NEXT_FOLDER
from faceloom.storage.whole_files import read_bytes


def find_gaps(root: Path, record: DatasetRecord, new: LayerFile) -> RewrittenBlock | None:
    """Return which samples of the old tar are missing from the prepared one, if nothing else but labels has changed.

    The tars are compared by the checksums in their indexes. If the old index is damaged, the ids and time spans in the
    ledger fragments are compared instead.

    Args:
        new: The entry of the prepared tar.

    Returns:
        The description of the change, or None if the tars differ in other ways or that cannot be determined.
    """
    block = new.part
    old_tar = record.shards[new.part]
    new_index = read_index(index_path(root / NEXT_FOLDER, block))

    # `old_keys` gets the ids of the old tar's samples, in order. It stays empty if the new tar has anything that the
    # old one lacked.
    old_keys = list[str]()
    try:
        old_index = read_index(index_path(root, block))
        # Ignore meta.json, which a corrected label changes.
        member_sets = [
            {(entry.member, entry.crc32c) for entry in tar_index.entries if entry.field != "meta.json"}
            for tar_index in (new_index, old_index)
        ]
        old_keys = list(old_index.keys) if member_sets[0] <= member_sets[1] else []
    except DamageError:
        with suppress(UserError, DamageError):
            (new_fragment,) = read_ledger_files([ledger_path(root / NEXT_FOLDER, block)], None, "run the repair again")
            old_windows = _list_windows(read_fragment(root, record, block))
            old_keys = (
                [clip_id for clip_id, *_ in old_windows] if set(_list_windows(new_fragment)) <= set(old_windows) else []
            )
    new_keys = set(new_index.keys)

    # All old samples must be known, and the remaining ones must be in their old order.
    if len(old_keys) != old_tar.samples or tuple(key for key in old_keys if key in new_keys) != new_index.keys:
        return None
    gap_positions = {TakedownEntry.hash_id(key): row for row, key in enumerate(old_keys) if key not in new_keys}
    return RewrittenBlock(
        part=block, layer=old_tar.layer, ledger=record.ledger[block], tars=(old_tar, new), rows=gap_positions
    )


def _list_windows(rows: pa.Table) -> list[tuple[Any, ...]]:
    """Return the id, the start and the end of each kept sample in a ledger fragment."""
    # The 0 only fills the column `part`, which is not used here.
    return list(
        zip(*extract_sample_spans(rows, 0).select(["clip_id", "t0_s", "t1_s"]).to_pydict().values(), strict=True)
    )


def prepare_layer_with_gaps(
    root: Path, base: DatasetRecord, name: str, gaps: Sequence[RewrittenBlock]
) -> tuple[LayerRecord, list[RewrittenBlock]] | None:
    """Write new versions of the blocks of the layer ``name`` into ``next/``, without the samples that ``gaps`` lists.

    Returns:
        The layer's updated record, which is not saved, and the description of each rewritten block. None if the layer
        lacks one of these blocks or is damaged.
    """
    try:
        # `may_lag` also accepts a layer that was made before the dataset grew, and lacks the newer blocks.
        layer = LayerRecord.load(root, name, base, may_lag=True)
        changes = []
        shards = {file.part: file for file in layer.shards}
        fragment_hashes = list(layer.ledger)
        for gap in gaps:
            if (block := gap.part) >= len(fragment_hashes):
                return None
            rows = read_fragment(root, layer, block)

            # In a layer's ledger, the rows with the outcome "encoded" have a sample in the tar. `run` identifies what
            # made the layer, and is passed on to the new fragment.
            stored_layer = StoredLayer(root, name, layer, "encoded", rows, np.full(len(rows), block))
            ids = rows["clip_id"].to_pylist()
            run = (rows.schema.metadata or {}).get(b"run", b"").decode()
            removed_ids = {clip_id for clip_id in ids if TakedownEntry.hash_id(clip_id) in gap.rows}
            tar, fragment_hashes[block] = stored_layer.write_block(
                root / NEXT_FOLDER, block, np.flatnonzero([clip_id not in removed_ids for clip_id in ids]), run
            )
            changes.append(describe_rewrite(stored_layer, block, removed_ids, None if tar == shards[block] else tar))
            shards[block] = tar
    except UserError, DamageError:
        return None
    return layer.model_copy(update={"shards": tuple(shards.values()), "ledger": tuple(fragment_hashes)}), changes


def describe_rewrite(layer: StoredLayer, block: int, gone: set[str], new: LayerFile | None) -> RewrittenBlock:
    """Describe how one block of a layer changes when it loses samples, for the readers that started before the change.

    Args:
        layer: The layer, with the ledger rows of this block only.
        gone: The ids of the removed rows.
        new: The entry of the block's new tar, or None if the tar stays the same.
    """
    if layer.record.complete:
        old_tar = layer.files[block]
        fragment_sha256 = layer.record.ledger[block]
    else:  # The layer is being extended, and its record lists no files until that is done.
        old_tar = read_layer_file(layer.root, block, layer.name)
        fragment_sha256 = hashlib.sha256(read_bytes(layer_ledger_path(layer.root, layer.name, block))).hexdigest()

    # `layer.done` is the outcome of the rows that have a sample, so these ids are in the order of the old tar.
    keys = layer.rows["clip_id"].filter(pc.equal(layer.rows["outcome"], layer.done)).to_pylist()
    gap_positions = {TakedownEntry.hash_id(key): row for row, key in enumerate(keys) if key in gone}
    return RewrittenBlock(
        part=block, layer=layer.name, ledger=fragment_sha256, tars=(old_tar, new) if new else (), rows=gap_positions
    )
