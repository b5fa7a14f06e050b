"""The files of the stored analysis: for each block, one Parquet file per table, and a record that lists them.

``analysis/part-00042.json`` has the sha256 of each ``analysis/TABLE/part-00042.parquet``, and of the block's ledger fragment.
It is written after the tables and before the fragment, so the analysis is committed with its block and belongs to no other.
Every table has a ``clip_id``, and one row group per clip. What the other columns mean is not known here.
"""

import hashlib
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
from faceloom.shards._format.record import SealedRecord
from faceloom.shards.dataset import DatasetRecord, Sha256, ledger_path, part_name
from faceloom.storage._whole_files import file_names, file_sizes, make_folder, read_bytes, write_atomic

ANALYSIS_FOLDER = "analysis"
VERSION = 1
"""Of the folder's layout. A table that changes raises its own revision instead, which is part of the key of its rows."""
EXPORT_TABLE = "export"
"""The checksums of exported files, which come after the block is committed. No record lists it, and it has no ``clip_id``."""
_TABLE_NAME = r"^[a-z][a-z0-9_]*$"

ClipTables = Mapping[str, pa.Table]
"""The rows of one clip, by the name of their table."""


class AnalysisError(UserError):
    """The analysis of a block is damaged, belongs to another block, or has a version that cannot be read."""


class AnalysisRecord(SealedRecord):
    """``analysis/part-NNNNN.json``."""

    version: int
    ledger: Sha256
    tables: Mapping[Annotated[str, StringConstraints(pattern=_TABLE_NAME)], Sha256]


def record_path(root: Path, part: int) -> Path:
    """The record of the analysis of block ``part``."""
    return root / ANALYSIS_FOLDER / f"{part_name(part)}.json"


def table_path(root: Path, table: str, part: int) -> Path:
    """One table of the analysis of block ``part``."""
    return root / ANALYSIS_FOLDER / table / f"{part_name(part)}.parquet"


def parse_analysis_part(path: Path) -> int | None:
    """The block whose record or table ``path`` is, by its name and folder; None for any other file."""
    found = re.fullmatch(r"part-([0-9]+)\.(json|parquet)", path.name)
    if found is None or path.stem != part_name(int(found[1])):
        return None
    return int(found[1]) if (found[2] == "json") == (path.parent.name == ANALYSIS_FOLDER) else None


def list_parts_in_folder(folder: Path) -> list[int]:
    """The blocks that have a file in one of the :func:`list_analysis_folders`, ascending."""
    return sorted(part for name in file_names(folder) if (part := parse_analysis_part(folder / name)) is not None)


def list_analysed_parts(root: Path) -> list[int]:
    """The blocks that have a record, ascending. Those without a ledger fragment are not committed."""
    return list_parts_in_folder(root / ANALYSIS_FOLDER)


def list_versions(table: str, root: Path, record: DatasetRecord) -> list[str]:
    """For each block, the checksum of its ledger fragment, a space and the size of ``table``; empty without analysis.

    The catalogue needs more than the checksum, because a takedown or the user can change the analysis alone.
    """
    names = file_names(root / ANALYSIS_FOLDER)
    sizes = file_sizes(root / ANALYSIS_FOLDER / table)
    return [
        f"{ledger} {sizes.get(f'{part_name(part)}.parquet')}" if f"{part_name(part)}.json" in names else ""
        for part, ledger in enumerate(record.ledger)
    ]


def list_analysis_folders(root: Path) -> list[Path]:
    """The folder of the records, then that of each table; none if the dataset has no analysis."""
    folder = root / ANALYSIS_FOLDER
    names = sorted(file_names(folder))
    return [folder, *(folder / name for name in names if re.match(_TABLE_NAME, name))] if names else []


def remove_analysis(root: Path, part: int) -> None:
    """Delete the analysis of block ``part``, the record first, if there is one."""
    if folders := list_analysis_folders(root):
        record_path(root, part).unlink(missing_ok=True)
        _remove_tables(root, part, [folder.name for folder in folders[1:]])


def remove_uncommitted(root: Path, committed: Collection[int]) -> None:
    """Delete the analysis of all other blocks, the records first. Nobody may be writing one."""
    for folder in list_analysis_folders(root):
        for path in (folder / name for name in file_names(folder)):
            if (part := parse_analysis_part(path)) is not None and part not in committed:
                path.unlink(missing_ok=True)


def _remove_tables(root: Path, part: int, names: Iterable[str]) -> None:
    for name in names:
        with suppress(NotADirectoryError):  # somebody's file, not a table's folder
            table_path(root, name, part).unlink(missing_ok=True)


def write_analysis(root: Path, part: int, clips: Iterable[ClipTables], fragment: bytes, *, fresh: bool = False) -> None:
    """Write the analysis of block ``part``, whose ledger ``fragment`` has these bytes. ``clips`` are taken one at a time.

    Unless the block is known to be ``fresh``, the whole folder is listed to remove the tables of an earlier attempt.
    """
    buffers: dict[str, pa.BufferOutputStream] = {}
    writers: dict[str, pq.ParquetWriter] = {}
    for tables in clips:
        for name, rows in tables.items():
            if name not in writers:
                buffers[name] = pa.BufferOutputStream()
                writers[name] = _writer(buffers[name], rows.schema)
            if len(rows):
                writers[name].write_table(rows)
    hashes = {}
    for name, writer in sorted(writers.items()):
        writer.close()
        hashes[name] = _write_table(root, name, part, buffers.pop(name))
    if not fresh:
        _remove_tables(root, part, {folder.name for folder in list_analysis_folders(root)[1:]} - hashes.keys())
    _write_record(root, part, hashes, _sha256(fragment))


def _write_table(root: Path, name: str, part: int, buffer: pa.BufferOutputStream) -> str:
    """Returns the file's sha256."""
    data = buffer.getvalue().to_pybytes()
    path = table_path(root, name, part)
    make_folder(path.parent)
    write_atomic(path, data)
    return _sha256(data)


def _write_record(root: Path, part: int, tables: Mapping[str, str], ledger: str) -> None:
    make_folder(root / ANALYSIS_FOLDER)
    write_atomic(record_path(root, part), AnalysisRecord(version=VERSION, ledger=ledger, tables=tables).to_bytes())


def _writer(sink: pa.BufferOutputStream, schema: pa.Schema) -> pq.ParquetWriter:
    # Neighbouring landmarks share their high bytes, which compress only if they are stored together.
    lists = (field for field in schema if pa.types.is_list(field.type) and field.type.value_type == pa.float32())
    return pq.ParquetWriter(
        sink,
        schema,
        compression="zstd",
        use_dictionary=False,
        use_byte_stream_split=[f"{field.name}.list.element" for field in lists],
        write_statistics=["clip_id"],
    )


def read_record(root: Path, part: int, ledger: str | None = None) -> AnalysisRecord:
    """The record of block ``part``. Raises :class:`AnalysisError` unless it is whole, and was written for this block.

    ``ledger`` is the sha256 of the block's ledger fragment, if that is known. Otherwise the fragment is read.
    """
    path = record_path(root, part)
    remedy = _remedy(part)
    data = _read(path, part)
    try:
        record = AnalysisRecord.from_bytes(data, path, remedy)
    except UserError as error:
        raise AnalysisError(str(error)) from None
    if record.version != VERSION:
        raise AnalysisError(
            f"{path} has version {record.version}, but this Faceloom reads version {VERSION}; upgrade it, or {remedy}"
        )
    if record.ledger != (ledger or _sha256(_read(ledger_path(root, part), part))):
        raise AnalysisError(
            f"{path} was written for another ledger than {ledger_path(root, part)}: it belongs to another dataset or "
            f"block, or an older Faceloom has taken clips down; {remedy}"
        )
    return record


def read_with_fragment(root: Path, part: int) -> tuple[AnalysisRecord, bytes]:
    """Like :func:`read_record`, with the bytes of the ledger fragment that it has checked."""
    fragment = _read(ledger_path(root, part), part)
    return read_record(root, part, _sha256(fragment)), fragment


def read_table(root: Path, name: str, part: int, record: AnalysisRecord) -> bytes:
    """The bytes of a table that ``record`` lists. Raises :class:`AnalysisError` if they are missing or differ."""
    path = table_path(root, name, part)
    if _sha256(data := _read(path, part)) != record.tables[name]:
        raise AnalysisError(f"{path} is not the file that its record lists (its sha256 differs); {_remedy(part)}")
    return data


def read_columns(root: Path, name: str, part: int, record: AnalysisRecord, columns: Sequence[str]) -> pa.Table:
    """Those ``columns`` of a table that ``record`` lists. Raises like :func:`read_table`."""
    file = pq.ParquetFile(pa.BufferReader(read_table(root, name, part, record)))
    if not file.num_row_groups:  # pyarrow 18 cannot read such a file
        return file.schema_arrow.empty_table().select(columns)
    return file.read(columns, use_threads=False)


def check_export_table(root: Path, part: int) -> None:
    """Raise :class:`AnalysisError` unless the :data:`EXPORT_TABLE` of a block can be read and its pages are intact."""
    path = table_path(root, EXPORT_TABLE, part)
    data = _read(path, part)
    try:
        pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True).read(use_threads=False)
    except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
        raise AnalysisError(f"{path} is damaged ({error}); delete it: the dataset works without it") from None


class BlockAnalysis:
    """The analysis of block ``part`` of the dataset ``root``, in memory as it is stored, with every byte checked.

    Raises :class:`AnalysisError`, also if there is none.
    """

    def __init__(self, root: Path, part: int) -> None:
        self.record = read_record(root, part)
        self._part = part
        self._files: dict[str, pq.ParquetFile] = {}
        self._groups: dict[str, dict[str, list[int]]] = {}
        for name in self.record.tables:
            data = read_table(root, name, part, self.record)
            file = self._files[name] = pq.ParquetFile(pa.BufferReader(data))
            for group in range(file.num_row_groups):
                clip_id = file.read_row_group(group, ["clip_id"], use_threads=False)["clip_id"][0].as_py()
                self._groups.setdefault(clip_id, {}).setdefault(name, []).append(group)

    @property
    def clip_ids(self) -> list[str]:
        """The clips of the manifest that have rows."""
        return list(self._groups)

    def read_clip_tables(self, clip_id: str) -> ClipTables:
        """The rows of one clip. Tables without any are left out."""
        groups = self._groups.get(clip_id, {})
        return {name: self._files[name].read_row_groups(own, use_threads=False) for name, own in groups.items()}

    def count_stored_bytes(self, clip_id: str) -> int:
        """The bytes that the rows of one clip take in the files."""
        own = self._groups.get(clip_id, {})
        groups = (self._files[name].metadata.row_group(group) for name in own for group in own[name])
        return sum(group.column(at).total_compressed_size for group in groups for at in range(group.num_columns))

    def write_without(
        self,
        clip_ids: Collection[str],
        out: Path,
        fragment: bytes | None,
        left_of: Mapping[str, Callable[[pa.Table], pa.Table]],
    ) -> None:
        """Write into the dataset ``out`` the tables that lose rows of these clips, and the record.

        ``fragment`` has the new bytes of the block's ledger fragment, if it changes. A table that loses all its rows is
        written without any, because a replacement of files cannot delete one. The tables that ``left_of`` names keep what
        it returns for the rows of each clip instead, whether that is one of these or not.
        """
        hashes = dict(self.record.tables)
        for name, file in self._files.items():
            gone = {group for clip_id in clip_ids for group in self._groups.get(clip_id, {}).get(name, ())}
            read = partial(file.read_row_group, use_threads=False)
            groups = range(file.num_row_groups)
            left = {group: left_of[name](read(group)) for group in groups if name in left_of}
            if all(rows.equals(read(group)) for group, rows in left.items()) and gone <= left.keys():
                continue
            buffer = pa.BufferOutputStream()
            with _writer(buffer, file.schema_arrow) as writer:
                for group in groups:
                    if len(rows := left.get(group, () if group in gone else read(group))):
                        writer.write_table(rows)
            hashes[name] = _write_table(out, name, self._part, buffer)
        _write_record(out, self._part, hashes, self.record.ledger if fragment is None else _sha256(fragment))


def _read(path: Path, part: int) -> bytes:
    try:
        return read_bytes(path)
    except FileNotFoundError:
        what = "is missing"
    except OSError as error:
        what = f"cannot be read ({error.strerror or error})"
    except UserError as error:  # of a remote storage
        what = f"cannot be read ({error})"
    raise AnalysisError(f"{path} {what}; restore it, or {_remedy(part)}")


def _remedy(part: int) -> str:
    stem = part_name(part)
    return (
        f"delete {ANALYSIS_FOLDER}/{stem}.json and {ANALYSIS_FOLDER}/*/{stem}.parquet: the dataset works without them"
    )


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
