"""Shows the table of samples to DuckDB, for ``audit sql`` and ``--where``."""

import re
from collections.abc import Sequence
from typing import Any

import pyarrow.dataset as ds

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._contents.columns import LEFT_OUT_COLUMN, PROMPT
from faceloom.shards._contents.table import SampleTable, Scope
from faceloom.shards._side_tables import people
from faceloom.shards._side_tables.measures import mentions_columns
from faceloom.shards._side_tables.people_of_samples import has_people


class SampleView(ds.InMemoryDataset):  # type: ignore[misc]  # pyarrow has no types
    """These ``columns`` of ``table``, of which a query reads only what it needs.

    If the view is the right side of a left join ``on`` some columns, a query that needs no others reads nothing.
    """

    def __init__(self, table: SampleTable, columns: Sequence[str], scope: Scope | None, on: Sequence[str] = ()) -> None:
        super().__init__(table.schema.empty_table().select([*on, *columns]))
        self._table = table
        self._scope = scope
        self._on = set(on)
        self.error: UserError | None = None
        """Why reading has failed. DuckDB would bury it in an error of its own."""

    def scanner(self, columns: list[str] | None = None, **options: Any) -> ds.Scanner:
        """What DuckDB reads from."""
        # Arrow has no call for the columns of a filter. If one were missed here, the scan would fail.
        condition = str(options.get("filter"))
        names = [
            name for name in self.schema.names if not columns or name in columns or mentions_columns(condition, [name])
        ]
        try:
            rows = self._table.read(names, self._scope, () if self._on.issuperset(names) else None)
        except UserError as error:
            self.error = error
            raise
        return ds.dataset(rows).scanner(columns=columns, **options)


def list_visible_columns(table: SampleTable, sql: str = "") -> list[str]:
    """The columns that ``sql`` sees. Raises :class:`UserError` if it names one of an unfinished measure.

    ``*`` stays what it was in released versions, so later columns exist only where they are named.
    """
    table.require_complete_measures(re.findall(r"\w+", sql))  # a condition would drop every sample that lacks its value
    hidden = {name for name in (LEFT_OUT_COLUMN, PROMPT) if not mentions_columns(sql, [name])}
    hidden.update(() if has_people(table.root) else people.COLUMNS)
    hidden &= {name for name, columns in table.added_columns.items() if not columns.override}
    return [name for name in table.schema.names if name not in hidden]


def format_people_hint(table: SampleTable, sql: str) -> str:
    """A line for the error of ``sql``, if that may be about people who are not known; else empty."""
    if has_people(table.root) or not mentions_columns(sql, ["people", *people.COLUMNS]):
        return ""
    return f"\npeople, person and person_name exist once the people are known; run: faceloom people {quote_path(table.root)}"
