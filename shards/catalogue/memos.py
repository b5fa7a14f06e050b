"""Store *memos*: results that a step keeps in the dataset's cache folder, ``catalogue/``, to save work in the next run.

That folder may be deleted at any time, so a step must also work without its memo.
"""

from collections.abc import Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.catalogue.tables import CATALOGUE_FOLDER, may_have_catalogue
from faceloom.storage.whole_files import parquet_source, write_table


def read_memo(root: Path, name: str) -> tuple[pa.Table, dict[str, str]]:
    """Return the table of the memo ``name``, and its notes, which say what it was made from.

    Both are empty if the file is missing or damaged.
    """
    try:
        source = parquet_source(root / CATALOGUE_FOLDER / f"{name}.parquet")
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        return table, {key.decode(): value.decode() for key, value in (table.schema.metadata or {}).items()}
    except pa.ArrowException, OSError, ValueError:
        return pa.table({}), {}


def write_memo(root: Path, name: str, table: pa.Table, notes: Mapping[str, str]) -> None:
    """Store ``table`` as the memo ``name``, unless the dataset is local and has no catalogue folder.

    The caller must hold a lease, the lock that keeps other writers out.

    Args:
        notes: Says what the table was made from, so that the next run can tell whether it is still valid.
    """
    if may_have_catalogue(root):
        write_table(root / CATALOGUE_FOLDER / f"{name}.parquet", table.replace_schema_metadata(notes))
