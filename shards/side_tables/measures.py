"""Store and read the columns that are added to a finished dataset, by a measure or from a user's table.

Columns that were imported from a table are stored like those of a measure, and the names in this module cover both. The
columns are joined to the ledger by ``clip_id``.

``measures/NAME/part-NNNNN.parquet`` holds the values for the ledger rows of that block. The record
``measures/NAME/measure.json`` declares the columns, and lists the blocks once all are written. It holds no code, and
names nothing to import.

The blocks of ``measures/search`` also hold an embedding vector for each sample. Each saved search *phrase* is a column
that is computed from these vectors when it is read.

A dataset's record, passed as ``base``, has a checksum that changes when videos are added or removed, and lists its
earlier checksums in ``continues``. The catalogue notices a change to a block by a *version* string, which here is the
sha256 of the block's file.
"""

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
from faceloom.fingerprint import fingerprint, hash_bytes
from faceloom.host.messages.commands import quote_path
from faceloom.runtime.jobs.lease import Lease
from faceloom.shards.catalogue.parallel_map import map_small_files
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable, TaskMapper, may_have_catalogue
from faceloom.shards.dataset import DatasetRecord, block_name, ledger_path
from faceloom.shards.format.inventory import has_file
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.record import Record, SealedRecord
from faceloom.shards.format.tar_check import Problem
from faceloom.shards.side_tables.table_uses import format_join_command
from faceloom.shards.side_tables.vectors import VECTOR_FIELD, score_vectors
from faceloom.storage.whole_files import (
    block_tables,
    file_names,
    make_folder,
    map_blocks,
    parquet_source,
    parquet_sources,
    read_bytes,
    remove_temporaries,
    write_table,
)

MEASURES_FOLDER = "measures"
RECORD_NAME = "measure.json"
SEARCH_MEASURE = "search"
"""The name of the measure that stores the vectors for searching."""
Kind = Literal["number", "integer", "boolean", "text"]
_ARROW_TYPES = {"number": pa.float64(), "integer": pa.int64(), "boolean": pa.bool_(), "text": pa.string()}
_BLOCK_FILE_PATTERN = re.compile(r"part-\d+\.parquet")
_SQL_QUOTATION_PATTERN = re.compile(r"""'[^']*'|--.*|("[^"]*")""")
"""Matches a string or a comment in SQL. It also matches a quoted name, in group 1, because that may contain either."""
_Name = Annotated[str, StringConstraints(pattern=r"^\w+$")]
"""The name of a measure or column. It is restricted because names become paths and SQL, and a dataset may come from
anywhere.
"""


class MeasureColumn(Record):
    """The declaration of one added column. Any of its values may be null."""

    name: _Name
    kind: Kind
    unit: str = ""
    meaning: str = ""


class MeasureBound(Record):
    """A threshold that a measure puts on one of its columns. A sample whose value is null passes.

    Attributes:
        rule: The name of the filter that the threshold belongs to.
        at_most: Whether ``value`` is the maximum that passes. Otherwise it is the minimum.
        absolute: Whether the column's absolute value is compared.
    """

    rule: str
    column: _Name
    at_most: bool
    value: float
    absolute: bool = False


class SearchPhrase(Record):
    """A saved search phrase. Its column is the dot product of each sample's vector with ``direction``, which encodes
    ``text``.
    """

    text: str
    direction: tuple[float, ...]


class MeasureRecord(SealedRecord):
    """The content of ``measures/NAME/measure.json``, which declares the columns of a measure or imported table.

    Attributes:
        complete: Whether the files of all blocks have been written.
    """

    name: _Name
    columns: tuple[MeasureColumn, ...]
    base: str
    """The checksum of the ``dataset.json`` for which the values were made."""
    declaration: Mapping[str, Any] | None = None
    """The measure's description of itself, and its settings. It is None for an imported table."""
    fingerprint: str = ""
    """A hash of what determines a measure's values. The thresholds in ``limits`` are not part of it."""
    limits: tuple[MeasureBound, ...] = ()
    complete: bool = False
    parts: tuple[str, ...] = ()
    """The sha256 of each block's file. It is empty until all are written."""
    phrases: Mapping[_Name, SearchPhrase] = Field(default_factory=dict, exclude_if=lambda phrases: not phrases)
    """The saved search phrases, by the name of their column."""
    has_skipped_rows: bool | None = Field(default=None, exclude_if=lambda value: value is None)
    """Whether an imported table had rows that matched nothing in the dataset, or None if that is not recorded."""

    @property
    def has_vectors(self) -> bool:
        """Whether the files hold a vector for each sample. The vectors are not listed in ``columns``."""
        return bool(self.declaration and self.declaration.get("vectors"))

    @property
    def file_schema(self) -> pa.Schema:
        """The schema of each block's file. It lacks the columns of phrases, and includes the vectors if there are any."""
        stored_fields = (field for field in self.arrow_schema if field.name not in self.phrases)
        return pa.schema([*stored_fields, *[VECTOR_FIELD] * self.has_vectors], {"run": self.fingerprint})

    @property
    def arrow_schema(self) -> pa.Schema:
        """The schema of the values as readers get them: ``clip_id``, followed by the declared columns."""
        fields = [
            pa.field("clip_id", pa.string(), nullable=False),
            *((column.name, _ARROW_TYPES[column.kind]) for column in self.columns),
        ]
        return pa.schema(fields, {"run": self.fingerprint})

    @property
    def failure_column(self) -> str | None:
        """The name of the column with the error of each sample on which the measure failed, or None for an imported
        table.
        """
        return None if self.declaration is None else f"{self.name}_failure"

    def with_phrases(self, changes: Mapping[str, SearchPhrase | None]) -> "MeasureRecord":
        """Return a copy of the record with search phrases added, replaced or removed.

        Args:
            changes: Maps the name of a column to its new phrase, or to None to remove it.
        """
        phrases = {name: phrase for name, phrase in sorted({**self.phrases, **changes}.items()) if phrase}

        # The columns of all phrases are declared anew, and come before the stored columns.
        columns = [
            MeasureColumn(
                name=name, kind="number", unit="log-odds", meaning=f'how well the picture fits "{phrase.text}"'
            )
            for name, phrase in phrases.items()
        ]
        columns += [column for column in self.columns if column.name not in self.phrases]
        return self.model_copy(update={"phrases": phrases, "columns": tuple(columns)})

    def path(self, root: Path, block: int) -> Path:
        """Return the path of the file that holds the values of ``block``."""
        return root / MEASURES_FOLDER / self.name / f"{block_name(block)}.parquet"

    def save(self, root: Path) -> None:
        """Write the record atomically into the dataset ``root``."""
        make_folder((root / MEASURES_FOLDER / self.name).absolute())
        self.write(root / MEASURES_FOLDER / self.name / RECORD_NAME)

    def seal(self, root: Path, base: DatasetRecord, known: Mapping[int, str] | None = None) -> "MeasureRecord":
        """Save and return a copy of the record that is marked as complete. The files of all blocks must already be written.

        Args:
            base: The dataset's record.
            known: The sha256 of some blocks' files, which then need not be read.
        """
        hashes = dict(known or {})
        blocks = range(base.manifest.blocks)
        unhashed_blocks = [block for block in blocks if block not in hashes]
        hashes.update(
            zip(
                unhashed_blocks,
                map_blocks(root, lambda block: hash_bytes(read_bytes(self.path(root, block))), unhashed_blocks),
                strict=True,
            )
        )
        block_hashes = tuple(hashes[block] for block in blocks)
        sealed_record = self.model_copy(update={"complete": True, "parts": block_hashes, "base": base.checksum})
        sealed_record.save(root)
        return sealed_record

    def matches_dataset(self, base: DatasetRecord) -> bool:
        """Return whether the values were made for the dataset ``base``, or for it before videos were added or removed."""
        return self.base in (base.checksum, *base.continues)

    def is_outdated_table(self, base: DatasetRecord) -> bool:
        """Return whether this is a complete imported table, and the dataset ``base`` may have ledger rows that it has
        not seen.

        Such rows have null values even if the table names them, so a condition that is meant to keep them out would let
        them through. They appear when footage is added, changed or trimmed, and may appear in a repair.
        """
        if self.declaration is not None or not self.complete:
            return False
        if not self.matches_dataset(base) or len(self.parts) < base.manifest.blocks:
            return True

        # Look for a repair among the changes since the table was joined. Each change appends to both `continues` and
        # `history`, but the oldest versions kept no history, so count from the end.
        num_later_changes = (base.checksum, *reversed(base.continues)).index(self.base)
        return any(change.cause == "repair" for change in base.history[::-1][:num_later_changes])

    def explain_unusable(self, base: DatasetRecord, root: Path | None = None) -> str | None:
        """Return why the columns cannot be used with the dataset ``base``, and what to do about it. Return None if they
        can.

        Args:
            root: The dataset's folder. With it, the advice for an outdated table is a whole command.
        """
        name = f"{MEASURES_FOLDER}/{self.name}"
        resume_advice = "run the same `faceloom measure` command again"
        replace_advice = f"{resume_advice}, with --replace"

        # The search vectors are made by another command.
        if self.has_vectors:
            resume_advice = replace_advice = f"run `faceloom add DATASET {SEARCH_MEASURE}` again"
        if not self.complete:
            return f"{name} is unfinished; {resume_advice}"
        if self.is_outdated_table(base):
            advice = f"run: {format_join_command(root, self.name)}" if root else replace_advice
            return (
                f"{name} was joined before videos were added or processed again, so some samples may have no values; "
                f"{advice}"
            )
        if not self.matches_dataset(base):
            return f"{name} was measured before the dataset was curated again; {replace_advice}"
        if len(self.parts) < base.manifest.blocks:
            return f"{name} has no values for the samples that were added to the dataset later; {resume_advice}"
        return None


def measure_lease(root: Path, name: str) -> Lease:
    """Return the lease that must be held while ``measures/<name>`` is written."""
    return lease_for_writing(root, "measure", f"measure.{name}")


def find_measure(root: Path, name: str) -> MeasureRecord | None:
    """Read the record of ``measures/<name>``. Return None if there is none, and raise :class:`UserError` if it is
    damaged.
    """
    folder = root / MEASURES_FOLDER / name
    if not has_file(root, f"{MEASURES_FOLDER}/{name}/{RECORD_NAME}"):
        return None
    path = folder / RECORD_NAME
    remedy = format_restart_advice(folder)
    record = MeasureRecord.from_bytes(read_bytes(path), path, remedy)
    if record.name != name:
        raise UserError(f"{path} is the record of {record.name!r}; rename the folder back to that name, or {remedy}")
    return record


def find_vectors_record(root: Path) -> MeasureRecord | None:
    """Return the record of the search vectors, or None if there is none. A user's table or measure of that name does
    not count.
    """
    record = find_measure(root, SEARCH_MEASURE)
    return record if record and record.has_vectors else None


def read_measures(root: Path, exclude: str | None = None) -> list[MeasureRecord]:
    """Return the records of all measures and imported tables, complete or not, sorted by name.

    Args:
        exclude: The name of a measure to skip.

    Raises:
        UserError: If a record is damaged.
    """
    names = sorted(file_names(root / MEASURES_FOLDER) - {exclude})
    return [record for name in names if (record := find_measure(root, name))]


def mentions_columns(sql: str, columns: Sequence[str]) -> bool:
    """Return whether ``sql`` contains the name of one of ``columns`` as a word, in any letter case, and so may read it."""
    return not set(re.findall(r"\w+", sql.lower())).isdisjoint(map(str.lower, columns))


def list_sql_words(sql: str) -> list[str]:
    """Return the words of ``sql`` that may be names of columns, which are those outside its strings and comments."""
    return re.findall(r"\w+", _SQL_QUOTATION_PATTERN.sub(r" \1 ", sql))


def read_measure_values(root: Path, record: MeasureRecord, blocks: Sequence[int] | None = None) -> pa.Table:
    """Return the values of ``blocks``, or of all blocks, in one table. Blocks that the record does not list are skipped.

    Raises:
        UserError: If a file is missing or not as it was written.
    """
    listed_blocks = range(len(record.parts))
    selected_blocks = [block for block in (listed_blocks if blocks is None else blocks) if block in listed_blocks]
    return pa.concat_tables([record.arrow_schema.empty_table(), *read_blocks(root, record, selected_blocks)])


def read_blocks(root: Path, record: MeasureRecord, blocks: Sequence[int]) -> list[pa.Table]:
    """Return the values of each of ``blocks``, from the catalogue where it has them."""
    read_each = partial(map_blocks, root, partial(read_block, root, record))
    if len(blocks) > 1 and may_have_catalogue(root):
        catalogue, extract = _open_catalogue(root, record)
        return list(catalogue.read_blocks(extract, blocks, fallback=read_each))
    return read_each(blocks)


def read_vectors(root: Path, record: MeasureRecord) -> Iterator[pa.Table]:
    """Yield the stored rows of all blocks, including the vectors, in small tables with an added column ``part``.

    Raises:
        UserError: If a file is missing or not as it was written.
    """
    if may_have_catalogue(root):
        catalogue, _ = _open_catalogue(root, record)
        yield from catalogue.stream(_declare_vectors_table(record))
        return
    for block in range(len(record.parts)):
        table = _read_file(root, record, block)
        yield table.append_column("part", [np.full(len(table), block, np.int32)])


def catalogue_measures(root: Path, run: TaskMapper, only: MeasureRecord | None = None) -> None:
    """Store the values of the complete measures in the catalogue, if the dataset has one.

    The caller must hold a lease.

    Args:
        run: Spreads the work over a cluster.
        only: The one measure to store, or None for all.
    """
    if may_have_catalogue(root):
        for record in [only] if only else read_measures(root):
            catalogue, extract = _open_catalogue(root, record)
            catalogue.update([extract, *[_declare_vectors_table(record)] * record.has_vectors], run)


def _declare_vectors_table(record: MeasureRecord) -> CatalogueTable:
    """Declare the catalogue table that caches a measure's files with their vectors.

    It is separate from the table of values, whose readers would otherwise have to fetch a hundred times as much.
    """
    name = f"vectors_{record.name}"

    # The arguments are the name, the revision of the cached rows, the function that reads one block, and the function
    # that lists the blocks' versions.
    return CatalogueTable(name, 1, lambda folder, block, _: _read_file(folder, record, block), lambda *_: record.parts)


def _open_catalogue(root: Path, record: MeasureRecord) -> tuple[Catalogue, CatalogueTable]:
    """Return the dataset's catalogue, and the declaration of the table that caches the measure's values in it.

    The catalogue omits the blocks that were added after the measure ran.
    """
    base = DatasetRecord.load(root)

    # The catalogue takes the number of blocks from `ledger`, which has one checksum per block.
    measured_base = base.model_copy(update={"ledger": base.ledger[: len(record.parts)]})

    # The cached values include the scores of the phrases, so the versions must change with the phrases too.
    phrases_hash = fingerprint(**record.model_dump(mode="json", include={"phrases"})) if record.phrases else ""
    versions = [sha256 + phrases_hash for sha256 in record.parts]
    extract = CatalogueTable(
        f"measure_{record.name}", 1, lambda folder, block, _: read_block(folder, record, block), lambda *_: versions
    )
    return Catalogue(root, measured_base), extract


def read_block(root: Path, record: MeasureRecord, block: int) -> pa.Table:
    """Return the values of one block, including the scores of the search phrases.

    Raises:
        UserError: If the block's file is missing or damaged, or was written by another run.
    """
    table = _read_file(root, record, block)
    for name, phrase in record.phrases.items():
        table = table.append_column(name, score_vectors(table[VECTOR_FIELD.name], np.array(phrase.direction)))
    return table.select(record.arrow_schema.names)


def _read_file(root: Path, record: MeasureRecord, block: int) -> pa.Table:
    """Read the file of one block as it is stored. Raise :class:`UserError` if it is unreadable or does not match
    ``record``.
    """
    path = record.path(root, block)
    try:
        data = read_bytes(path)
        if block < len(record.parts) and hash_bytes(data) != record.parts[block]:
            raise ValueError(f"its sha256 differs from the one in {RECORD_NAME}")
        with pq.ParquetFile(pa.BufferReader(data), page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        if not table.schema.equals(schema := record.file_schema) or table.schema.metadata != schema.metadata:
            raise ValueError(f"its schema does not match {RECORD_NAME}")
    except (pa.ArrowException, OSError, ValueError) as error:
        raise UserError(f"{path} cannot be read ({error}); {format_restart_advice(path.parent)}") from None
    return table


def write_block(root: Path, record: MeasureRecord, block: int, rows: pa.Table) -> None:
    """Write the values of one block atomically. Equal rows give equal bytes."""
    write_table(record.path(root, block), pa.table(rows.combine_chunks().columns, record.file_schema))


def begin_measure(root: Path, record: MeasureRecord, *, keep: bool) -> None:
    """Save ``record`` as unfinished, before its blocks are written.

    Args:
        keep: Whether to keep the blocks' files of an earlier run. Otherwise they are deleted.
    """
    folder = root / MEASURES_FOLDER / record.name
    remove_temporaries(folder)
    if not keep:
        with suppress(UserError):  # A damaged record is simply replaced below.
            # Mark the old record as unfinished first, so that it never lists deleted files.
            if previous_record := find_measure(root, record.name):
                begin_measure(root, previous_record, keep=True)
        for name in _list_block_files(folder):
            (folder / name).unlink()
    record.model_copy(update={"complete": False, "parts": ()}).save(root)


def join_measure_values(rows: pa.Table, values: pa.Table) -> pa.Table:
    """Return the ledger ``rows`` with the columns of ``values`` joined by ``clip_id``, and null for rows without values.

    An existing column of the same name is replaced.
    """
    value_indices = pc.index_in(rows["clip_id"], values["clip_id"].combine_chunks())

    # The first column is `clip_id`.
    for name in values.column_names[1:]:
        rows = rows.drop_columns([name] if name in rows.column_names else []).append_column(
            name, values[name].take(value_indices)
        )
    return rows


def write_blocks(
    root: Path, base: DatasetRecord, record: MeasureRecord, values: pa.Table, clips: Sequence[pa.Array]
) -> MeasureRecord:
    """Split ``values`` into the files of all blocks, then save and return the complete record.

    Args:
        base: The dataset's record.
        clips: The ids of the ledger rows in each block of the dataset. Values of other rows are discarded.
    """
    # Look up all blocks at once, because each look-up builds a hash table of all values.
    value_indices = pc.index_in(
        pa.chunked_array(clips, pa.string()), values["clip_id"].combine_chunks()
    ).combine_chunks()
    values = values.combine_chunks()

    # `value_indices` has the row in `values` of each id, block after block, and null for an id without values.
    for block, end in enumerate(np.cumsum([len(block_ids) for block_ids in clips]).tolist()):
        write_block(root, record, block, values.take(value_indices[end - len(clips[block]) : end].drop_null()))
    return record.seal(root, base)


def remove_measure_rows(
    root: Path, into: Path, gone: pa.Array, others: Container[int] = (), only: str | None = None
) -> None:
    """Write each file of the measures of ``root`` that changes when some ledger rows are removed, below ``into`` and
    under the same name.

    In ``root`` itself, only the temporary files that interrupted writes have left are deleted.

    Args:
        gone: The ids of the rows to remove.
        others: Blocks that have none of these rows. Their files are skipped if the measure is complete and was made for
            this dataset.
        only: The name of the one measure to change, or None for all.
    """
    for name in [only] if only else sorted(file_names(root / MEASURES_FOLDER)):
        folder = root / MEASURES_FOLDER / name
        record = find_measure(root, name)
        remove_temporaries(folder)
        block_by_file_name = (
            {f"{block_name(block)}.parquet": block for block in range(len(record.parts))} if record else {}
        )
        block_hashes = list(record.parts) if record else []

        # Only for a complete measure of this dataset is it certain that each file has the rows of the ledger block with
        # the same number, so that the blocks in `others` can be skipped.
        follows_ledger = record is not None and record.complete and record.matches_dataset(DatasetRecord.load(root))
        for path, source in parquet_sources(block_tables(folder, exclude=others if follows_ledger else ())):
            try:
                table = pq.read_table(source)
            except (pa.ArrowException, OSError) as error:
                raise UserError(f"{path} cannot be read ({error}); {format_restart_advice(folder)}") from None
            remaining_rows = table.filter(pc.invert(pc.is_in(table["clip_id"], gone)))
            if len(remaining_rows) == len(table):
                continue
            write_table(target := into / MEASURES_FOLDER / name / path.name, remaining_rows)
            if record and path.name in block_by_file_name:
                # Check the old file, so that a new digest hides no damage.
                read_block(root, record, block_by_file_name[path.name])
                block_hashes[block_by_file_name[path.name]] = hash_bytes(read_bytes(target))
        if record and tuple(block_hashes) != record.parts:
            record.model_copy(update={"parts": tuple(block_hashes)}).save(into)


def check_measures(root: Path, base: DatasetRecord) -> Iterator[Problem]:
    """Yield a problem for everything that is damaged, missing, unusable or unexpected in ``measures/``."""
    for name in sorted(file_names(root / MEASURES_FOLDER)):
        folder = root / MEASURES_FOLDER / name
        file = f"{MEASURES_FOLDER}/{name}"
        try:
            record = find_measure(root, name)
        except (UserError, OSError) as error:
            yield Problem(f"{file}/{RECORD_NAME}", None, str(error))
            continue
        if record is None:
            yield Problem(file, None, f"unexpected: it has no {RECORD_NAME}; {format_restart_advice(folder)}")
            continue

        # An outdated table is not damaged, and whatever reads its columns refuses them.
        if not record.is_outdated_table(base) and (message := record.explain_unusable(base)):
            yield Problem(f"{file}/{RECORD_NAME}", None, message)
        stored_names = file_names(folder) - {RECORD_NAME}
        num_blocks = len(record.parts) if record.complete else base.manifest.blocks
        names = [f"{block_name(block)}.parquet" for block in range(num_blocks)]
        blocks = [block for block in range(num_blocks) if record.complete or names[block] in stored_names]
        for block, fault in zip(
            blocks, map_small_files(root, partial(_describe_block_fault, root, record), blocks), strict=True
        ):
            if fault:
                yield Problem(f"{file}/{names[block]}", None, fault)
        for stray_name in sorted(stored_names.difference(names)):
            yield Problem(f"{file}/{stray_name}", None, f"unexpected file: {RECORD_NAME} does not list it; delete it")


def _describe_block_fault(root: Path, record: MeasureRecord, block: int) -> str | None:
    """Return what is wrong with the file of one block, or None if nothing is.

    The file must be readable, and may only have rows of the same block of the ledger. A measure, unlike an imported
    table, must also have a row for every kept sample.
    """
    try:
        clip_ids = set(read_block(root, record, block)["clip_id"].to_pylist())
        ledger = pq.read_table(parquet_source(ledger_path(root, block)), columns=["clip_id", "outcome"])
    except UserError as error:
        return str(error)
    except Exception:  # The ledger's own check reports this.
        return None
    kept_ids = ledger.filter(pc.equal(ledger["outcome"], "kept"))["clip_id"].to_pylist()
    remedy = format_restart_advice(root / MEASURES_FOLDER / record.name)
    if unknown_ids := clip_ids.difference(ledger["clip_id"].to_pylist()):
        return f"has {min(unknown_ids)}, which is not in this block of the ledger; {remedy}"
    if record.declaration is not None and (missing_ids := set(kept_ids) - clip_ids):
        return f"is missing the sample {min(missing_ids)}; {remedy}"
    return None


def _list_block_files(folder: Path) -> list[str]:
    """Return the sorted names of the blocks' files in a measure's folder."""
    return sorted(filter(_BLOCK_FILE_PATTERN.fullmatch, file_names(folder)))


def format_restart_advice(folder: Path) -> str:
    """Return the advice, for an error message, to delete the measure in ``folder`` and make it again."""
    advice = "add it again" if folder.name == SEARCH_MEASURE else "measure again"
    return f"run `faceloom verify {quote_path(folder.parent.parent)} --forget {MEASURES_FOLDER}/{folder.name}`, and {advice}"
