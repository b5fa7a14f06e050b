"""Find the samples of a dataset that an export may show, and their licences.

A restored backup may still hold the row of a sample that was taken down, so the rows are filtered by
``read_takedown_keys``, the record of all takedowns.
"""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.arrow.codes import factorize
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.side_tables.receipts import read_takedown_keys

ChosenClipsByBlock = Sequence[Collection[str]] | None
"""For each block, the ids of the clips that ``--where``, the caps and ``--take`` select. None means all clips."""


def iter_kept_samples(dataset: Path, num_blocks: int, columns: pa.Schema) -> Iterator[pa.Table]:
    """Yield a table for each block, with these columns of the samples that were not taken down.

    A column that the ledger lacks is filled with nulls.
    """
    for rows in LedgerTable(dataset, range(num_blocks)).iter_samples(columns.names, read_takedown_keys(dataset)):
        present_columns = rows.column_names
        yield pa.table(
            [rows[name] if name in present_columns else pa.nulls(len(rows)) for name in columns.names], columns.names
        ).cast(columns)


def read_licences(samples: pa.Table) -> pa.ChunkedArray:
    """Return the licence of each row, with ``unknown`` in place of null."""
    return samples["licence"].fill_null("unknown")


def group_by_licence(dataset: Path, num_blocks: int) -> dict[str, int]:
    """Map each sample's id to a number that identifies its licence. To save memory, samples with the most common
    licence are omitted.
    """
    columns = pa.schema(dict.fromkeys(("clip_id", "licence"), pa.string()))
    samples = pa.concat_tables(iter_kept_samples(dataset, num_blocks, columns))
    licence_codes = factorize(read_licences(samples))
    is_rare = licence_codes != np.bincount(licence_codes, minlength=1).argmax()
    return dict(zip(samples["clip_id"].filter(is_rare).to_pylist(), licence_codes[is_rare].tolist(), strict=True))


def is_chosen(samples: pa.Table, chosen: ChosenClipsByBlock, left_out: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Return a mask of the ledger rows that are selected for the export, and whose ids are not in ``left_out``."""
    mask = ~is_among(samples["clip_id"], left_out)
    if chosen is not None:
        mask &= is_among(
            samples["clip_id"],
            pa.array([clip_id for block_clip_ids in chosen for clip_id in block_clip_ids], pa.string()),
        )
    return mask


def is_among(values: pa.Array | pa.ChunkedArray, others: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Return a mask of the entries of ``values`` that occur in ``others``."""
    return np.array(pc.is_in(values, others), bool)
