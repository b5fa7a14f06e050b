"""Find the blocks of a dataset's layers that a takedown must delete, because it cannot rewrite them.

For each block, a layer has a tar, an index and a fragment that lists the samples' outcomes. The layer's record has the
checksums of these files.

A takedown rewrites a block without the rows that it removes, and checks what it copies against the record. That leaves
two kinds of *stray* blocks:

- A block of a layer whose record is missing or unusable, unless its files show that it holds only samples that stay.
- A block with a sample that the ledger no longer has. A backup may have brought it back, or an earlier takedown
  may have missed it while the layer had no record.

Deleting a block loses no more than computing time, because the command that made the layer computes it again.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord, index_path, tar_path
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.format.layer_files import list_stored_layers, parse_shard_name
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.layers import LAYERS_FOLDER, LayerRecord, layer_ledger_path, layer_names
from faceloom.storage.whole_files import block_numbers, file_sizes, parquet_source
from faceloom.takedown.survey import TakedownSurvey


def load_usable_layers(root: Path, base: DatasetRecord) -> list[LayerRecord]:
    """Return the records of the layers that belong to the dataset ``base`` or to an earlier state of it.

    A record that cannot be read or belongs to another dataset is skipped, because an error would stop the takedown and
    leave the footage in the dataset.
    """
    records = []
    for name in layer_names(root):
        try:
            records.append(LayerRecord.load(root, name, base, may_lag=True))
        except UserError:
            continue
    return records


def find_stray_blocks(survey: TakedownSurvey, removed_rows: pa.Table) -> dict[str, list[int]]:
    """Return the numbers of the stray blocks of each layer that has any. Nothing is changed.

    Args:
        removed_rows: The ledger rows that are about to be removed, with their ``clip_id``.
    """
    root = survey.root
    shard_sizes = file_sizes(root / SHARD_FOLDER)
    blocks_by_layer = defaultdict[str, set[int]](set)
    for layer, block in filter(None, map(parse_shard_name, shard_sizes)):
        blocks_by_layer[layer].add(block)
    records = {record.layer: record for record in load_usable_layers(root, survey.record)}

    stray_blocks = {}
    for layer in list_stored_layers(root, shard_sizes):
        fragment_blocks = set(block_numbers(root / LAYERS_FOLDER / layer))
        if layer in records:
            # A tar without a fragment is left by an interrupted run, and is deleted with the other leftovers.
            blocks = (
                fragment_blocks if survey.thorough else fragment_blocks & _find_suspect_blocks(survey, records[layer])
            )
            layer_stray_blocks = _find_blocks_with_other_ids(
                survey, blocks, partial(_read_recorded_ids, root, layer), set()
            )
        else:
            read_ids = partial(_read_unrecorded_ids, root, layer, shard_sizes)
            removed_ids = set(removed_rows["clip_id"].to_pylist())
            layer_stray_blocks = _find_blocks_with_other_ids(
                survey, fragment_blocks | blocks_by_layer[layer], read_ids, removed_ids
            )
        stray_blocks[layer] = sorted(layer_stray_blocks)
    return {layer: blocks for layer, blocks in stray_blocks.items() if blocks}


def _find_suspect_blocks(survey: TakedownSurvey, layer: LayerRecord) -> set[int]:
    """Return the blocks of a recorded layer that are worth reading in a large dataset, judging by the records alone.

    These are the blocks that the ledger lacks, and those in which the layer has more samples than the base. An
    unfinished layer lists no tars, so there it is the blocks that have lost rows to earlier takedowns.
    """
    uncommitted_blocks = set(range(len(survey.record.ledger))) - survey.committed
    if not layer.complete:
        return uncommitted_blocks | survey.rewritten
    num_base_samples = {tar.part: tar.samples for tar in survey.record.shards}
    return uncommitted_blocks | {tar.part for tar in layer.shards if tar.samples > num_base_samples.get(tar.part, 0)}


def _find_blocks_with_other_ids(
    survey: TakedownSurvey, blocks: set[int], read_ids: Callable[[int], set[str] | None], removed_ids: Collection[str]
) -> Iterator[int]:
    """Yield those of ``blocks`` that may hold a sample which the same block of the ledger lacks, or is about to lose.

    Args:
        read_ids: Returns the ids in the layer's files of one block, or None if these may hold anybody.
    """
    yield from blocks - survey.committed
    if committed_blocks := sorted(blocks & survey.committed):
        fragments = iter_ledger_fragments(survey.root, ["clip_id"], committed_blocks)
        for (block, rows), ids in zip(fragments, map_small_files(survey.root, read_ids, committed_blocks), strict=True):
            if ids is None or not ids.issubset(rows["clip_id"].to_pylist()) or not ids.isdisjoint(removed_ids):
                yield block


def _read_recorded_ids(root: Path, layer: str, block: int) -> set[str]:
    """Return the ids in the fragment of one block of a recorded layer.

    A damaged fragment gives no ids. The record's checksum reveals the damage if the block has to be rewritten.
    """
    return _read_fragment_ids(root, layer, block) or set()


def _read_unrecorded_ids(root: Path, layer: str, shard_sizes: Mapping[str, int], block: int) -> set[str] | None:
    """Return the ids in the index and the fragment of one block, or None if a file is unreadable or the tar does not
    match the index.

    Args:
        shard_sizes: The size in bytes of each file in ``shards/``, by name.
    """
    try:
        index = read_index(index_path(root, block, layer))
    except DamageError:
        return None
    fragment_ids = _read_fragment_ids(root, layer, block)
    if fragment_ids is None or shard_sizes.get(tar_path(root, block, layer).name) != index.tar_bytes:
        return None
    return fragment_ids.union(index.keys)


def _read_fragment_ids(root: Path, layer: str, block: int) -> set[str] | None:
    """Return the ids in a layer's fragment: none if the file is missing, and None if it cannot be read."""
    try:
        source = parquet_source(layer_ledger_path(root, layer, block))
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            return set(file.read(["clip_id"], use_threads=False)["clip_id"].to_pylist())
    except FileNotFoundError:
        return set()
    except pa.ArrowException, OSError, KeyError, ValueError:
        return None
