"""``copies.parquet``: the samples whose footage is in several sources of a dataset, and which of them are left out.

It lies beside the ledger, because it changes when footage is added, and neither the dataset nor its layers should.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._format.inventory import add_to_inventory, open_dataset_file
from faceloom.storage._whole_files import write_table

COPIES_NAME = "copies.parquet"
COPIES_REPAIR_COMMAND = "copies"
SCHEMA = pa.schema(
    [
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("part", pa.int32(), nullable=False),
        pa.field("track", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        pa.field("footage", pa.int64(), nullable=False),
        pa.field("better_source", pa.string()),
        pa.field("better_samples", pa.list_(pa.string())),
    ]
)
"""Tracks that are connected by copies have the same ``footage``. Only a sample that is left out has ``better_*``."""


def read_copies(root: Path) -> pa.Table:
    """The table of the dataset ``root``; empty if it has none. Raises :class:`UserError` if it is lost or damaged."""
    path = root / COPIES_NAME
    try:
        source = open_dataset_file(root, COPIES_NAME, COPIES_REPAIR_COMMAND)
        return SCHEMA.empty_table() if source is None else pq.read_table(source, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}); delete it, and run: faceloom copies {quote_path(root)}"
        ) from None


def write_copies(root: Path, copies: pa.Table, base: str = "") -> None:
    """Write the table. ``base`` is the checksum of the dataset, if a search of it would give this table."""
    write_table(root / COPIES_NAME, copies.replace_schema_metadata({"base": base}))
    add_to_inventory(root, [COPIES_NAME])


def get_base_checksum(copies: pa.Table) -> str | None:
    """The ``base`` that the table was written with; None if there was no file."""
    base = (copies.schema.metadata or {}).get(b"base")
    return None if base is None else str(base.decode())


def select_worse_copies(copies: pa.Table) -> pa.Table:
    """The rows of samples that exports and training leave out."""
    return copies.filter(pc.is_valid(copies["better_source"]))


def drop_copy_rows(copies: pa.Table, gone: pa.Array) -> pa.Table:
    """The table for a dataset that loses the samples ``gone``. A copy that loses a better sample is no longer left out."""
    copies = copies.filter(pc.invert(pc.is_in(copies["clip_id"], gone)))
    better = copies["better_samples"].combine_chunks()
    freed = np.zeros(len(copies), bool)
    freed[pc.list_parent_indices(better).filter(pc.is_in(pc.list_flatten(better), gone)).to_numpy()] = True
    rows = pa.array(np.arange(len(copies)), mask=freed)
    for name in ("better_source", "better_samples"):
        copies = copies.set_column(SCHEMA.get_field_index(name), SCHEMA.field(name), copies[name].take(rows))
    return copies
