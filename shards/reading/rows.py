"""Parse the index of one tar into compact arrays that say where the requested fields are.

The index is a Parquet table with one row per tar member, which is one field of one sample. ``key`` is the sample's id,
and ``dtype`` and ``shape`` are null unless the field is an array.

The arrays take a few dozen bytes per sample and field. A dataset of 10⁵ tars has gigabytes of indexes, and an epoch
visits each tar once. So a reader parses the index of a tar when it gets to it (2 ms for 256 samples of 16 fields), and
keeps only the indexes that it has used recently.
"""

import math
from collections.abc import Collection
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.shards.format.own_arrays import COMPRESSED_EXTENSION
from faceloom.shards.schema import FIELDS, Field

_ITEM_BYTES = {"bool": 1, "uint8": 1, "uint16": 2, "int32": 4, "int64": 8, "float16": 2, "bfloat16": 2, "float32": 4}


@dataclass(frozen=True)
class FieldRows:
    """The index rows of one field, for the ``n`` samples of a tar.

    Attributes:
        offset: The position of each member's data in the tar, int64 ``[n]``.
        nbytes: The size of each member's data, int64 ``[n]``.
        crc32c: The checksum of each member's data, uint32 ``[n]``.
        shape: The shape of each array, int32 ``[n, dimensions]``, or None if the field is not an array.
    """

    name: str
    offset: npt.NDArray[np.int64]
    nbytes: npt.NDArray[np.int64]
    crc32c: npt.NDArray[np.uint32]
    shape: npt.NDArray[np.int32] | None
    dtype: str | None = None

    @property
    def is_compressed(self) -> bool:
        """Whether the members must be decompressed to get an array's values."""
        return self.name.endswith(COMPRESSED_EXTENSION)

    @property
    def mean_nbytes(self) -> int:
        """The mean size of the field in memory. The tar must have a sample."""
        return self.array_bytes(0) if self.is_compressed else int(self.nbytes.mean())

    def array_shape(self, row: int) -> tuple[int, ...] | None:
        """Return the shape of the array of sample ``row``, or None if the field is not an array."""
        return None if self.shape is None else tuple(self.shape[row].tolist())

    def array_bytes(self, row: int) -> int:
        """Return the size of the array values of sample ``row``. They are at the end of the member, after the file's
        header. For a compressed member, this is their size after decompression.
        """
        return math.prod(self.array_shape(row) or (0,)) * _ITEM_BYTES[str(self.dtype or FIELDS[self.name].dtype)]


@dataclass(frozen=True)
class LayerRows:
    """The parsed index of one tar: the id of each sample in order, and the rows of the requested fields by name."""

    keys: tuple[str, ...]
    fields: dict[str, FieldRows]


def parse_rows(index: bytes, fields: Collection[str]) -> LayerRows:
    """Parse the sample ids and the rows of ``fields`` from the bytes of an index file, whose digest the caller has checked.

    Raises:
        KeyError: If the tar lacks one of the fields. The argument is the field's name.
    """
    # Use only the caller's thread: many readers parse at the same time, and more threads would only slow them down.
    with pq.ParquetFile(pa.BufferReader(index), read_dictionary=["field"]) as file:
        table = file.read(use_threads=False)
    field_names = table.column("field").combine_chunks()

    # Every sample has the first field, so its rows list each sample once.
    sample_rows = table.filter(pc.equal(field_names, field_names[0])) if len(field_names) else table
    rows_by_field = {}
    for name in fields:
        rows = table.filter(pc.equal(field_names, name)).combine_chunks()
        if len(rows) != len(sample_rows):
            raise KeyError(name)

        # An empty tar has no row to take the type from, so it comes from the schema. `reshape` cannot infer a length
        # for it either. A user's field is not in the schema, but nothing is ever read from such a tar.
        shape = None
        dtype = rows.column("dtype")[0].as_py() if len(rows) else FIELDS.get(name, Field(name)).dtype
        if dtype is not None:
            shape = (
                rows.column("shape").combine_chunks().flatten().to_numpy().reshape(len(rows), -1 if len(rows) else 0)
            )
        columns = {column: rows.column(column).to_numpy() for column in ("offset", "nbytes", "crc32c")}
        rows_by_field[name] = FieldRows(name, shape=shape, dtype=dtype, **columns)
    return LayerRows(tuple(sample_rows.column("key").to_pylist()), rows_by_field)
