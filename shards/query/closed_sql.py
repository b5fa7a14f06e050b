"""Open a DuckDB database that can access only the tables passed to it: no files, network, extensions or programs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import duckdb

_LOCKDOWN_SETTINGS = (
    "enable_external_access=false",
    "python_enable_replacements=false",
    "lock_configuration=true",
)


def hide_progress(connection: duckdb.DuckDBPyConnection) -> None:
    """Turn off DuckDB's progress bar.

    In a notebook without ``ipywidgets``, DuckDB refuses the setting. That is ignored, because it shows no bar there
    anyway.
    """
    with suppress(duckdb.InvalidInputException):
        connection.execute("SET enable_progress_bar=false")


@contextmanager
def closed_database(
    tables: Mapping[str, Any], views: Mapping[str, str] | None = None
) -> Iterator[duckdb.DuckDBPyConnection]:
    """Connect to an in-memory database whose external access is disabled before the caller can run a query.

    Args:
        tables: The Arrow tables or datasets to register as views, by name.
        views: The ``SELECT`` statements of further views, by name.
    """
    with duckdb.connect() as connection:
        for name, table in tables.items():
            connection.register(name, table)
        for name, select in (views or {}).items():
            connection.execute(f"CREATE VIEW {name} AS {select}")
        hide_progress(connection)
        for setting in _LOCKDOWN_SETTINGS:
            connection.execute(f"SET {setting}")
        yield connection
