"""Read single fields, such as the reference frame, of the few samples that the audit page shows.

Samples are stored in *parts*. Each part has a tar file, and an index that gives the position of every field in it.
"""

from functools import lru_cache
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, Entry, read_field, read_index_table

_MAX_CACHED_INDEXES = 32


class SampleFieldReader:
    """Reads individual fields of samples from the tars of a dataset's base layer, which holds the fields that curation
    wrote.

    It caches the most recently used indexes, because the page often shows several images of one sample.
    """

    def __init__(self, dataset: Path) -> None:
        self.dataset = dataset
        self._get_index = lru_cache(_MAX_CACHED_INDEXES)(self._read_index)

    def read(self, part: int, sample: str, field: str) -> bytes:
        """Return the stored bytes of one field of the sample with the id ``sample``.

        Raises:
            KeyError: If the part's index does not list the field.
            DamageError: If a file is missing or damaged.
        """
        index = self._get_index(part)
        for row in index.filter(pc.equal(index["key"], sample)).to_pylist():
            if row["field"] == field:
                return read_field(tar_path(self.dataset, part), Entry(**row))
        raise KeyError((sample, field))

    def _read_index(self, part: int) -> pa.Table:
        """Read the index of a part, or raise :class:`DamageError` if it is missing or damaged."""
        path = index_path(self.dataset, part)
        try:
            return read_index_table(path)
        except DamageError as error:
            if isinstance(error.__cause__, FileNotFoundError):
                raise DamageError(f"{path} does not exist") from None
            raise
