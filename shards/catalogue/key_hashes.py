"""Index the strings in each block of a dataset by 4-byte hashes, to find where a string may be without storing it.

The strings are the values of key columns, such as ``clip_id``.
"""

import zlib
from collections.abc import Iterable

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

SCHEMA = pa.schema([("part", pa.int32()), ("hashes", pa.binary())])
"""One row per block. ``hashes`` holds the CRC-32 of each distinct string, as consecutive little-endian uint32 values."""


def hash_blocks(blocks: Iterable[tuple[int, pa.Table]]) -> pa.Table:
    """Return one row of :data:`SCHEMA` for each pair of a block number and a table of strings."""
    return pa.Table.from_pylist([{"part": block, "hashes": _hash_strings(rows)} for block, rows in blocks], SCHEMA)


def find_blocks(hashed: pa.Table, names: Iterable[str]) -> list[int]:
    """Return the sorted numbers of the blocks that contain one of ``names``. A hash collision may add another block.

    Args:
        hashed: A table from :func:`hash_blocks`.
    """
    name_hashes = np.array([zlib.crc32(name.encode(errors="replace")) for name in names], "<u4")
    matching_blocks: set[int] = set()
    for batch in hashed.to_batches():
        # Search the hashes of all blocks as one array. Then use the position at which each block ends to find the block
        # of each hit.
        hit_positions = np.flatnonzero(
            np.isin(np.frombuffer(b"".join(batch["hashes"].to_pylist()), "<u4"), name_hashes)
        )
        block_ends = np.cumsum(pc.binary_length(batch["hashes"])) // name_hashes.itemsize
        matching_blocks.update(batch["part"].take(block_ends.searchsorted(hit_positions, "right")).to_pylist())
    return sorted(matching_blocks)


def _hash_strings(rows: pa.Table) -> bytes:
    """Return the concatenated CRC-32 values of the distinct non-null strings in all columns of ``rows``."""
    chunks = [chunk.cast(pa.binary()) for column in rows.columns for chunk in column.chunks]
    names = np.asarray(pa.chunked_array(chunks, pa.binary()).unique().drop_null())
    return np.fromiter(map(zlib.crc32, names), "<u4", len(names)).tobytes()
