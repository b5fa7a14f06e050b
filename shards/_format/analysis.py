"""The files of the stored analysis: for each block, one Parquet file per table, and a record that lists them.

``analysis/part-00042.json`` has the sha256 of each ``analysis/TABLE/part-00042.parquet``, and of the block's ledger fragment.
It is written after the tables and before the fragment, so the analysis is committed with its block and belongs to no other.
Every table has a ``clip_id``, and one row group per clip. What the other columns mean is not known here.
"""

import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Annotated

import pyarrow as pa
import pyarrow.parquet as pq
from pydantic import StringConstraints

from faceloom.errors import UserError
from faceloom.shards._format.record import SealedRecord
from faceloom.shards._format.storage import file_names, make_folder, read_bytes, write_atomic
from faceloom.shards.dataset import Sha256, ledger_path, part_name

ANALYSIS_FOLDER = "analysis"
VERSION = 1
"""Of the folder's layout. A table that changes raises its own revision instead, which is part of the key of its rows."""
REMEDY = f"delete it, or the whole folder {ANALYSIS_FOLDER}: the dataset works without"

Tables = Mapping[str, pa.Table]
"""The rows of one clip, by the name of their table."""


class AnalysisError(UserError):
    """The analysis of a block is damaged, belongs to another block, or has a version that cannot be read."""


class AnalysisRecord(SealedRecord):
    """``analysis/part-NNNNN.json``."""

    version: int
    ledger: Sha256
    tables: Mapping[Annotated[str, StringConstraints(pattern=r"^[a-z][a-z0-9_]*$")], Sha256]


def record_path(root: Path, part: int) -> Path:
    """The record of the analysis of block ``part``."""
    return root / ANALYSIS_FOLDER / f"{part_name(part)}.json"


def table_path(root: Path, table: str, part: int) -> Path:
    """One table of the analysis of block ``part``."""
    return root / ANALYSIS_FOLDER / table / f"{part_name(part)}.parquet"


def analysed_parts(root: Path) -> list[int]:
    """The blocks that have a record, ascending. Those without a ledger fragment are not committed."""
    stems = (name.removesuffix(".json") for name in file_names(root / ANALYSIS_FOLDER) if name.endswith(".json"))
    numbers = (stem.removeprefix("part-") for stem in stems if stem.startswith("part-"))
    return sorted(int(number) for number in numbers if number.isdecimal())


def analysis_folders(root: Path) -> list[Path]:
    """The folder of the records, then that of each table; none if the dataset has no analysis."""
    folder = root / ANALYSIS_FOLDER
    names = sorted(file_names(folder))
    return [folder, *(folder / name for name in names if "." not in name)] if names else []


def remove_analysis(root: Path, part: int) -> None:
    """Delete the analysis of block ``part``, the record first, if there is one."""
    for folder in analysis_folders(root):
        path = record_path(root, part) if folder.name == ANALYSIS_FOLDER else table_path(root, folder.name, part)
        path.unlink(missing_ok=True)


def write_analysis(root: Path, part: int, clips: Iterable[Tables], fragment: bytes) -> None:
    """Write the analysis of block ``part``, whose ledger ``fragment`` has these bytes. ``clips`` are taken one at a time."""
    buffers: dict[str, pa.BufferOutputStream] = {}
    writers: dict[str, pq.ParquetWriter] = {}
    for tables in clips:
        for name, rows in tables.items():
            if name not in writers:
                buffers[name] = pa.BufferOutputStream()
                writers[name] = _writer(buffers[name], rows.schema)
            writers[name].write_table(rows)
    hashes = {}
    for name, writer in sorted(writers.items()):
        writer.close()
        data, path = buffers.pop(name).getvalue().to_pybytes(), table_path(root, name, part)
        make_folder(path.parent)
        write_atomic(path, data)
        hashes[name] = _sha256(data)
    make_folder(root / ANALYSIS_FOLDER)
    record = AnalysisRecord(version=VERSION, ledger=_sha256(fragment), tables=hashes)
    write_atomic(record_path(root, part), record.to_bytes())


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


class BlockAnalysis:
    """The analysis of block ``part`` of the dataset ``root``, in memory as it is stored, with every byte checked.

    Raises :class:`AnalysisError`, also if there is none.
    """

    def __init__(self, root: Path, part: int) -> None:
        path = record_path(root, part)
        try:
            self.record = AnalysisRecord.from_bytes(_read(path), path, REMEDY)
        except UserError as error:
            raise AnalysisError(str(error)) from None
        if self.record.version != VERSION:
            raise AnalysisError(f"{path} has version {self.record.version}, but this Faceloom reads version {VERSION}")
        if _sha256(_read(ledger_path(root, part))) != self.record.ledger:
            raise AnalysisError(f"{path} was written for another ledger than {ledger_path(root, part)}; {REMEDY}")
        self._files: dict[str, pq.ParquetFile] = {}
        self._groups: dict[str, dict[str, list[int]]] = {}
        for name, sha256 in self.record.tables.items():
            table = table_path(root, name, part)
            if _sha256(data := _read(table)) != sha256:
                raise AnalysisError(f"{table} is not the file that {path} lists (its sha256 differs); {REMEDY}")
            file = self._files[name] = pq.ParquetFile(pa.BufferReader(data))
            for group in range(file.num_row_groups):
                clip_id = file.read_row_group(group, ["clip_id"], use_threads=False)["clip_id"][0].as_py()
                self._groups.setdefault(clip_id, {}).setdefault(name, []).append(group)

    @property
    def clip_ids(self) -> list[str]:
        """The clips of the manifest that have rows."""
        return list(self._groups)

    def of_clip(self, clip_id: str) -> Tables:
        """The rows of one clip. Tables without any are left out."""
        groups = self._groups.get(clip_id, {})
        return {name: self._files[name].read_row_groups(own, use_threads=False) for name, own in groups.items()}


def _read(path: Path) -> bytes:
    try:
        return read_bytes(path)
    except OSError as error:
        raise AnalysisError(f"{path} cannot be read ({error.strerror or error}); restore it, or {REMEDY}") from None


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
