"""Evaluate ``--where``, an SQL condition on a dataset's table of samples."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from logging import getLogger

import duckdb
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.decisions.left_out import filter_still_left_out
from faceloom.shards.format.inventory import has_file
from faceloom.shards.query import footage
from faceloom.shards.query.closed_sql import closed_database
from faceloom.shards.query.sample_view import SampleView, format_people_hint, list_visible_columns
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.measures import mentions_columns
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, get_base_checksum
from faceloom.storage.whole_files import block_tables

logger = getLogger(__name__)


class SelectsExcludedFootage(UserError):
    """Raised for a condition that excludes a video by name, but selects a copy of it."""


def select_ids(table: SampleTable, where: str, scope: Scope = "training") -> pa.Array:
    """Return the ids of the stored samples that meet an SQL condition.

    Args:
        scope: The samples that the caller will use. The result also has those outside of it, with one exception: in the
            scope ``training``, a worse copy matches only together with its better samples, so that it can never replace
            one that the condition has excluded.

    Raises:
        UserError: If the condition is invalid, or reads columns that are incomplete or out of date. Also if it excludes
            a video by name, but selects a copy of that video which is in the scope.
    """
    _check_copies_are_known(table, where)

    # Identifying columns, such as ids and paths, can name particular footage. ``with_copies(CONDITION)`` also matches
    # the copies of what meets the condition, and is rewritten as a subquery.
    identifying_columns = footage.list_identifying_columns(table)
    expanded_where = footage.expand_with_copies(where)
    names_footage = expanded_where != where or mentions_columns(where, [*identifying_columns])
    links = footage.read_copy_links(table) if names_footage else {}
    with _open_database(table, where, links) as connection:
        from_clause = "ledger" if expanded_where == where else footage.SAMPLES_WITH_FOOTAGE_SQL
        result = connection.sql(f"SELECT clip_id FROM {from_clause} WHERE (\n{expanded_where}\n)").to_arrow_table()  # noqa: S608
        clip_ids = result["clip_id"].combine_chunks()
        left_out = table.read_left_out(scope)
        if links and footage.has_copies(links):
            ids_in_scope = _subtract(clip_ids, left_out["clip_id"])
            unselected = footage.find_unselected_rows(connection, where, identifying_columns)
            if message := footage.describe_leaks(
                connection, unselected.filter(unselected["is_excluded"]), ids_in_scope
            ):
                raise SelectsExcludedFootage(f"{table.root}: {message}")

            # Asking for one video says nothing about its copies, so this is not an error.
            if message := footage.describe_leaks(connection, unselected, ids_in_scope):
                logger.warning("%s", message)

    # Remove each worse copy that has a better sample which the condition does not select. The column ``instead`` lists
    # a worse copy's better samples, and ``other_ids`` are the left-out samples that have no unselected one.
    unmatched_better_ids = _subtract(left_out["instead"].combine_chunks().flatten(), clip_ids)
    other_ids = filter_still_left_out(left_out, unmatched_better_ids)["clip_id"]
    return _subtract(clip_ids, _subtract(left_out["clip_id"].combine_chunks(), other_ids))


def list_excluded_ids(table: SampleTable, where: str) -> pa.Array:
    """Return the ids of the ledger rows that a condition excludes by name, such as the videos of a test list.

    Raises:
        UserError: If the condition is invalid.
    """
    with _open_database(table, where, footage.read_copy_links(table)) as connection:
        unselected = footage.find_unselected_rows(connection, where, footage.list_identifying_columns(table))
    return unselected["clip_id"].filter(unselected["is_excluded"]).cast(pa.string()).combine_chunks()


def _subtract(ids: pa.Array, others: pa.Array | pa.ChunkedArray) -> pa.Array:
    """Return the ids that are not among the others, in their order."""
    return ids.filter(pc.invert(pc.is_in(ids, others)))


def _check_copies_are_known(table: SampleTable, where: str) -> None:
    """Raise :class:`UserError` if a condition relies on a search for copies that has not run, or is out of date."""
    # With ``copies.keep=best``, the commands keep ``copies.parquet`` up to date, which suffices for ``with_copies``. It
    # also fills ``copy_of``, unless there is a table of relations. A repack is never searched, but its original was.
    keeps_best = table.record.config.get("copies", {}).get("keep") == "best"
    is_searched = has_file(table.root, COPIES_NAME) or (keeps_best and table.record.repacked)
    needs = [name for name in relations.COLUMNS if mentions_columns(where, [name])]
    if footage.expand_with_copies(where) != where and not is_searched and _has_signatures(table):
        needs.append(footage.FUNCTION)
    if not needs:
        return

    # ``faceloom copies`` stores the dataset's checksum with the relations. It differs after footage was added.
    remedy = f"run: faceloom copies {quote_path(table.root)}"
    if (relation_rows := table.sources.relations) is not None:
        if get_base_checksum(relation_rows) != table.record.checksum:
            raise UserError(f"{table.root} has changed since duplicates were last detected; {remedy}")
    elif needs != ["copy_of"] or not is_searched:
        problem = "finds nothing" if needs[-1] == footage.FUNCTION else "is null"
        raise UserError(f"{needs[-1]} {problem} until duplicates have been detected; {remedy}")


def _has_signatures(table: SampleTable) -> bool:
    """Return whether a dataset has the fingerprints without which a search for copies would find nothing."""
    return any(block_tables(table.root / SIGNATURE_FOLDER))


@contextmanager
def _open_database(table: SampleTable, where: str, links: dict[str, pa.Table]) -> Iterator[duckdb.DuckDBPyConnection]:
    """Open a database in which a condition can be evaluated, and turn its errors into :class:`UserError`.

    Args:
        links: The tables that link copies, or none if the condition names no footage.
    """
    # ``ledger`` has all stored samples. ``#clips`` also has the rejected videos, which ``with_copies`` may name too.
    columns = list_visible_columns(table, where)
    views = {"ledger": SampleView(table, columns, "stored"), "#clips": SampleView(table, columns, None)}
    try:
        with closed_database(views | links, footage.FOOTAGE_VIEWS if links else None) as connection:
            yield connection
    except (duckdb.Error, KeyError) as error:
        # Prefer the error with which a view failed to read the dataset, because DuckDB buries it in one of its own.
        read_error = next((view.error for view in views.values() if view.error), None)
        raise read_error or UserError(f"--where {where}: {error}{format_people_hint(table, where)}") from None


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
