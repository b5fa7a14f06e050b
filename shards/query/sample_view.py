"""Expose a dataset's table of samples to DuckDB, for ``audit sql`` and ``--where``."""

from collections.abc import Sequence
from typing import Any

import pyarrow as pa
import pyarrow.dataset as ds

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.columns import LEFT_OUT_COLUMN, PROMPT
from faceloom.shards.contents.table import SampleTable, Scope
from faceloom.shards.side_tables import people
from faceloom.shards.side_tables.measures import list_sql_words, mentions_columns
from faceloom.shards.side_tables.people_of_samples import has_people


class SampleView(ds.InMemoryDataset):  # type: ignore[misc]  # pyarrow has no types
    """An Arrow dataset over some columns of a :class:`SampleTable`, from which a query reads only the columns that it needs.

    Args:
        scope: Which samples are included. With None, all rows are, including rejected videos.
        on: The key columns, if the view is the right side of a left join. They are added to ``columns``, and a query
            that needs no others reads no rows.
        null_fields: Further columns, which are null in every row.
    """

    def __init__(
        self,
        table: SampleTable,
        columns: Sequence[str],
        scope: Scope | None,
        on: Sequence[str] = (),
        null_fields: Sequence[pa.Field] = (),
    ) -> None:
        super().__init__(pa.schema([*map(table.schema.field, [*on, *columns]), *null_fields]).empty_table())
        self._null_fields = {field.name: field for field in null_fields}
        self._table = table
        self._scope = scope
        self._on = set(on)
        self.error: UserError | None = None
        """The error with which reading has failed, if any. DuckDB would bury it in an error of its own."""

    def scanner(self, columns: list[str] | None = None, **options: Any) -> ds.Scanner:
        """Read the columns that a query needs, and return a scanner over them. DuckDB calls this."""
        # Arrow cannot list the columns of a filter, so search its text for them. If one were missed here, the scan
        # would fail.
        condition = str(options.get("filter"))
        names = [
            name for name in self.schema.names if not columns or name in columns or mentions_columns(condition, [name])
        ]

        # Null columns are as long as the ids.
        stored_names = ["clip_id" if name in self._null_fields else name for name in names]

        # The third argument lists the blocks to read: none if only the keys are needed, and otherwise all.
        try:
            rows = self._table.read(stored_names, self._scope, () if self._on.issuperset(names) else None)
        except UserError as error:
            self.error = error
            raise
        for field in self._null_fields.values():
            rows = rows.append_column(field, pa.nulls(len(rows), field.type))
        return ds.dataset(rows).scanner(columns=columns, **options)


def list_visible_columns(table: SampleTable, sql: str = "") -> list[str]:
    """Return the columns that an SQL text may see.

    Users' queries rely on what ``*`` selects, so the columns for the prompt and for why a sample is left
    out exist only if the text names them. The columns about people exist only once people have been identified.

    Raises:
        UserError: If the text names a column of a measure or joined table that is unfinished or outdated.
    """
    # A condition on such a column would misjudge the samples that lack a value.
    table.require_complete_measures(list_sql_words(sql))
    hidden_columns = {name for name in (LEFT_OUT_COLUMN, PROMPT) if not mentions_columns(sql, [name])}
    hidden_columns.update(() if has_people(table.root) else people.COLUMNS)

    # Hide only columns that Faceloom itself joins to the table. A user's column of the same name (``override``) stays
    # visible.
    hidden_columns &= {name for name, columns in table.added_columns.items() if not columns.override}
    return [name for name in table.schema.names if name not in hidden_columns]


def format_people_hint(table: SampleTable, sql: str) -> str:
    """Return a line to append to an SQL error if the query mentions people before they were identified, or else ``""``."""
    if has_people(table.root) or not mentions_columns(sql, ["people", *people.COLUMNS]):
        return ""
    return (
        "\nthe view people and the columns person and person_name exist only after the people have been identified; "
        f"run: faceloom people {quote_path(table.root)}"
    )
