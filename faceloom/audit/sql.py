"""Answer SQL queries over a dataset's own tables. A query cannot write anything, or reach anything else on the machine.

This process reads the files lazily through Arrow, and DuckDB sees only the resulting tables. DuckDB's access to files,
extensions and the program's variables is switched off before it sees the query.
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

from faceloom.audit.views import BESIDE_LEDGER_TABLE, join_added_columns, open_parquet_dataset, views
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.accounting.table import SCHEMA as STRETCH_SCHEMA
from faceloom.errors import UserError
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.query.closed_sql import closed_database
from faceloom.shards.query.sample_view import format_people_hint
from faceloom.shards.side_tables import people
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.worse_copies import read_copies
from faceloom.storage.location import AnyPath, location
from faceloom.text.cells import guarded

_TURNS_VIEW = """
    SELECT clip_id, dataset, source_key, person, state,
        round(t0_s + greatest(start_s, 0), 3) AS t0_s, round(least(t0_s + end_s, t1_s), 3) AS t1_s
    FROM (
        SELECT *, TRY_CAST(turn[1] AS DOUBLE) AS start_s, TRY_CAST(turn[2] AS DOUBLE) AS end_s, turn[3] AS state
        FROM (
            SELECT clip_id, dataset, source_key, {person}, t0_s, t1_s,
                unnest(from_json(CASE WHEN json_valid(turns::VARCHAR) THEN turns::VARCHAR END, '[["VARCHAR"]]')) AS turn
            FROM outcomes WHERE outcome = 'kept'
        )
    ) AS sample_turns
    WHERE end_s > 0 AND start_s < sample_turns.t1_s - sample_turns.t0_s - 0.001
"""
"""The view ``turns``, with a row for each turn of each sample. It omits the margin that is stored around a sample.

A user's own column ``turns`` may have any type and content, and gives no rows.
"""


@dataclass(frozen=True)
class QueryResult:
    """The column names and the rows of a query's result."""

    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]

    def as_json(self) -> list[dict[str, Any]]:
        """Return one JSON object per row. Values that JSON cannot express become text, and NaN and infinity become null."""
        return [dict(zip(self.columns, map(_to_json_value, row), strict=True)) for row in self.rows]

    def as_csv(self) -> str:
        """Return the result as CSV with a header. Null is empty, and text cells are escaped so that no spreadsheet runs
        them.
        """
        text = io.StringIO()
        writer = csv.writer(text, lineterminator="\n")
        writer.writerow(self.columns)
        writer.writerows([guarded(cell) if isinstance(cell, str) else cell for cell in row] for row in self.rows)
        return text.getvalue()


def ask(dataset: AnyPath, query: str, manifest: AnyPath | None = None) -> QueryResult:
    """Run one ``SELECT`` statement over a dataset's tables, and return all its rows.

    The query can use these views:

    - ``ledger``, ``samples`` and ``telemetry``, which :func:`faceloom.audit.views.views` describes.
    - ``outcomes``, which is ``ledger`` without the rows that were replaced by a later revision.
    - ``stretches``, ``turns`` and ``copies``.
    - ``people``, if the dataset's people were identified.
    - ``manifest``, if that argument is given.

    Raises:
        UserError: If the query is not a single ``SELECT`` or fails, or if ``manifest`` does not belong to the dataset.
    """
    dataset = find_dataset(dataset)
    manifest = None if manifest is None else location(manifest)
    with execute_query(dataset, query, manifest) as relation:
        return QueryResult(tuple(str(column[0]) for column in relation.description or ()), tuple(relation.fetchall()))


@contextmanager
def execute_query(dataset: Path, query: str, manifest: Path | None = None) -> Iterator[duckdb.DuckDBPyRelation]:
    """Prepare the views that :func:`ask` describes, and yield the query's result, to be fetched within the ``with``
    block.

    Errors that occur while fetching are converted to :class:`UserError` too.
    """
    tables = views(dataset, manifest)
    sample_table = SampleTable(dataset, blocks=list_committed_blocks(dataset))

    # Some tables are costly to load, so they are prepared only if the query mentions them.
    if "copies" in query.lower():
        tables["copies"] = ds.dataset(read_copies(dataset))

    # A video that was curated again has a revision, whose rows replace its earlier ones. Hide the people of those
    # earlier rows.
    if has_people(dataset):
        tables["people"] = open_parquet_dataset([dataset / people.PEOPLE_NAME], people.SCHEMA)
        if sample_table.sources.replaced and "people" in query.lower():
            tables["people"] = ds.dataset(sample_table.sources.replaced.drop_replaced(tables["people"].to_table()))

    # `ledger` becomes a view that joins the ledger's files with the columns that are stored elsewhere, such as
    # captions.
    person = "person" if "people" in tables else "NULL::VARCHAR AS person"
    turns_view = _TURNS_VIEW.format(person=person) if "turns" in query.lower() else ""
    registered_tables, view_definitions = join_added_columns(sample_table, tables, query + turns_view)
    if turns_view or "outcomes" in query.lower():
        registered_tables["replaced"] = pa.table({"clip_id": read_replaced(dataset).ids})
        view_definitions["outcomes"] = "SELECT * FROM ledger ANTI JOIN replaced USING (clip_id)"
    if turns_view:
        view_definitions["turns"] = turns_view

    with (
        _open_stretches_table(dataset, query) as stretches,
        closed_database(registered_tables | stretches, view_definitions) as connection,
    ):
        try:
            statements = connection.extract_statements(query)
            if [statement.type for statement in statements] != [duckdb.StatementType.SELECT]:
                raise UserError(f"the query must be one SELECT, not: {query.strip() or 'nothing'}")
            yield connection.sql(statements[0])
        except duckdb.CatalogException as error:
            hint = ("" if "manifest" in tables else "; the manifest view needs --manifest FILE") + format_people_hint(
                sample_table, query
            )
            raise UserError(
                f"{error}\navailable views: {', '.join(tables)}, stretches, turns, outcomes{hint}"
            ) from None
        except (duckdb.Error, pa.ArrowException, OSError) as error:
            # If reading the joined columns has failed, prefer that error, which DuckDB buries in one of its own.
            raise registered_tables[BESIDE_LEDGER_TABLE].error or UserError(
                f"the query failed: {error}{format_people_hint(sample_table, query)}"
            ) from None


@contextmanager
def _open_stretches_table(dataset: Path, query: str) -> Iterator[dict[str, ds.Dataset]]:
    """Yield ``{"stretches": table}`` if the query mentions that table, or else an empty dictionary.

    The table is written to a temporary file, because it may not fit into memory.
    """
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


def _to_json_value(value: object) -> object:
    """Convert a cell to JSON types, recursively. NaN and infinity become None, and unknown types become text."""
    if isinstance(value, float | Decimal):
        return float(value) if math.isfinite(value) else None
    if isinstance(value, list | tuple):
        return [_to_json_value(element) for element in value]
    if isinstance(value, dict):
        return {str(key): _to_json_value(element) for key, element in value.items()}
    return value if isinstance(value, bool | int | str | None) else str(value)
