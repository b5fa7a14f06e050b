"""Write the blocks of a new dataset by copying samples and ledger rows from an existing one.

The blocks are copied in parallel where possible. With a :class:`KeyedLayer`, the driver holds only the columns that
identify a row, and each task fetches the whole rows that it needs.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints
from faceloom.errors import UserError
from faceloom.shards.catalogue.parallel_map import map_large_blocks, map_small_files
from faceloom.shards.contents.sample_times import preserve_sample_times
from faceloom.shards.contents.stored_layer import StoredLayer, open_fragment, read_fragment
from faceloom.shards.dataset import DatasetRecord, LayerFile
from faceloom.shards.format.tracks import clear_stretches
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables import receipts
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.storage.whole_files import map_blocks

_KEY_COLUMNS = [*receipts.COLUMNS, "outcome"]
"""The outcome, and the columns by which a takedown identifies a row: its ids, source, person, licence and checksum."""


@dataclass(frozen=True)
class KeyedLayer(StoredLayer):
    """A layer whose ``rows`` have only the columns that identify a row, and its outcome, to save memory.

    The base class has the existing dataset's folder ``root``, and the layer's ``name`` and ``record``. Its ``done`` is
    the outcome of the rows that have a sample, and ``block`` the block of each row.

    Attributes:
        schema: The schema of the whole rows.
        row: The position of each row within its fragment.
    """

    schema: pa.Schema
    row: Ints

    @classmethod
    def read(cls, root: Path, record: DatasetRecord | LayerRecord, *, only_done: bool = False) -> "KeyedLayer":
        """Read the key columns from every ledger fragment of a complete layer, and check the fragments' checksums.

        Args:
            record: The record of the dataset for the base layer, or the record of another layer.
            only_done: Keep only the rows that have a sample in a tar.

        Raises:
            DamageError: If a fragment is missing or altered.
            UserError: If the layer has no fragments.
        """
        name, done_outcome = (record.layer, "encoded") if isinstance(record, LayerRecord) else (BASE_LAYER, "kept")
        tables = []
        row_indices = []
        schemas = list[pa.Schema]()
        for file in map_small_files(root, partial(open_fragment, root, record), range(len(record.ledger)), "block"):
            table = file.read(_KEY_COLUMNS, use_threads=False)
            row_indices.append(np.flatnonzero(pc.equal(table["outcome"], done_outcome).to_numpy() | (not only_done)))
            tables.append(table.take(row_indices[-1]))
            if (schema := file.schema_arrow) not in schemas:  # a dataset may have grown under a later version
                schemas.append(schema)
        if not tables:
            raise UserError("this dataset has no videos")
        key_table = pa.concat_tables(tables, promote_options="default").combine_chunks()
        row_blocks = np.repeat(np.arange(len(row_indices)), list(map(len, row_indices)))
        return cls(
            root,
            name,
            record,
            done_outcome,
            key_table,
            row_blocks,
            pa.unify_schemas(schemas),
            np.concatenate(row_indices),
        )


@dataclass(frozen=True)
class _BlockJob:
    """The description of one new block for the task that writes it.

    Attributes:
        number: The number of the new block.
        blocks: For each row, the existing block that it comes from.
        rows: The ledger rows themselves, or their positions within those blocks.
        labels: The caption and other labels of each sample. It may be empty.
    """

    number: int
    blocks: Ints
    rows: pa.Table | Ints
    labels: Sequence[Mapping[str, Any]]


def copy_blocks(
    layer: StoredLayer,
    out: Path,
    blocks: Sequence[Ints],
    run: str,
    labels: Iterable[Sequence[Mapping[str, Any]]],
    *,
    in_meta: bool = False,
) -> dict[str, Any]:
    """Write the tars, ledger fragments and captions of one layer of the new dataset ``out``.

    Args:
        blocks: For each new block, the indices of its rows in ``layer.rows``.
        run: Identifies what made the layer. Each fragment stores it.
        labels: For each new block, rows with ``clip_id``, ``caption``, ``caption_from`` and possibly more columns.
            Captions also go into the samples' ``meta.json``, and a ``licence`` into the ledger.
        in_meta: Also store the other columns of ``labels`` in ``meta.json``.

    Returns:
        The values of ``shards`` and ``ledger`` with which the new record lists these files.
    """
    # Send the tasks a layer without rows. Each job brings its own rows, or their positions.
    schema = layer.schema if isinstance(layer, KeyedLayer) else layer.rows.schema
    empty_layer = StoredLayer(
        layer.root, layer.name, layer.record, layer.done, schema.empty_table(), np.zeros(0, np.int64)
    )
    rows = layer.row if isinstance(layer, KeyedLayer) else layer.rows.combine_chunks()
    jobs = (
        _BlockJob(number, layer.block[row_indices], rows.take(row_indices), block_labels)
        for number, (row_indices, block_labels) in enumerate(zip(blocks, labels, strict=True))
    )

    # Estimate the bytes to copy from the fraction of the rows that is taken. This decides whether a cluster is used.
    nbytes = sum(file.bytes for file in layer.record.shards) * sum(map(len, blocks)) // max(1, len(layer.rows))
    copy_block = partial(
        _copy_block, empty_layer, out, run, in_meta, MovedSources(layer.root) if layer.name == BASE_LAYER else None
    )
    results = list(map_large_blocks([layer.root, out], copy_block, jobs, len(blocks), nbytes, out))
    return {"shards": tuple(file for file, _ in results), "ledger": tuple(sha256 for _, sha256 in results)}


def _copy_block(
    layer: StoredLayer, out: Path, run: str, in_meta: bool, moved_sources: MovedSources | None, job: _BlockJob
) -> tuple[LayerFile, str]:
    """Write one new block, and return its tar's entry for the record and the sha256 of its ledger fragment.

    Args:
        layer: The layer to copy from, without rows.
        run: Identifies what made the layer. The fragment stores it.
        in_meta: Store all of the job's labels in the samples' ``meta.json``, and not only the captions.
        moved_sources: Gives the rows the present paths of videos that have moved since they were processed. It is None
            for any layer but the base.
    """
    rows = _fetch_rows(layer, job.blocks, job.rows) if isinstance(job.rows, np.ndarray) else job.rows
    labels = {row["clip_id"]: {name: row[name] for name in row if name != "clip_id"} for row in job.labels}
    captions = {
        clip_id: Caption(row["caption"], row["caption_from"]) for clip_id, row in labels.items() if row["caption"]
    }
    if licences := {clip_id: row["licence"] for clip_id, row in labels.items() if "licence" in row}:
        old_licences = zip(rows["clip_id"].to_pylist(), rows["licence"].to_pylist(), strict=True)
        new_licences = pa.array([licences.get(clip_id, licence) for clip_id, licence in old_licences], pa.string())
        rows = rows.set_column(rows.schema.get_field_index("licence"), rows.schema.field("licence"), new_licences)
    if captions:
        write_captions(out, job.number, captions)
    layer = replace(layer, rows=rows if moved_sources is None else moved_sources.update_paths(rows), block=job.blocks)
    return layer.write_block(out, job.number, np.arange(len(rows)), run, captions, labels if in_meta else {})


def _fetch_rows(layer: StoredLayer, blocks: Ints, rows: Ints) -> pa.Table:
    """Read whole ledger rows, in the order in which they are given, and clear their column ``stretches``.

    That column lists the time spans of a manifest entry with their samples, some of which may stay behind.

    Args:
        layer: The layer to read from. Its ``rows`` are empty, and supply the columns that an older fragment lacks.
        blocks: The block of each row.
        rows: The position of each row within that block's fragment.
    """

    def fetch(block: int) -> pa.Table:
        return read_fragment(layer.root, layer.record, block).take(rows[blocks == block])

    tables = [layer.rows, *map_blocks(layer.root, fetch, np.unique(blocks).tolist())]
    rows_by_block = pa.concat_tables(tables, promote_options="default")

    # The rows were fetched in the order of their blocks. The double argsort restores the given order.
    return clear_stretches(preserve_sample_times(rows_by_block.take(np.argsort(np.argsort(blocks, kind="stable")))))
