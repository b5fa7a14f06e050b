"""Read and write ``copies.parquet``, which lists the samples whose footage occurs in several sources of a dataset.

Exports and training leave out a worse copy, because another source has better samples of the same footage. The table is
kept apart from the ledger, because it changes when footage is added, and that should change neither the dataset's
checksum nor the layers that depend on it.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.inventory import add_to_inventory, read_dataset_table
from faceloom.shards.side_tables.signatures import strip_places
from faceloom.storage.whole_files import write_table

COPIES_NAME = "copies.parquet"
COPIES_REPAIR_COMMAND = "copies"
"""The subcommand that makes the table again."""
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
"""The columns of the table, which has one row per sample. Tracks that are connected by copies have the same
``footage``. ``part`` is the number of the sample's block, and ``source_key`` names its source. ``better_samples`` are
the samples that show the footage better. Only a sample that is left out for them also has ``better_source``, which is
written as ``dataset/key`` if the key is ambiguous. An unsampled track (see ``signatures.py``) connects no tracks. It has
a row for each ``footage`` that it shows, with its own id as ``clip_id`` and ``track``.
"""


def read_copies(root: Path) -> pa.Table:
    """Read the table, or return an empty one if the dataset has none. Raise :class:`UserError` if it is lost or damaged."""
    remedy = f"delete it, and run: faceloom copies {quote_path(root)}"
    copies = read_dataset_table(root, COPIES_NAME, remedy=remedy, repair=COPIES_REPAIR_COMMAND)
    return SCHEMA.empty_table() if copies is None else copies


def write_copies(root: Path, copies: pa.Table, base: str = "") -> None:
    """Write ``copies.parquet``, and add it to the dataset's inventory.

    Args:
        base: The dataset's checksum, if searching that dataset for copies would give this very table. Otherwise empty.
    """
    write_table(root / COPIES_NAME, copies.replace_schema_metadata({"base": base}))
    add_to_inventory(root, [COPIES_NAME])


def get_base_checksum(copies: pa.Table) -> str | None:
    """Return the dataset checksum in a table's metadata, which may be empty. Return None if the table came from no file."""
    base = (copies.schema.metadata or {}).get(b"base")
    return None if base is None else str(base.decode())


def select_worse_copies(copies: pa.Table) -> pa.Table:
    """Return the rows of the samples that exports and training leave out because they have a better copy."""
    return copies.filter(pc.is_valid(copies["better_source"]))


def drop_copy_rows(copies: pa.Table, gone: pa.Array) -> pa.Table:
    """Return the table without the rows whose ids are in ``gone``, and without the unsampled tracks of these entries.

    A worse copy that loses one of its better samples is no longer left out.
    """
    is_gone = pc.or_(pc.is_in(copies["clip_id"], gone), pc.is_in(strip_places(copies["clip_id"]), gone))
    copies = copies.filter(pc.invert(is_gone))

    # Mark the rows whose list has a removed id. `list_parent_indices` gives the row of each element of the flattened
    # lists.
    better_samples = copies["better_samples"].combine_chunks()
    is_freed = np.zeros(len(copies), bool)
    is_freed[
        pc.list_parent_indices(better_samples).filter(pc.is_in(pc.list_flatten(better_samples), gone)).to_numpy()
    ] = True

    # A masked index makes `take` return null.
    rows = pa.array(np.arange(len(copies)), mask=is_freed)
    for name in ("better_source", "better_samples"):
        copies = copies.set_column(SCHEMA.get_field_index(name), SCHEMA.field(name), copies[name].take(rows))
    return copies
