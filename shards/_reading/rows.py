"""Where the requested fields of one tar are: its index as compact arrays, with a few dozen bytes per sample and field.

A dataset of 10⁵ shards has gigabytes of indexes, and an epoch visits each shard once. So a reader parses the index of a
shard when it gets to it (2 ms for 256 samples of 16 fields) and drops it with the shard.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.shards.schema import FIELDS

_ITEM_BYTES = {"bool": 1, "uint16": 2, "float16": 2, "bfloat16": 2, "float32": 4}


@dataclass(frozen=True)
class FieldRows:
    """One field of the n samples of a tar.

    ``offset`` and ``nbytes`` (int64 [n]) delimit the members' data, ``crc32c`` is uint32 [n]. ``shape`` is
    int32 [n, dimensions] for an array and ``None`` for other files.
    """

    name: str
    offset: npt.NDArray[np.int64]
    nbytes: npt.NDArray[np.int64]
    crc32c: npt.NDArray[np.uint32]
    shape: npt.NDArray[np.int32] | None
    dtype: str | None = None

    def array_shape(self, row: int) -> tuple[int, ...] | None:
        """The shape of the array of sample ``row``; ``None`` for other files."""
        return None if self.shape is None else tuple(self.shape[row].tolist())

    def array_bytes(self, row: int) -> int:
        """How many bytes at the end of the member are the array's numbers; before them is its header."""
        return math.prod(self.array_shape(row) or (0,)) * _ITEM_BYTES[str(self.dtype or FIELDS[self.name].dtype)]


@dataclass(frozen=True)
class LayerRows:
    """The clip id of each sample of a tar, in order, and the rows of some of its fields."""

    keys: tuple[str, ...]
    fields: dict[str, FieldRows]


def parse_rows(index: bytes, fields: Collection[str]) -> LayerRows:
    """The rows of ``fields``, from the bytes of an index file whose digest the caller has checked.

    Raises ``KeyError`` that names a field which the tar does not have.
    """
    # Use only the caller's thread: many readers parse at the same time, and more threads would only slow them down.
    with pq.ParquetFile(pa.BufferReader(index), read_dictionary=["field"]) as file:
        table = file.read(use_threads=False)
    names = table.column("field").combine_chunks()
    first = table.filter(pc.equal(names, names[0])) if len(names) else table
    found = {}
    for name in fields:
        rows = table.filter(pc.equal(names, name)).combine_chunks()
        if len(rows) != len(first):
            raise KeyError(name)
        shape = None
        dtype = rows.column("dtype")[0].as_py() if len(rows) else FIELDS[name].dtype
        if dtype is not None:
            shape = (
                rows.column("shape").combine_chunks().flatten().to_numpy().reshape(len(rows), -1 if len(rows) else 0)
            )
        columns = {column: rows.column(column).to_numpy() for column in ("offset", "nbytes", "crc32c")}
        found[name] = FieldRows(name, shape=shape, dtype=dtype, **columns)
    return LayerRows(tuple(first.column("key").to_pylist()), found)
