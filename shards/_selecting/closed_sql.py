"""A DuckDB that can access only the tables it is given: no files, no network, no extensions, no programs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import duckdb

_CLOSED = (
    "enable_external_access=false",
    "python_enable_replacements=false",
    "lock_configuration=true",
)


def hide_progress(connection: duckdb.DuckDBPyConnection) -> None:
    """In a notebook without ``ipywidgets``, DuckDB shows no bar, and refuses the setting."""
    with suppress(duckdb.InvalidInputException):
        connection.execute("SET enable_progress_bar=false")


@contextmanager
def closed_database(
    tables: Mapping[str, Any], views: Mapping[str, str] | None = None
) -> Iterator[duckdb.DuckDBPyConnection]:
    """Connect to an in-memory database with ``tables`` (Arrow tables or datasets) as views, closed off before any query.

    ``views`` are further ones, each with its SELECT.
    """
    with duckdb.connect() as connection:
        for name, table in tables.items():
            connection.register(name, table)
        for name, select in (views or {}).items():
            connection.execute(f"CREATE VIEW {name} AS {select}")
        hide_progress(connection)
        for setting in _CLOSED:
            connection.execute(f"SET {setting}")
        yield connection
