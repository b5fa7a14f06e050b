"""Evaluate ``--where``, an SQL condition on a dataset's table of samples.

A *copy* is the same footage in another file, and a *scope* says which samples a reader gets.
"""

from functools import cache
from logging import getLogger

import duckdb
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.format.inventory import has_file
from faceloom.shards.query import footage
from faceloom.shards.query.closed_sql import closed_database
from faceloom.shards.query.sample_view import SampleView, format_people_hint, list_visible_columns
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.measures import mentions_columns
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, get_base_checksum

logger = getLogger(__name__)


def select_ids(table: SampleTable, where: str, scope: Scope = "training") -> pa.Array:
    """Return the clip ids of the stored samples that meet an SQL condition.

    Args:
        scope: This does not restrict the result. A warning is logged if the selected samples in this scope include
            copies of a video that the condition excludes by name.

    Raises:
        UserError: If the condition is invalid, or reads columns that are incomplete or out of date.
    """
    # ``faceloom copies`` computes the columns ``copy_of`` and ``person_group``, and stores the dataset's checksum with
    # them. If the checksum differs now, as after adding footage, they are out of date. Without that command's table of
    # relations, they are null, except that ``copy_of`` may still come from ``copies.parquet``.
    if mentions_columns(where, relations.COLUMNS):
        remedy = f"run: faceloom copies {quote_path(table.root)}"
        if (relation_rows := table.sources.relations) is None:
            for name in relations.COLUMNS:
                if mentions_columns(where, [name]) and not (name == "copy_of" and has_file(table.root, COPIES_NAME)):
                    raise UserError(f"{name} is null until duplicates have been detected; {remedy}")
        elif get_base_checksum(relation_rows) != table.record.checksum:
            raise UserError(f"{table.root} has changed since duplicates were last detected; {remedy}")

    # Identifying columns, such as ids and paths, can name particular footage. ``with_copies(CONDITION)`` also matches
    # the copies of what meets the condition, and is rewritten as a subquery.
    columns = list_visible_columns(table, where)
    identifying_columns = footage.list_identifying_columns(table)
    expanded_where = footage.expand_with_copies(where)

    # ``ledger`` has all stored samples. ``#clips`` also has the rejected clips, which ``with_copies`` may name too.
    views = {"ledger": SampleView(table, columns, "stored"), "#clips": SampleView(table, columns, None)}

    # The tables that link copies are needed only for ``with_copies``, or for the warning about a condition that names
    # footage.
    links = (
        footage.read_copy_links(table)
        if expanded_where != where or mentions_columns(where, identifying_columns)
        else {}
    )
    try:
        with closed_database(views | links, footage.FOOTAGE_VIEWS if links else None) as connection:
            from_clause = "ledger" if expanded_where == where else footage.SAMPLES_WITH_FOOTAGE_SQL
            result = connection.sql(f"SELECT clip_id FROM {from_clause} WHERE (\n{expanded_where}\n)").to_arrow_table()  # noqa: S608
            clip_ids = result["clip_id"].combine_chunks()
            if links and footage.has_copies(links):
                ids_in_scope = clip_ids.filter(pc.invert(pc.is_in(clip_ids, table.read_left_out(scope)["clip_id"])))
                if note := footage.describe_leaks(connection, where, identifying_columns, ids_in_scope):
                    logger.warning("%s", note)
    except (duckdb.Error, KeyError) as error:
        # Prefer the error with which a view failed to read the dataset, because DuckDB buries it in one of its own.
        read_error = next((view.error for view in views.values() if view.error), None)
        raise read_error or UserError(f"--where {where}: {error}{format_people_hint(table, where)}") from None
    return clip_ids


def quote_identifier(column: str) -> str:
    """Return a column name, which consists of letters, digits and ``_``, with double quotes if SQL needs them."""
    return (
        column
        if column.isascii() and column.isidentifier() and column not in _list_reserved_keywords()
        else f'"{column}"'
    )


@cache
def _list_reserved_keywords() -> frozenset[str]:
    """Return DuckDB's keywords, except for the unreserved ones."""
    with duckdb.connect() as connection:
        result = connection.sql("SELECT keyword_name FROM duckdb_keywords() WHERE keyword_category != 'unreserved'")
        return frozenset(name for (name,) in result.fetchall())
