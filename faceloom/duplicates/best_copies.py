"""Update ``copies.parquet``, which says which samples are left out because the dataset has a better copy of their
footage.

The table has a row for each sample that has a copy. Tracks that are connected by copies share a ``footage`` number. The
table also stores its *base*, the checksum of the dataset that it was made for. That checksum changes with the dataset's
content, as when videos are added or removed, so another base means that the table is out of date. A *repacked* dataset
was made from the samples of another by ``faceloom shards repack``.
"""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.lookup import name_sources
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.inventory import LostFile
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.source_identity import NAME_COLUMNS
from faceloom.shards.side_tables.worse_copies import SCHEMA, get_base_checksum, read_copies, write_copies


def choose_best_copies(root: Path, command: str) -> pa.Table:
    """Update ``copies.parquet`` of the complete dataset ``root``, and return its rows.

    The search always runs, but only ``copies.keep=best`` marks the worse copies. A repacked dataset keeps the table
    that it got from its original.

    Args:
        command: The name of the running command, for the lease (lock file).

    Raises:
        UserError: If the dataset is damaged or in use.
    """
    record = DatasetRecord.load_complete(root)

    # A table that should exist but is missing is made again. A repacked dataset is never searched, so there it is an
    # error.
    try:
        copies = read_copies(root)
    except LostFile:
        if record.repacked:
            raise
        copies = SCHEMA.empty_table()
    if record.repacked or get_base_checksum(copies) == record.checksum:
        return copies

    from faceloom.duplicates.families import update_copy_rows
    from faceloom.duplicates.search import CopySearch

    # The arguments are the command's name and the name of the lease, which here is the same. Load the record again
    # under the lease, because the dataset may have changed.
    with lease_for_writing(root, command, command):
        record = DatasetRecord.load_complete(root)
        # The cause `labels` means that the last change rewrote labels in the ledger, and `rows` that it changed which
        # ledger rows count as replaced. Replaced tracks may then count again, so no row of the previous table can be
        # reused.
        if any(change.cause in ("rows", "labels") for change in record.history[-1:]):
            copies = SCHEMA.empty_table()
        copies = update_copy_rows(CopySearch(root, record), copies)
        keeps_best = record.config.get("copies", {}).get("keep") == "best"
        better_sources = name_better_sources(root, copies) if keeps_best else pa.nulls(len(copies), pa.string())
        copies = with_columns(copies, better_source=better_sources)
        write_copies(root, copies, record.checksum)
    return copies


def name_better_sources(root: Path, copies: pa.Table) -> pa.ChunkedArray:
    """Return the name to print for the better source of each row of ``copies``, or null if it is no worse copy."""
    better_samples = pc.list_element(copies["better_samples"], 0)
    return pc.coalesce(name_sample_sources(root, better_samples), copies["better_source"])


def name_sample_sources(root: Path, sample_ids: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the name to print for the source of each sample, which includes its dataset if the key is ambiguous.

    The name is null if the id is null, or if the sample was replaced.
    """
    if sample_ids.null_count == len(sample_ids):
        return sample_ids
    ledger = LedgerTable(root)
    is_wanted = pc.field("clip_id").isin(sample_ids.unique().drop_null())
    rows = pa.concat_tables(batch.filter(is_wanted) for batch in ledger.iter_batches(["clip_id", *NAME_COLUMNS]))
    names = pa.chunked_array([name_sources(root, rows.select(NAME_COLUMNS).to_pylist())], pa.string())
    return names.take(pc.index_in(sample_ids, rows["clip_id"]))
