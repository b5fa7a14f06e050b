"""Columns that were added to a finished dataset, by a measure or from a table. They join those of the ledger by ``clip_id``.

``measures/NAME/part-NNNNN.parquet`` has the values of the clips in that part of the ledger. ``measures/NAME/measure.json``
declares the columns, and lists the parts when all are written. It holds no code, and names nothing to import.

The parts of ``measures/search`` also have a vector for each sample. The columns of its phrases are computed from those.
"""

import hashlib
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pydantic import Field, StringConstraints

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._commands import quote_path
from faceloom.runtime.lease import Lease
from faceloom.shards._format.catalogue import Catalogue, CatalogueTable, TaskMapper, may_have_catalogue
from faceloom.shards._format.inventory import has_file
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.record import Record, SealedRecord
from faceloom.shards._format.spreading import map_small_files
from faceloom.shards._format.tar_check import Problem
from faceloom.shards._side_tables.vectors import VECTOR_FIELD, score_vectors
from faceloom.shards.dataset import DatasetRecord, ledger_path, part_name
from faceloom.storage._whole_files import (
    file_names,
    make_folder,
    map_parts,
    parquet_source,
    parquet_sources,
    part_tables,
    read_bytes,
    remove_temporaries,
    write_table,
)

MEASURES_FOLDER = "measures"
RECORD_NAME = "measure.json"
SEARCH_MEASURE = "search"
Kind = Literal["number", "integer", "boolean", "text"]
_TYPES = {"number": pa.float64(), "integer": pa.int64(), "boolean": pa.bool_(), "text": pa.string()}
_PART = re.compile(r"part-\d+\.parquet")
_Name = Annotated[str, StringConstraints(pattern=r"^\w+$")]
"""Names become paths and SQL, and a dataset may come from anywhere."""


class MeasureColumn(Record):
    """An added column. Any value may be null."""

    name: _Name
    kind: Kind
    unit: str = ""
    meaning: str = ""


class MeasureBound(Record):
    """A limit of a measure: samples pass if ``column`` is ``at_most`` ``value``, or else at least that, or null."""

    rule: str
    column: _Name
    at_most: bool
    value: float
    absolute: bool = False


class SearchPhrase(Record):
    """A column whose value is the product of a sample's vector with ``direction``, which stands for ``text``."""

    text: str
    direction: tuple[float, ...]


class MeasureRecord(SealedRecord):
    """``measures/NAME/measure.json``."""

    name: _Name
    columns: tuple[MeasureColumn, ...]
    base: str
    """The checksum of ``dataset.json``."""
    declaration: Mapping[str, Any] | None = None
    """What a measure says about itself, and its settings; None for a table."""
    fingerprint: str = ""
    """Identifies what decides the values of a measure. Limits do not."""
    limits: tuple[MeasureBound, ...] = ()
    complete: bool = False
    parts: tuple[str, ...] = ()
    """The sha256 of each part's file; empty until all are written."""
    phrases: Mapping[_Name, SearchPhrase] = Field(default_factory=dict, exclude_if=lambda phrases: not phrases)
    """By column."""

    @property
    def has_vectors(self) -> bool:
        """Whether the files have a vector for each sample. It is not one of the ``columns``."""
        return bool(self.declaration and self.declaration.get("vectors"))

    @property
    def file_schema(self) -> pa.Schema:
        """That of each part's file."""
        stored = (field for field in self.arrow_schema if field.name not in self.phrases)
        return pa.schema([*stored, *[VECTOR_FIELD] * self.has_vectors], {"run": self.fingerprint})

    @property
    def arrow_schema(self) -> pa.Schema:
        """That of the values."""
        fields = [pa.field("clip_id", pa.string(), nullable=False), *((c.name, _TYPES[c.kind]) for c in self.columns)]
        return pa.schema(fields, {"run": self.fingerprint})

    @property
    def failure_column(self) -> str | None:
        """Of a measure: the column with the error of each sample that failed."""
        return None if self.declaration is None else f"{self.name}_failure"

    def with_phrases(self, changes: Mapping[str, SearchPhrase | None]) -> "MeasureRecord":
        """The record with these columns added or replaced; None removes one."""
        phrases = {name: each for name, each in sorted({**self.phrases, **changes}.items()) if each}
        columns = [
            MeasureColumn(name=name, kind="number", unit="log-odds", meaning=f'how well the picture fits "{each.text}"')
            for name, each in phrases.items()
        ]
        columns += [column for column in self.columns if column.name not in self.phrases]
        return self.model_copy(update={"phrases": phrases, "columns": tuple(columns)})

    def path(self, root: Path, part: int) -> Path:
        """The file of a part."""
        return root / MEASURES_FOLDER / self.name / f"{part_name(part)}.parquet"

    def save(self, root: Path) -> None:
        """Write the record atomically."""
        make_folder((root / MEASURES_FOLDER / self.name).absolute())
        self.write(root / MEASURES_FOLDER / self.name / RECORD_NAME)

    def seal(self, root: Path, base: DatasetRecord, known: Mapping[int, str] | None = None) -> "MeasureRecord":
        """Save and return the complete record, when the files of all parts of ``base`` are written.

        Parts whose sha256 is ``known`` are not read.
        """
        hashes = dict(known or {})
        blocks = range(base.manifest.blocks)
        new = [part for part in blocks if part not in hashes]
        hashes.update(
            zip(new, map_parts(root, lambda part: _sha256(read_bytes(self.path(root, part))), new), strict=True)
        )
        parts = tuple(hashes[part] for part in blocks)
        sealed = self.model_copy(update={"complete": True, "parts": parts, "base": base.checksum})
        sealed.save(root)
        return sealed

    def matches_dataset(self, base: DatasetRecord) -> bool:
        """Whether the values were made for the samples of ``base``. Clips may have been added or taken down since."""
        return self.base in (base.checksum, *base.continues)

    def explain_unusable(self, base: DatasetRecord) -> str | None:
        """Why the columns cannot be used, and the remedy; None if they can. A table need not have a row for every sample."""
        name = f"{MEASURES_FOLDER}/{self.name}"
        again = "run the same `faceloom measure` command again"
        anew = f"{again}, with --replace"
        if self.has_vectors:
            again = anew = f"run `faceloom add DATASET {SEARCH_MEASURE}` again"
        if not self.complete:
            return f"{name} is unfinished; {again}"
        if self.declaration is not None and not self.matches_dataset(base):
            return f"{name} was measured before the dataset was curated again; {anew}"
        if self.declaration is not None and len(self.parts) < base.manifest.blocks:
            return f"{name} lacks the samples that were added to the dataset since; {again}"
        return None


def measure_lease(root: Path, name: str) -> Lease:
    """The lease under which ``measures/name`` is written."""
    return lease_for_writing(root, "measure", f"measure.{name}")


def find_measure(root: Path, name: str) -> MeasureRecord | None:
    """The record of ``measures/name``, if there is one. Raises :class:`UserError` if it is damaged."""
    folder = root / MEASURES_FOLDER / name
    if not has_file(root, f"{MEASURES_FOLDER}/{name}/{RECORD_NAME}"):
        return None
    path = folder / RECORD_NAME
    remedy = _format_restart_advice(folder)
    record = MeasureRecord.from_bytes(read_bytes(path), path, remedy)
    if record.name != name:
        raise UserError(f"{path} is the record of {record.name!r}; give the folder that name again, or {remedy}")
    return record


def find_vectors_record(root: Path) -> MeasureRecord | None:
    """The record of the vectors; None also for a table or a user's measure that has their name."""
    record = find_measure(root, SEARCH_MEASURE)
    return record if record and record.has_vectors else None


def read_measures(root: Path, but: str | None = None) -> list[MeasureRecord]:
    """All records, complete or not, by name. Raises :class:`UserError` if one is damaged."""
    names = sorted(file_names(root / MEASURES_FOLDER) - {but})
    return [record for name in names if (record := find_measure(root, name))]


def mentions_columns(sql: str, columns: Sequence[str]) -> bool:
    """Whether ``sql`` may read one of these columns."""
    return not set(re.findall(r"\w+", sql.lower())).isdisjoint(map(str.lower, columns))


def read_measure_values(root: Path, record: MeasureRecord, parts: Sequence[int] | None = None) -> pa.Table:
    """The rows of the parts that the record lists: all, or those among ``parts``.

    Raises :class:`UserError` if a file is not as it was written.
    """
    listed = range(len(record.parts))
    wanted = [part for part in (listed if parts is None else parts) if part in listed]
    return pa.concat_tables([record.arrow_schema.empty_table(), *read_blocks(root, record, wanted)])


def read_blocks(root: Path, record: MeasureRecord, parts: Sequence[int]) -> list[pa.Table]:
    """:func:`read_part` for each of ``parts``, from the catalogue where it has them."""
    read_each = partial(map_parts, root, partial(read_part, root, record))
    if len(parts) > 1 and may_have_catalogue(root):
        catalogue, extract = _open_catalogue(root, record)
        return list(catalogue.read_blocks(extract, parts, otherwise=read_each))
    return read_each(parts)


def read_vectors(root: Path, record: MeasureRecord) -> Iterator[pa.Table]:
    """The rows of all files with their ``part``, some at a time. Raises like :func:`read_measure_values`."""
    if may_have_catalogue(root):
        catalogue, _ = _open_catalogue(root, record)
        yield from catalogue.stream(_extract_vectors(record))
        return
    for part in range(len(record.parts)):
        table = _read_file(root, record, part)
        yield table.append_column("part", [np.full(len(table), part, np.int32)])


def catalogue_measures(root: Path, run: TaskMapper, only: MeasureRecord | None = None) -> None:
    """Bring the values of the complete measures into the catalogue, if the dataset has one. The caller holds the lease."""
    if may_have_catalogue(root):
        for record in [only] if only else read_measures(root):
            catalogue, extract = _open_catalogue(root, record)
            catalogue.update([extract, *[_extract_vectors(record)] * record.has_vectors], run)


def _extract_vectors(record: MeasureRecord) -> CatalogueTable:
    """Apart from the values, whose readers would have to fetch a hundred times as much."""
    name = f"vectors_{record.name}"
    return CatalogueTable(name, 1, lambda folder, part, _: _read_file(folder, record, part), lambda *_: record.parts)


def _open_catalogue(root: Path, record: MeasureRecord) -> tuple[Catalogue, CatalogueTable]:
    """Without the blocks that were added after the measuring."""
    base = DatasetRecord.load(root)
    measured = base.model_copy(update={"ledger": base.ledger[: len(record.parts)]})
    asked = fingerprint(**record.model_dump(mode="json", include={"phrases"})) if record.phrases else ""
    versions = [sha256 + asked for sha256 in record.parts]
    extract = CatalogueTable(
        f"measure_{record.name}", 1, lambda folder, part, _: read_part(folder, record, part), lambda *_: versions
    )
    return Catalogue(root, measured), extract


def read_part(root: Path, record: MeasureRecord, part: int) -> pa.Table:
    """The rows of one part. Raises :class:`UserError` if its file is missing, damaged, or of another run."""
    table = _read_file(root, record, part)
    for name, phrase in record.phrases.items():
        table = table.append_column(name, score_vectors(table[VECTOR_FIELD.name], np.array(phrase.direction)))
    return table.select(record.arrow_schema.names)


def _read_file(root: Path, record: MeasureRecord, part: int) -> pa.Table:
    path = record.path(root, part)
    try:
        data = read_bytes(path)
        if part < len(record.parts) and _sha256(data) != record.parts[part]:
            raise ValueError(f"its sha256 differs from the one in {RECORD_NAME}")
        with pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        if not table.schema.equals(schema := record.file_schema) or table.schema.metadata != schema.metadata:
            raise ValueError(f"it was not made as {RECORD_NAME} says")
    except (pa.ArrowException, OSError, ValueError) as error:
        raise UserError(f"{path} cannot be read ({error}); {_format_restart_advice(path.parent)}") from None
    return table


def write_part(root: Path, record: MeasureRecord, part: int, rows: pa.Table) -> None:
    """Write the rows of one part, whole or not at all. Equal rows give equal bytes."""
    write_table(record.path(root, part), pa.table(rows.combine_chunks().columns, record.file_schema))


def begin_measure(root: Path, record: MeasureRecord, *, keep: bool) -> None:
    """Save the record as unfinished. Without ``keep``, the files of an earlier run are deleted."""
    folder = root / MEASURES_FOLDER / record.name
    remove_temporaries(folder)
    if not keep:
        with suppress(UserError):  # a damaged record is replaced, too
            if before := find_measure(root, record.name):
                begin_measure(root, before, keep=True)
        for name in _part_names(folder):
            (folder / name).unlink()
    record.model_copy(update={"complete": False, "parts": ()}).save(root)


def join_measure_values(rows: pa.Table, values: pa.Table) -> pa.Table:
    """Rows of a ledger with the columns of ``values``, which are null for clips that it lacks."""
    at = pc.index_in(rows["clip_id"], values["clip_id"].combine_chunks())
    for name in values.column_names[1:]:
        rows = rows.drop_columns([name] if name in rows.column_names else []).append_column(name, values[name].take(at))
    return rows


def write_parts(
    root: Path, base: DatasetRecord, record: MeasureRecord, values: pa.Table, clips: Sequence[pa.Array]
) -> MeasureRecord:
    """Store ``values`` and seal the record. ``clips`` are the clip ids of each part of ``base``."""
    # One look-up for all parts: each builds a hash table of all values.
    at = pc.index_in(pa.chunked_array(clips, pa.string()), values["clip_id"].combine_chunks()).combine_chunks()
    values = values.combine_chunks()
    for part, end in enumerate(np.cumsum([len(of_part) for of_part in clips]).tolist()):
        write_part(root, record, part, values.take(at[end - len(clips[part]) : end].drop_null()))
    return record.seal(root, base)


def remove_measure_rows(root: Path, into: Path, gone: pa.Array, others: Container[int] = ()) -> None:
    """Write the files of ``root`` that change without the clips ``gone`` below ``into``, under the same names.

    ``others`` are parts of the ledger without such a clip.
    """
    for name in sorted(file_names(root / MEASURES_FOLDER)):
        folder = root / MEASURES_FOLDER / name
        record = find_measure(root, name)
        remove_temporaries(folder)
        listed = {f"{part_name(part)}.parquet": part for part in range(len(record.parts))} if record else {}
        parts = list(record.parts) if record else []
        follows_ledger = record is not None and record.complete and record.matches_dataset(DatasetRecord.load(root))
        for path, source in parquet_sources(part_tables(folder, but=others if follows_ledger else ())):
            try:
                table = pq.read_table(source)
            except (pa.ArrowException, OSError) as error:
                raise UserError(f"{path} cannot be read ({error}); {_format_restart_advice(folder)}") from None
            left = table.filter(pc.invert(pc.is_in(table["clip_id"], gone)))
            if len(left) == len(table):
                continue
            write_table(target := into / MEASURES_FOLDER / name / path.name, left)
            if record and path.name in listed:
                read_part(root, record, listed[path.name])  # a new digest must not hide damage
                parts[listed[path.name]] = _sha256(read_bytes(target))
        if record and tuple(parts) != record.parts:
            record.model_copy(update={"parts": tuple(parts)}).save(into)


def check_measures(root: Path, base: DatasetRecord) -> Iterator[Problem]:
    """All that is damaged, missing or unexpected in ``measures/``."""
    for name in sorted(file_names(root / MEASURES_FOLDER)):
        folder = root / MEASURES_FOLDER / name
        file = f"{MEASURES_FOLDER}/{name}"
        try:
            record = find_measure(root, name)
        except (UserError, OSError) as error:
            yield Problem(f"{file}/{RECORD_NAME}", None, str(error))
            continue
        if record is None:
            yield Problem(file, None, f"unexpected: it has no {RECORD_NAME}; {_format_restart_advice(folder)}")
            continue
        if why := record.explain_unusable(base):
            yield Problem(f"{file}/{RECORD_NAME}", None, why)
        there = file_names(folder) - {RECORD_NAME}
        count = len(record.parts) if record.complete else base.manifest.blocks
        names = [f"{part_name(part)}.parquet" for part in range(count)]
        parts = [part for part in range(count) if record.complete or names[part] in there]
        for part, fault in zip(parts, map_small_files(root, partial(_fault, root, record), parts), strict=True):
            if fault:
                yield Problem(f"{file}/{names[part]}", None, fault)
        for stray in sorted(there.difference(names)):
            yield Problem(f"{file}/{stray}", None, f"unexpected file: {RECORD_NAME} does not list it; delete it")


def _fault(root: Path, record: MeasureRecord, part: int) -> str | None:
    try:
        clips = set(read_part(root, record, part)["clip_id"].to_pylist())
        ledger = pq.read_table(parquet_source(ledger_path(root, part)), columns=["clip_id", "outcome"])
    except UserError as error:
        return str(error)
    except Exception:  # the ledger's own check reports it
        return None
    kept = ledger.filter(pc.equal(ledger["outcome"], "kept"))["clip_id"].to_pylist()
    remedy = _format_restart_advice(root / MEASURES_FOLDER / record.name)
    if unknown := clips.difference(ledger["clip_id"].to_pylist()):
        return f"has {min(unknown)}, which is not in this part of the ledger; {remedy}"
    if record.declaration is not None and (missing := set(kept) - clips):
        return f"lacks the sample {min(missing)}; {remedy}"
    return None


def _part_names(folder: Path) -> list[str]:
    return sorted(filter(_PART.fullmatch, file_names(folder)))


def _format_restart_advice(folder: Path) -> str:
    again = "add it again" if folder.name == SEARCH_MEASURE else "measure again"
    return f"run `faceloom verify {quote_path(folder.parent.parent)} --forget {MEASURES_FOLDER}/{folder.name}`, and {again}"


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
