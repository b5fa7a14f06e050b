"""Read and write ``sides.parquet``, which remembers on which side of a train/validation split each track and person was.

Such a split is made by a repack, and later repacks keep everybody on the same side. Tracks and people are stored as
hashes, so a takedown has nothing to erase here.
"""

import hashlib
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards.format.inventory import open_dataset_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.storage.whole_files import write_table

SIDES_NAME = "sides.parquet"
SCHEMA = pa.schema({"split": pa.string(), "key": pa.binary(8), "held": pa.bool_()})
"""The columns of the table. ``split`` is the held-out fraction and the seed, such as ``0.02 0``. ``key`` comes from
:func:`hash_ids`, and ``held`` is True for the held-out side.
"""


def hash_ids(ids: pa.Array) -> pa.Array:
    """Return the 8-byte hash of each track's or person's id. A null stays null."""
    encoded_ids = ids.dictionary_encode()
    keys = [
        hashlib.blake2b(unique_id.encode(), digest_size=8, person=b"side").digest()
        for unique_id in encoded_ids.dictionary.to_pylist()
    ]
    return pa.array(keys, pa.binary(8)).take(encoded_ids.indices)


def read_split_sides(root: Path) -> pa.Table:
    """Read the table, or return an empty one if the dataset has none. Raise :class:`UserError` if it is damaged."""
    try:
        if (source := open_dataset_file(root, SIDES_NAME)) is None:
            return SCHEMA.empty_table()
        return pq.read_table(source, columns=SCHEMA.names, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{root / SIDES_NAME} cannot be read ({error}); restore it, or delete it and write the next split into "
            "the same parent folder as the last one"
        ) from None


def add_split_sides(root: Path, sides: pa.Table, command: str) -> None:
    """Merge ``sides`` into the stored table. A track or person that was ever on the training side of a split stays there.

    Args:
        command: The name of the running command, for the lock file.

    Raises:
        UserError: If the stored table is damaged, or another command holds the lock.
        OSError: If the table cannot be written.
    """
    with lease_for_writing(root, command, "sides"):
        stored_sides = read_split_sides(root)

        # A key is held out only if all its rows say so.
        rows = pa.concat_tables([stored_sides, sides]).group_by(["split", "key"]).aggregate([("held", "all")])
        rows = rows.select(["split", "key", "held_all"]).rename_columns(SCHEMA.names)
        if not (rows := rows.sort_by([("split", "ascending"), ("key", "ascending")])).equals(stored_sides):
            write_table(root / SIDES_NAME, rows)
