"""``sides.parquet``: who was held out of a dataset's repacks, and who was trained on. Later repacks keep these sides.

Tracks and people are stored as hashes, as in a receipt. So a takedown has nothing to erase here.
"""

import hashlib
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.inventory import open_dataset_file
from faceloom.shards._format.leases import lease_for_writing
from faceloom.storage._whole_files import write_table

SIDES_NAME = "sides.parquet"
SCHEMA = pa.schema({"split": pa.string(), "key": pa.binary(8), "held": pa.bool_()})
"""``split`` is the share and the seed, such as ``0.02 0``. ``key`` is from :func:`hash_ids`."""


def hash_ids(ids: pa.Array) -> pa.Array:
    """The key of each track's or person's id; null for null."""
    coded = ids.dictionary_encode()
    keys = [
        hashlib.blake2b(each.encode(), digest_size=8, person=b"side").digest() for each in coded.dictionary.to_pylist()
    ]
    return pa.array(keys, pa.binary(8)).take(coded.indices)


def read_split_sides(root: Path) -> pa.Table:
    """The table of the dataset ``root``; empty if it has none. Raises :class:`UserError` if it is damaged."""
    try:
        if (source := open_dataset_file(root, SIDES_NAME)) is None:
            return SCHEMA.empty_table()
        return pq.read_table(source, columns=SCHEMA.names, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{root / SIDES_NAME} cannot be read ({error}); restore it, or delete it and put the next split beside the last"
        ) from None


def add_split_sides(root: Path, sides: pa.Table, command: str) -> None:
    """Add rows to the table. Whoever was ever trained on stays so. Raises :class:`UserError` and ``OSError``."""
    with lease_for_writing(root, command, "sides"):
        before = read_split_sides(root)
        rows = pa.concat_tables([before, sides]).group_by(["split", "key"]).aggregate([("held", "all")])
        rows = rows.select(["split", "key", "held_all"]).rename_columns(SCHEMA.names)
        if not (rows := rows.sort_by([("split", "ascending"), ("key", "ascending")])).equals(before):
            write_table(root / SIDES_NAME, rows)
