"""Answers SQL queries over a dataset's own tables. A query writes nothing, and reaches nothing else on the machine.

This process reads the files, lazily through Arrow; DuckDB does not. DuckDB's access to files, extensions and variables of the
program is switched off before it sees the query.
"""

import csv
import io
import math
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.parquet as pq

from faceloom.audit.views import _BESIDE_LEDGER_TABLE, _join_added_columns, _open_parquet_dataset, views
from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.curation._time.table import SCHEMA as STRETCH_SCHEMA
from faceloom.errors import UserError
from faceloom.inputs.cell_values import guarded
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._selecting.closed_sql import closed_database
from faceloom.shards._selecting.sample_view import format_people_hint
from faceloom.shards._side_tables import people
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.worse_copies import read_copies
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True)
class Answer:
    """The rows of a query's result, and its column names."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def as_json(self) -> list[dict[str, Any]]:
        """One object per row. Values that JSON cannot express become text; NaN and infinity become null."""
        return [dict(zip(self.columns, map(_json_value, row), strict=True)) for row in self.rows]

    def as_csv(self) -> str:
        """A header and one line per row; null is empty. No text is a formula to a spreadsheet."""
        text = io.StringIO()
        writer = csv.writer(text, lineterminator="\n")
        writer.writerow(self.columns)
        writer.writerows([guarded(cell) if isinstance(cell, str) else cell for cell in row] for row in self.rows)
        return text.getvalue()


def ask(dataset: AnyPath, query: str, manifest: AnyPath | None = None) -> Answer:
    """Answer one SELECT over the views ``ledger``, ``stretches``, ``samples``, ``telemetry``, ``copies`` and ``manifest``.

    :func:`faceloom.audit.views.views` describes them. A dataset that knows its people also has ``people``.
    ``outcomes`` is ``ledger`` without the rows that were replaced.
    Raises :class:`UserError` if the query is not one SELECT or fails, or if ``manifest`` does not belong to the dataset.
    """
    dataset = find_dataset(dataset)
    manifest = None if manifest is None else location(manifest)
    with _execute_query(dataset, query, manifest) as found:
        return Answer(tuple(str(column[0]) for column in found.description or ()), tuple(found.fetchall()))


@contextmanager
def _execute_query(dataset: Path, query: str, manifest: Path | None = None) -> Iterator[duckdb.DuckDBPyRelation]:
    """The result of :func:`ask`, to be fetched within the block."""
    tables = views(dataset, manifest)
    table = SampleTable(dataset, parts=list_committed_parts(dataset))
    if "copies" in query.lower():
        tables["copies"] = ds.dataset(read_copies(dataset))
    if has_people(dataset):
        tables["people"] = _open_parquet_dataset([dataset / people.PEOPLE_NAME], people.SCHEMA)
        if table.sources.replaced and "people" in query.lower():
            tables["people"] = ds.dataset(table.sources.replaced.drop_replaced(tables["people"].to_table()))
    joined, selects = _join_added_columns(table, tables, query)
    if "outcomes" in query.lower():
        joined["replaced"] = pa.table({"clip_id": read_replaced(dataset).ids})
        selects["outcomes"] = "SELECT * FROM ledger ANTI JOIN replaced USING (clip_id)"
    with _stretches(dataset, query) as stretches, closed_database(joined | stretches, selects) as connection:
        try:
            statements = connection.extract_statements(query)
            if [statement.type for statement in statements] != [duckdb.StatementType.SELECT]:
                raise UserError(f"the query must be one SELECT, not: {query.strip() or 'nothing'}")
            yield connection.sql(statements[0])
        except duckdb.CatalogException as error:
            hint = ("" if "manifest" in tables else "; manifest needs --manifest FILE") + format_people_hint(
                table, query
            )
            raise UserError(f"{error}\navailable views: {', '.join(tables)}, stretches, outcomes{hint}") from None
        except (duckdb.Error, pa.ArrowException, OSError) as error:
            raise joined[_BESIDE_LEDGER_TABLE].error or UserError(
                f"the query failed: {error}{format_people_hint(table, query)}"
            ) from None


@contextmanager
def _stretches(dataset: Path, query: str) -> Iterator[dict[str, ds.Dataset]]:
    """The table ``stretches``, if ``query`` names it. It lies in a temporary file, because it may not fit into memory."""
    if "stretches" not in query.lower():
        yield {}
        return
    with tempfile.TemporaryDirectory(prefix="faceloom-sql-") as folder:
        file = Path(folder) / "stretches.parquet"
        try:
            with pq.ParquetWriter(file, STRETCH_SCHEMA) as writer:
                for batch in iter_stretch_batches(dataset):
                    writer.write_table(batch)
        except OSError as error:
            raise UserError(f"cannot write {file}: {error}; free some space, or set TMPDIR to another folder") from None
        yield {"stretches": ds.dataset(file)}


def _json_value(value: object) -> object:
    if isinstance(value, float | Decimal):
        return float(value) if math.isfinite(value) else None
    if isinstance(value, list | tuple):
        return [_json_value(each) for each in value]
    if isinstance(value, dict):
        return {str(key): _json_value(each) for key, each in value.items()}
    return value if isinstance(value, bool | int | str | None) else str(value)
