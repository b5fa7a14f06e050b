"""``--where``: SQL conditions on the table of samples."""

from functools import cache
from logging import getLogger

import duckdb
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.table import SampleTable, Scope
from faceloom.shards._format.inventory import has_file
from faceloom.shards._selecting import footage
from faceloom.shards._selecting.closed_sql import closed_database
from faceloom.shards._selecting.sample_view import SampleView, format_people_hint, list_visible_columns
from faceloom.shards._side_tables import relations
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards._side_tables.worse_copies import COPIES_NAME, get_base_checksum

logger = getLogger("faceloom.shards.where")


def select_ids(table: SampleTable, where: str, scope: Scope = "training") -> pa.Array:
    """The clip ids of the stored samples that meet the condition.

    It warns if the ``scope`` includes copies of a video that the condition excludes by name. Raises :class:`UserError` if
    the condition is not valid, or reads columns that are not complete.
    """
    if mentions_columns(where, relations.COLUMNS):
        remedy = f"run: faceloom copies {quote_path(table.root)}"
        if (found := table.sources.relations) is None:
            for name in relations.COLUMNS:
                if mentions_columns(where, [name]) and not (name == "copy_of" and has_file(table.root, COPIES_NAME)):
                    logger.warning("%s is null until copies are looked for; %s", name, remedy)
        elif get_base_checksum(found) != table.record.checksum:
            raise UserError(f"{table.root} has changed since copies were looked for; {remedy}")
    columns = list_visible_columns(table, where)
    naming = footage.list_identifying_columns(table)
    expanded = footage.expand_with_copies(where)
    views = {"ledger": SampleView(table, columns, "stored"), "#clips": SampleView(table, columns, None)}
    links = footage.read_copy_links(table) if expanded != where or mentions_columns(where, naming) else {}
    try:
        with closed_database(views | links, footage.FOOTAGE_VIEWS if links else None) as connection:
            rows = "ledger" if expanded == where else footage.SAMPLES_WITH_FOOTAGE_SQL
            found = connection.sql(f"SELECT clip_id FROM {rows} WHERE (\n{expanded}\n)").to_arrow_table()  # noqa: S608
            clips = found["clip_id"].combine_chunks()
            if links and footage.has_copies(links):
                taken = clips.filter(pc.invert(pc.is_in(clips, table.read_left_out(scope)["clip_id"])))
                if note := footage.describe_leaks(connection, where, naming, taken):
                    logger.warning("%s", note)
    except (duckdb.Error, KeyError) as error:
        failed = next((view.error for view in views.values() if view.error), None)
        raise failed or UserError(f"--where {where}: {error}{format_people_hint(table, where)}") from None
    return clips


def quote_identifier(column: str) -> str:
    """A column's name of letters, digits and ``_``, with quotes if SQL needs them."""
    return column if column.isascii() and column.isidentifier() and column not in _keywords() else f'"{column}"'


@cache
def _keywords() -> frozenset[str]:
    with duckdb.connect() as connection:
        found = connection.sql("SELECT keyword_name FROM duckdb_keywords() WHERE keyword_category != 'unreserved'")
        return frozenset(name for (name,) in found.fetchall())
