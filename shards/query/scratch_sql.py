"""A temporary DuckDB database for intermediate results that may not fit into memory."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

import duckdb
import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards.query.closed_sql import hide_progress

_MEMORY_LIMIT = "512MiB"
_ROWS_PER_BATCH = 65_536
"""The number of rows per batch of a query's result."""


class ScratchDatabase:
    """A database whose tables are filled in batches and then queried."""

    def __init__(self, connection: duckdb.DuckDBPyConnection) -> None:
        self._connection = connection
        # Using a connection ends its running query, so rows are appended through a second one.
        self._appender = connection.cursor()
        hide_progress(self._appender)
        self._tables: set[str] = set()

    def append(self, name: str, rows: pa.Table) -> None:
        """Add ``rows`` to the table ``name``, which the first call creates."""
        relation = self._appender.from_arrow(rows)
        (relation.insert_into if name in self._tables else relation.create)(name)
        self._tables.add(name)

    def run(self, statement: str) -> None:
        """Run a statement that has no result."""
        self._connection.execute(statement)

    def select(self, query: str) -> Iterator[pa.Table]:
        """Yield the result of a query in batches. Until all are read, only :meth:`append` may be called."""
        try:
            for batch in self._connection.sql(query).to_arrow_reader(_ROWS_PER_BATCH):
                yield pa.Table.from_batches([batch])
        except OSError as error:  # how Arrow passes on the errors of a running query
            raise duckdb.IOException(str(error)) from None


@contextmanager
def open_scratch_database() -> Iterator[ScratchDatabase]:
    """Open a temporary database that spills to a temporary folder when it exceeds 512 MiB.

    Raises:
        UserError: If DuckDB runs out of memory or cannot write to that folder during the block.
    """
    with tempfile.TemporaryDirectory(prefix="faceloom-scratch-") as folder:
        try:
            # With one thread, sums are added up in the same order every time.
            with duckdb.connect(
                config={"memory_limit": _MEMORY_LIMIT, "threads": 1, "temp_directory": folder}
            ) as connection:
                hide_progress(connection)
                yield ScratchDatabase(connection)
        except (duckdb.IOException, duckdb.OutOfMemoryException, duckdb.TransactionException) as error:
            raise UserError(
                f"cannot store intermediate results in {folder} ({str(error).splitlines()[0]}); "
                "free some space, or set TMPDIR to another folder"
            ) from None
