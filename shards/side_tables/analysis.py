"""Write and read the analysis: the intermediate results of curation, such as shots, faces and landmarks.

For each block, the analysis has one Parquet file per table, and a record that lists them.

The record ``analysis/part-00042.json`` holds the sha256 of each ``analysis/TABLE/part-00042.parquet``, and of the
block's ledger fragment. It is written after the tables and before the fragment, so the analysis is committed with its
block and cannot be mistaken for that of another.

Every listed table has a column ``clip_id``, and one row group per manifest entry. This module does not interpret the
other columns.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated

import pyarrow as pa
import pyarrow.parquet as pq
from pydantic import StringConstraints

from faceloom.errors import UserError
from faceloom.fingerprint import hash_bytes
from faceloom.shards.dataset import DatasetRecord, Sha256, block_name, ledger_path
from faceloom.shards.format.record import SealedRecord
from faceloom.storage.whole_files import file_names, file_sizes, make_folder, read_bytes, write_atomic

ANALYSIS_FOLDER = "analysis"
VERSION = 1
"""The version of the folder's layout. It does not change with the content of a table, because the code that makes a
table puts its own revision number into the key of the rows.
"""
EXPORT_TABLE = "export"
"""The table with the checksums of exported files. It is written after its block is committed, so no record lists it. It
has no ``clip_id``.
"""
_TABLE_NAME_PATTERN = r"^[a-z][a-z0-9_]*$"

VideoTables = Mapping[str, pa.Table]
"""Maps the name of a table to one manifest entry's rows in it."""


class AnalysisError(UserError):
    """The analysis of a block is missing or damaged, belongs to another block, or has a version that cannot be read."""


class AnalysisRecord(SealedRecord):
    """The content of ``analysis/part-NNNNN.json``, which lists the tables of one block.

    Attributes:
        version: The :data:`VERSION` of the layout with which the block was written.
        ledger: The sha256 of the block's ledger fragment.
        tables: Maps the name of each table to the sha256 of its file.
    """

    version: int
    ledger: Sha256
    tables: Mapping[Annotated[str, StringConstraints(pattern=_TABLE_NAME_PATTERN)], Sha256]


def record_path(root: Path, block: int) -> Path:
    """Return the path of the JSON record that lists the analysis tables of a block."""
    return root / ANALYSIS_FOLDER / f"{block_name(block)}.json"


def table_path(root: Path, table: str, block: int) -> Path:
    """Return the path of one analysis table of a block."""
    return root / ANALYSIS_FOLDER / table / f"{block_name(block)}.parquet"


def parse_analysis_block(path: Path) -> int | None:
    """Return the block number of an analysis record or table, judged by its path alone. Return None for any other file."""
    match = re.fullmatch(r"part-([0-9]+)\.(json|parquet)", path.name)
    if match is None or path.stem != block_name(int(match[1])):
        return None

    # Records lie directly in the analysis folder, and tables in its subfolders.
    return int(match[1]) if (match[2] == "json") == (path.parent.name == ANALYSIS_FOLDER) else None


def list_blocks_in_folder(folder: Path) -> list[int]:
    """Return the sorted numbers of the blocks that have a file in ``folder``, which is one of
    :func:`list_analysis_folders`.
    """
    return sorted(block for name in file_names(folder) if (block := parse_analysis_block(folder / name)) is not None)


def list_analysed_blocks(root: Path) -> list[int]:
    """Return the sorted numbers of the blocks that have an analysis record, including blocks that are not committed yet."""
    return list_blocks_in_folder(root / ANALYSIS_FOLDER)


def list_versions(table: str, root: Path, record: DatasetRecord) -> list[str]:
    """Return a version string for each block, by which the catalogue notices changes to ``table``.

    The string is the checksum of the block's ledger fragment, a space, and the size of the table's file. It is empty
    for a block without analysis. The checksum alone is not enough, because a takedown or the user can change the
    analysis without changing the ledger.
    """
    stored_names = file_names(root / ANALYSIS_FOLDER)
    sizes = file_sizes(root / ANALYSIS_FOLDER / table)
    return [
        f"{fragment_sha256} {sizes.get(f'{block_name(block)}.parquet')}"
        if f"{block_name(block)}.json" in stored_names
        else ""
        for block, fragment_sha256 in enumerate(record.ledger)
    ]


def list_analysis_folders(root: Path) -> list[Path]:
    """Return the folder of the records, followed by the folder of each table. The list is empty if there is no analysis."""
    folder = root / ANALYSIS_FOLDER
    names = sorted(file_names(folder))
    return [folder, *(folder / name for name in names if re.match(_TABLE_NAME_PATTERN, name))] if names else []


def remove_analysis(root: Path, block: int) -> None:
    """Delete the analysis of a block, if it has one. The record is deleted before the tables."""
    if folders := list_analysis_folders(root):
        record_path(root, block).unlink(missing_ok=True)
        _remove_tables(root, block, [folder.name for folder in folders[1:]])


def remove_uncommitted(root: Path, committed: Collection[int]) -> None:
    """Delete the analysis of every block that is not in ``committed``, the records first.

    No other process may be writing an analysis at the same time.
    """
    for folder in list_analysis_folders(root):
        for path in (folder / name for name in file_names(folder)):
            if (block := parse_analysis_block(path)) is not None and block not in committed:
                path.unlink(missing_ok=True)


def _remove_tables(root: Path, block: int, names: Iterable[str]) -> None:
    """Delete the files of a block in the tables ``names``, where they exist."""
    for name in names:
        with suppress(NotADirectoryError):  # The name belongs to a user's file, not to a table's folder.
            table_path(root, name, block).unlink(missing_ok=True)


def write_analysis(
    root: Path, block: int, clips: Iterable[VideoTables], fragment: bytes, *, fresh: bool = False
) -> None:
    """Write the analysis tables of a block, and then their record.

    Args:
        clips: The tables of each manifest entry, which are consumed one entry at a time.
        fragment: The bytes of the block's ledger fragment, whose sha256 goes into the record.
        fresh: Whether the block is known to have no files yet. Otherwise the whole folder is listed, to remove the
            tables of an earlier attempt.
    """
    buffers: dict[str, pa.BufferOutputStream] = {}
    writers: dict[str, pq.ParquetWriter] = {}
    for tables in clips:
        for name, rows in tables.items():
            if name not in writers:
                buffers[name] = pa.BufferOutputStream()
                writers[name] = _open_writer(buffers[name], rows.schema)
            if len(rows):
                writers[name].write_table(rows)
    hashes = {}
    for name, writer in sorted(writers.items()):
        writer.close()
        hashes[name] = _write_table(root, name, block, buffers.pop(name))
    if not fresh:
        _remove_tables(root, block, {folder.name for folder in list_analysis_folders(root)[1:]} - hashes.keys())
    _write_record(root, block, hashes, hash_bytes(fragment))


def _write_table(root: Path, name: str, block: int, buffer: pa.BufferOutputStream) -> str:
    """Write ``buffer`` atomically as the table ``name`` of a block, and return the file's sha256."""
    data = buffer.getvalue().to_pybytes()
    path = table_path(root, name, block)
    make_folder(path.parent)
    write_atomic(path, data)
    return hash_bytes(data)


def _write_record(root: Path, block: int, table_hashes: Mapping[str, str], fragment_sha256: str) -> None:
    """Write the record of a block, with the sha256 of each table and of the ledger fragment."""
    make_folder(root / ANALYSIS_FOLDER)
    write_atomic(
        record_path(root, block),
        AnalysisRecord(version=VERSION, ledger=fragment_sha256, tables=table_hashes).to_bytes(),
    )


def _open_writer(sink: pa.BufferOutputStream, schema: pa.Schema) -> pq.ParquetWriter:
    """Create a Parquet writer with the compression settings of the analysis."""
    # Neighbouring landmarks share their high bytes, which compress only if they are stored together.
    float_list_fields = (
        field for field in schema if pa.types.is_list(field.type) and field.type.value_type == pa.float32()
    )
    return pq.ParquetWriter(
        sink,
        schema,
        compression="zstd",
        use_dictionary=False,
        use_byte_stream_split=[f"{field.name}.list.element" for field in float_list_fields],
        write_statistics=["clip_id"],
    )


def read_record(root: Path, block: int, ledger: str | None = None) -> AnalysisRecord:
    """Read the analysis record of a block, and check that it was written for this block.

    Args:
        ledger: The sha256 of the block's ledger fragment. If None, the fragment is read to compute it.

    Raises:
        AnalysisError: If the record is missing or damaged, has another version, or belongs to another ledger fragment.
    """
    path = record_path(root, block)
    remedy = _format_delete_advice(block)
    data = _read_file(path, block)
    try:
        record = AnalysisRecord.from_bytes(data, path, remedy)
    except UserError as error:
        raise AnalysisError(str(error)) from None
    if record.version != VERSION:
        raise AnalysisError(
            f"{path} has version {record.version}, but this Faceloom reads version {VERSION}; upgrade it, or {remedy}"
        )
    if record.ledger != (ledger or hash_bytes(_read_file(ledger_path(root, block), block))):
        raise AnalysisError(
            f"{path} does not match the ledger file {ledger_path(root, block)}: it belongs to another dataset or "
            f"block, or a takedown left it unchanged; {remedy}"
        )
    return record


def read_with_fragment(root: Path, block: int) -> tuple[AnalysisRecord, bytes]:
    """Return the analysis record of a block, and the bytes of the ledger fragment against which it was checked.

    Raises:
        AnalysisError: If either file cannot be read, or they do not belong together.
    """
    fragment = _read_file(ledger_path(root, block), block)
    return read_record(root, block, hash_bytes(fragment)), fragment


def read_table(root: Path, name: str, block: int, record: AnalysisRecord) -> bytes:
    """Return the bytes of a table that ``record`` lists. Raise :class:`AnalysisError` if the file is unreadable or
    altered.
    """
    path = table_path(root, name, block)
    if hash_bytes(data := _read_file(path, block)) != record.tables[name]:
        raise AnalysisError(
            f"{path} is not the file that its record lists (its sha256 differs); {_format_delete_advice(block)}"
        )
    return data


def read_columns(root: Path, name: str, block: int, record: AnalysisRecord, columns: Sequence[str]) -> pa.Table:
    """Read some columns of a table that ``record`` lists. Raise :class:`AnalysisError` if the file is unreadable or
    altered.
    """
    file = pq.ParquetFile(pa.BufferReader(read_table(root, name, block, record)))
    if not file.num_row_groups:  # pyarrow 18 cannot read such a file
        return file.schema_arrow.empty_table().select(columns)
    return file.read(columns, use_threads=False)


def check_export_table(root: Path, block: int) -> None:
    """Raise :class:`AnalysisError` unless the :data:`EXPORT_TABLE` of a block can be read and its pages are intact."""
    path = table_path(root, EXPORT_TABLE, block)
    data = _read_file(path, block)
    try:
        pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True).read(use_threads=False)
    except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
        raise AnalysisError(f"{path} is damaged ({error}); delete it: the dataset works without it") from None


class BlockAnalysis:
    """The whole analysis of one block, checked against its record and held in memory in its compressed form.

    Creating it raises :class:`AnalysisError` if the analysis is missing or damaged.
    """

    def __init__(self, root: Path, block: int) -> None:
        self.record = read_record(root, block)
        self._block_number = block
        self._files: dict[str, pq.ParquetFile] = {}
        self._row_groups: dict[str, dict[str, list[int]]] = {}
        """Maps the id of a manifest entry, and then the name of a table, to the numbers of the entry's row groups in
        that table.
        """
        for name in self.record.tables:
            data = read_table(root, name, block, self.record)
            file = self._files[name] = pq.ParquetFile(pa.BufferReader(data))
            for group in range(file.num_row_groups):
                clip_id = file.read_row_group(group, ["clip_id"], use_threads=False)["clip_id"][0].as_py()
                self._row_groups.setdefault(clip_id, {}).setdefault(name, []).append(group)

    @property
    def clip_ids(self) -> list[str]:
        """The ids of the manifest entries that have rows in any table. They are not the ids of samples."""
        return list(self._row_groups)

    def read_clip_tables(self, clip_id: str) -> VideoTables:
        """Return one manifest entry's rows in each table. Tables in which it has no rows are omitted."""
        groups_by_table = self._row_groups.get(clip_id, {})
        return {
            name: self._files[name].read_row_groups(groups, use_threads=False)
            for name, groups in groups_by_table.items()
        }

    def count_stored_bytes(self, clip_id: str) -> int:
        """Return the compressed size in bytes of one manifest entry's rows in all tables."""
        groups_by_table = self._row_groups.get(clip_id, {})
        groups = (
            self._files[name].metadata.row_group(group) for name in groups_by_table for group in groups_by_table[name]
        )
        return sum(
            group.column(column_index).total_compressed_size
            for group in groups
            for column_index in range(group.num_columns)
        )

    def write_without(
        self,
        clip_ids: Collection[str],
        out: Path,
        fragment: bytes | None,
        left_of: Mapping[str, Callable[[pa.Table], pa.Table]],
    ) -> None:
        """Write the block's analysis without the rows of ``clip_ids`` into the folder ``out``.

        Only the tables that change are written, followed by the record. A table that loses all its rows is written as
        a file of no rows, since the mechanism that later puts these files in place cannot delete one.

        Args:
            fragment: The new bytes of the block's ledger fragment, or None if it does not change.
            left_of: Maps the name of a table to a function that takes one manifest entry's rows and returns those that
                stay. In such a table, the function decides for every entry, and ``clip_ids`` is ignored.
        """
        hashes = dict(self.record.tables)
        for name, file in self._files.items():
            removed_groups = {
                group for clip_id in clip_ids for group in self._row_groups.get(clip_id, {}).get(name, ())
            }
            read_group = partial(file.read_row_group, use_threads=False)
            groups = range(file.num_row_groups)
            filtered_groups = {group: left_of[name](read_group(group)) for group in groups if name in left_of}

            # Skip a table that does not change.
            if (
                all(rows.equals(read_group(group)) for group, rows in filtered_groups.items())
                and removed_groups <= filtered_groups.keys()
            ):
                continue
            buffer = pa.BufferOutputStream()
            with _open_writer(buffer, file.schema_arrow) as writer:
                # Write what the table's function has left of a row group. Without a function, write the whole group
                # unless its manifest entry is removed.
                for group in groups:
                    if len(rows := filtered_groups.get(group, () if group in removed_groups else read_group(group))):
                        writer.write_table(rows)
            hashes[name] = _write_table(out, name, self._block_number, buffer)
        _write_record(out, self._block_number, hashes, self.record.ledger if fragment is None else hash_bytes(fragment))


def _read_file(path: Path, block: int) -> bytes:
    """Return the bytes of a file of a block. Raise :class:`AnalysisError` if it is missing or cannot be read."""
    try:
        return read_bytes(path)
    except FileNotFoundError:
        fault = "is missing"
    except OSError as error:
        fault = f"cannot be read ({error.strerror or error})"
    except UserError as error:  # A remote storage reports its failures this way.
        fault = f"cannot be read ({error})"
    raise AnalysisError(f"{path} {fault}; restore it, or {_format_delete_advice(block)}")


def _format_delete_advice(block: int) -> str:
    """Return the advice, for an error message, to delete the analysis of a block."""
    stem = block_name(block)
    return (
        f"delete {ANALYSIS_FOLDER}/{stem}.json and {ANALYSIS_FOLDER}/*/{stem}.parquet: the dataset works without them"
    )
