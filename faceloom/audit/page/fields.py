"""Read single fields, such as the reference frame, of the few samples that the audit page shows.

Each block of samples has a tar file, and an index that gives the position of every field in it.
"""

from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_fields, read_index_table
from faceloom.shards.reading.ranges import TarMember, coalesce_members

_MAX_CACHED_INDEXES = 32
_MAX_CACHED_READS = 16


class SampleFieldReader:
    """Reads individual fields of samples from the tars of a dataset's base layer, which holds the fields that curation
    wrote.

    It caches the most recently used indexes and fields, because the page often shows several images of one sample.
    """

    def __init__(self, dataset: Path) -> None:
        self.dataset = dataset
        self._get_index = lru_cache(_MAX_CACHED_INDEXES)(self._read_index)
        self._get_fields = lru_cache(_MAX_CACHED_READS)(self._read_fields)

    def read(self, block: int, sample: str, field: str) -> bytes:
        """Return the stored bytes of one field of the sample with the id ``sample``.

        Raises:
            KeyError: If the block's index does not list the field.
            DamageError: If a file is missing or damaged.
        """
        return self.read_several(block, sample, (field,))[field]

    def read_several(self, block: int, sample: str, fields: tuple[str, ...]) -> Mapping[str, bytes]:
        """Return the stored bytes of several fields by name, or raise as :meth:`read` does."""
        return self._get_fields(block, sample, fields)

    def _read_fields(self, block: int, sample: str, fields: tuple[str, ...]) -> dict[str, bytes]:
        """Read fields of a sample, with one request for those that are neighbours in the tar."""
        index = self._get_index(block)
        entry_by_field = {
            row["field"]: Entry(**row) for row in index.filter(pc.equal(index["key"], sample)).to_pylist()
        }
        entries = {
            TarMember(entry.offset, entry.nbytes, entry.crc32c): entry
            for entry in (entry_by_field[name] for name in fields)
        }
        contents: dict[str, bytes] = {}
        for run in coalesce_members(entries):
            contents |= read_fields(tar_path(self.dataset, block), [entries[member] for member in run])
        return contents

    def _read_index(self, block: int) -> pa.Table:
        """Read the index of a block, or raise :class:`DamageError` if it is missing or damaged."""
        path = index_path(self.dataset, block)
        try:
            return read_index_table(path)
        except DamageError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise DamageError(f"{path} does not exist") from None
            raise
