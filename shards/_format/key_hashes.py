"""Four bytes for each name in a block, which tell where a name may be without the names themselves."""

import zlib
from collections.abc import Iterable

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

SCHEMA = pa.schema([("part", pa.int32()), ("hashes", pa.binary())])


def hash_blocks(blocks: Iterable[tuple[int, pa.Table]]) -> pa.Table:
    """A row of :data:`SCHEMA` for each part and its table of texts: the CRC-32 of each distinct one."""
    return pa.Table.from_pylist([{"part": part, "hashes": _hash(rows)} for part, rows in blocks], SCHEMA)


def find_blocks(hashed: pa.Table, names: Iterable[str]) -> list[int]:
    """The parts that have one of ``names``, and now and then another one."""
    wanted = np.array([zlib.crc32(name.encode(errors="replace")) for name in names], "<u4")
    found: set[int] = set()
    for batch in hashed.to_batches():
        hits = np.flatnonzero(np.isin(np.frombuffer(b"".join(batch["hashes"].to_pylist()), "<u4"), wanted))
        ends = np.cumsum(pc.binary_length(batch["hashes"])) // wanted.itemsize
        found.update(batch["part"].take(ends.searchsorted(hits, "right")).to_pylist())
    return sorted(found)


def _hash(rows: pa.Table) -> bytes:
    chunks = [chunk.cast(pa.binary()) for column in rows.columns for chunk in column.chunks]
    names = np.asarray(pa.chunked_array(chunks, pa.binary()).unique().drop_null())
    return np.fromiter(map(zlib.crc32, names), "<u4", len(names)).tobytes()
