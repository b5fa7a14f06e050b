"""Reads single fields of the few samples that a page pictures."""

from functools import lru_cache
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, Entry, _read_index_table, read_field

_HELD_INDEXES = 32


class SampleFieldReader:
    """The base layer of ``dataset``. It keeps the latest indexes, since one sample often has several pictures."""

    def __init__(self, dataset: Path) -> None:
        self.dataset = dataset
        self._index = lru_cache(_HELD_INDEXES)(self._read_index)

    def read(self, part: int, sample: str, field: str) -> bytes:
        """Raises ``KeyError`` if the index lacks the field, and :class:`DamageError` if a file is lost or damaged."""
        index = self._index(part)
        for row in index.filter(pc.equal(index["key"], sample)).to_pylist():
            if row["field"] == field:
                return read_field(tar_path(self.dataset, part), Entry(**row))
        raise KeyError((sample, field))

    def _read_index(self, part: int) -> pa.Table:
        path = index_path(self.dataset, part)
        try:
            return _read_index_table(path)
        except DamageError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise DamageError(f"{path} does not exist") from None
            raise
