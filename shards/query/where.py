"""Evaluate ``--where``, an SQL condition on a dataset's table of samples."""

from collections.abc import Callable, Iterator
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
from faceloom.shards.query.people_terms import rewrite_person_tests
from faceloom.shards.query.sample_view import SampleView, format_people_hint, list_visible_columns
from faceloom.shards.query.vocabulary import RefusedCondition, Vocabulary, quote_text, read_vocabulary
from faceloom.shards.side_tables import people, relations
from faceloom.shards.side_tables.measures import mentions_columns
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, get_base_checksum
from faceloom.storage.whole_files import block_tables

logger = getLogger(__name__)


def select_ids(
    table: SampleTable,
    where: str,
    scope: Scope = "training",
    *,
    vocabulary: Vocabulary | None = None,
    is_saved: bool = False,
) -> pa.Array:
    """Return the ids of the stored samples that meet an SQL condition.

    Args:
        scope: The samples that the caller will use. The result also has those outside of it, with one exception: in the
            scope ``training``, a worse copy matches only together with its better samples, so that it can never replace
            one that the condition has excluded.
        vocabulary: That of all members, if the dataset is in a mix. A joined column that it lacks is then null.
        is_saved: Whether the condition was accepted earlier, so that it may name people who have left the dataset.

    Raises:
        UserError: If the condition is invalid, or reads columns that are incomplete or out of date, or those of a table
            that may list this dataset's videos but is not joined to it.
        RefusedCondition: If it has an unknown or ambiguous name of a person, or if it excludes a video by name, but
            selects a copy of that video which is in the scope.
    """
    _check_copies_are_known(table, where)
    vocabulary = vocabulary or read_vocabulary(table, where)
    person_columns = _list_person_columns(table, where)
    condition = rewrite_person_tests(where, person_columns, vocabulary, is_saved=is_saved)

    # Identifying columns, such as ids and paths, can name particular footage.
    identifying_columns = footage.list_identifying_columns(table)
    names_footage = mentions_columns(where, [footage.FUNCTION, *identifying_columns])
    links = footage.read_copy_links(table) if names_footage else {}
    with _open_database(table, where, links, vocabulary) as connection:
        clip_ids = _query_ids(connection, condition)
        left_out = table.read_left_out(scope)
        if links and footage.has_copies(links):
            ids_in_scope = _subtract(clip_ids, left_out["clip_id"])
            unselected = footage.find_unselected_rows(connection, condition, identifying_columns)
            excluded = unselected.filter(unselected["is_excluded"])
            if len(leaks := footage.find_leaks(connection, excluded, ids_in_scope)):
                advice = _advise_on_leaks(
                    connection,
                    where,
                    lambda sql: rewrite_person_tests(sql, person_columns, vocabulary, is_saved=True),
                    identifying_columns,
                    ids_in_scope,
                    leaks["clip_id"],
                )
                raise RefusedCondition(f"{table.root}: {footage.describe_leaks(connection, leaks)}\n{advice}")

            # Asking for one video says nothing about its copies, so this is not an error.
            if len(leaks := footage.find_leaks(connection, unselected, ids_in_scope)):
                logger.warning(
                    "%s; to exclude videos together with their duplicates, add: AND NOT %s(CONDITION)",
                    footage.describe_leaks(connection, leaks),
                    footage.FUNCTION,
                )

    # Remove each worse copy that has a better sample which the condition does not select. The column ``instead`` lists
    # a worse copy's better samples, and ``other_ids`` are the left-out samples that have no unselected one.
    unmatched_better_ids = _subtract(left_out["instead"].combine_chunks().flatten(), clip_ids)
    other_ids = filter_still_left_out(left_out, unmatched_better_ids)["clip_id"]
    return _subtract(clip_ids, _subtract(left_out["clip_id"].combine_chunks(), other_ids))


def list_excluded_ids(table: SampleTable, where: str, vocabulary: Vocabulary | None = None) -> pa.Array:
    """Return the ids of the ledger rows that a condition excludes by name, such as a test list's videos or a person's.

    The arguments and errors are those of :func:`select_ids`.
    """
    vocabulary = vocabulary or read_vocabulary(table, where)
    person_columns = _list_person_columns(table, where)
    condition = rewrite_person_tests(where, person_columns, vocabulary)

    # Within a dataset, a copy shows the same person. Another dataset may have it under no name, or under another one.
    identifying_columns = footage.list_identifying_columns(table) | dict.fromkeys(person_columns, False)
    with _open_database(table, where, footage.read_copy_links(table), vocabulary) as connection:
        unselected = footage.find_unselected_rows(connection, condition, identifying_columns)
    return unselected["clip_id"].filter(unselected["is_excluded"]).cast(pa.string()).combine_chunks()


def filter_rows(rows: pa.Table, where: str, vocabulary: Vocabulary, hint: str) -> pa.Table:
    """Return the rows of an export's table that meet a condition, in which the table is called ``clips``.

    Args:
        hint: Ends the message of the :class:`UserError` for an invalid condition.
    """
    person_columns = [name for name in people.COLUMNS if name in rows.column_names]
    condition = rewrite_person_tests(where, person_columns, vocabulary)
    for field in vocabulary.joined_fields.values():
        if field.name not in rows.column_names:
            rows = rows.append_column(field, pa.nulls(len(rows), field.type))
    try:
        with closed_database({"clips": rows}) as connection:
            return connection.sql(f"SELECT * FROM clips WHERE (\n{condition}\n)").to_arrow_table()  # noqa: S608
    except duckdb.Error as error:
        raise UserError(f"where {where}: {str(error).splitlines()[0]}; {hint}") from None


def _list_person_columns(table: SampleTable, where: str) -> list[str]:
    """Return those of ``person`` and ``person_name`` that a dataset has, and that no user's column has replaced."""
    if not mentions_columns(where, people.COLUMNS):
        return []
    visible_columns = list_visible_columns(table, where)
    return [name for name in people.COLUMNS if name in visible_columns and not table.added_columns[name].override]


def _query_ids(connection: duckdb.DuckDBPyConnection, condition: str) -> pa.Array:
    """Return the ids of the stored samples that meet a condition whose tests of people have been rewritten."""
    from_clause = footage.SAMPLES_WITH_FOOTAGE_SQL if footage.calls_with_copies(condition) else "ledger"
    query = f"SELECT clip_id FROM {from_clause} WHERE {footage.expand_functions(condition)}"  # noqa: S608
    return connection.sql(query).to_arrow_table()["clip_id"].combine_chunks()


def _advise_on_leaks(
    connection: duckdb.DuckDBPyConnection,
    where: str,
    rewrite: Callable[[str], str],
    identifying_columns: dict[str, bool],
    selected_ids: pa.Array,
    leaked_ids: pa.ChunkedArray,
) -> str:
    """Return two lines that each end with a corrected condition: one that excludes the duplicates, and one that keeps them.

    Args:
        rewrite: Rewrites the tests of people in a condition.
        selected_ids: The samples in the scope that the condition selects.
        leaked_ids: Those of them that share footage with an excluded video.
    """

    def has_leaks(term: str) -> bool:
        unselected = footage.find_unselected_rows(connection, rewrite(term), identifying_columns)
        return len(footage.find_leaks(connection, unselected.filter(unselected["is_excluded"]), selected_ids)) > 0

    # Change only the terms at fault, so that a test list beside them keeps its protection. DuckDB respells operators, so
    # a single term is shown as the user wrote it, unless a comment in it could swallow a bracket.
    terms = footage.split_terms(where, identifying_columns)
    if len(terms) == 1 and "--" not in where and "\n" not in where:
        terms = [(where, True)]
    naming_terms = [term for term, names_footage in terms if names_footage]
    faulty_terms = list(filter(has_leaks, naming_terms)) or naming_terms
    keeping = " AND ".join(
        f"{footage.IGNORING_FUNCTION}({term})" if term in faulty_terms else term for term, _ in terms
    )

    # The general form also covers footage that is added later. But if a term merely asks for some videos, it may match
    # other samples than the leaked ones, which must then be listed.
    exclusion = f"NOT {footage.FUNCTION}(NOT ({' AND '.join(faulty_terms)}))"
    if set(_subtract(selected_ids, _query_ids(connection, rewrite(exclusion))).to_pylist()) != {
        *leaked_ids.to_pylist()
    }:
        exclusion = f"clip_id NOT IN ({', '.join(map(quote_text, leaked_ids.unique().to_pylist()))})"
    excluding = " AND ".join([*(f"({term})" for term, _ in terms), exclusion])
    return (
        f"to exclude the duplicates too, as for a test set, write: {excluding}\n"
        f"to exclude only those files, as for proxies, write: {keeping}"
    )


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
    if footage.calls_with_copies(where) and not is_searched and _has_signatures(table):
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
def _open_database(
    table: SampleTable, where: str, links: dict[str, pa.Table], vocabulary: Vocabulary
) -> Iterator[duckdb.DuckDBPyConnection]:
    """Open a database in which a condition can be evaluated, and turn its errors into :class:`UserError`.

    Args:
        links: The tables that link copies, or none if the condition names no footage.
        vocabulary: Its joined columns are null where the dataset lacks them.
    """
    # The schema also lacks a table of the dataset's own that is out of date, which the first call refuses as such.
    columns = list_visible_columns(table, where)
    vocabulary.refuse_unjoined_tables(table.root, table.schema.names)

    # ``ledger`` has all stored samples. ``#clips`` also has the rejected videos, which ``with_copies`` may name too.
    null_fields = [field for name, field in vocabulary.joined_fields.items() if name not in table.schema.names]
    views = {
        "ledger": SampleView(table, columns, "stored", null_fields=null_fields),
        "#clips": SampleView(table, columns, None, null_fields=null_fields),
    }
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
