"""Store *memos*: results that a step keeps in the dataset's cache folder, ``catalogue/``, to save work in the next run.

That folder may be deleted at any time, so a step must also work without its memo. Use :class:`Memo` for a result that is
either valid or made anew. A step that extends its earlier result uses :func:`read_memo` and :func:`write_memo`.
"""

from collections.abc import Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

import faceloom
from faceloom.fingerprint import fingerprint
from faceloom.shards.catalogue.tables import CATALOGUE_FOLDER, may_have_catalogue
from faceloom.shards.dataset import TELEMETRY_FOLDER
from faceloom.storage.whole_files import parquet_source, write_table

_REVISION = 4
"""Increase this when the form or the value of any :class:`Memo` changes, to invalidate the stored ones."""


class Memo:
    """The stored result ``name`` of a dataset, which is valid for as long as its inputs and Faceloom's version are.

    Args:
        inputs: A JSON value of everything that the result depends on.
        is_costly: Whether the result is worth keeping even in a small local dataset, which has no catalogue. It then
            lies in ``telemetry/``, where no takedown erases it, so it must not name any footage or person.
    """

    def __init__(self, root: Path, name: str, inputs: object, *, is_costly: bool = False) -> None:
        self._stamp = fingerprint(code=[faceloom.__version__, _REVISION], inputs=inputs)
        self._path: Path | None = None
        if may_have_catalogue(root):
            self._path = _get_catalogue_path(root, name)
        elif is_costly:
            # The suffix is not ".parquet", because users read all such files of that folder as one table.
            self._path = root / TELEMETRY_FOLDER / f"{name}.memo"

    def read(self) -> pa.Table | None:
        """Return the stored table, or None if it is missing, damaged or outdated."""
        if self._path is None:
            return None
        table, notes = _read_file(self._path)
        return table if notes.get("stamp") == self._stamp else None

    def write(self, table: pa.Table) -> None:
        """Store the table, if the dataset has a place for it. The caller must hold a lease."""
        if self._path is not None:
            write_table(self._path, table.replace_schema_metadata({"stamp": self._stamp}))


def read_memo(root: Path, name: str) -> tuple[pa.Table, dict[str, str]]:
    """Return the table of the memo ``name``, and its notes, which say what it was made from.

    Both are empty if the file is missing or damaged.
    """
    return _read_file(_get_catalogue_path(root, name))


def write_memo(root: Path, name: str, table: pa.Table, notes: Mapping[str, str]) -> None:
    """Store ``table`` as the memo ``name``, unless the dataset is local and has no catalogue folder.

    The caller must hold a lease.

    Args:
        notes: Says what the table was made from, so that the next run can tell whether it is still valid.
    """
    if may_have_catalogue(root):
        write_table(_get_catalogue_path(root, name), table.replace_schema_metadata(notes))


def _get_catalogue_path(root: Path, name: str) -> Path:
    """Return the file of the memo ``name`` in the dataset's catalogue."""
    return root / CATALOGUE_FOLDER / f"{name}.parquet"


def _read_file(path: Path) -> tuple[pa.Table, dict[str, str]]:
    """Return the table and the notes of a memo's file. Both are empty if it is missing or damaged."""
    try:
        with pq.ParquetFile(parquet_source(path), page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        return table, {key.decode(): value.decode() for key, value in (table.schema.metadata or {}).items()}
    except pa.ArrowException, OSError, ValueError:
        return pa.table({}), {}
