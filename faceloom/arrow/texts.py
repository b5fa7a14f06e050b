"""Read Arrow columns as plain arrays of strings."""

import pyarrow as pa


def read_texts(rows: pa.Table, column: str) -> pa.Array:
    """Return a column as one array of strings, or nulls if the version that wrote the rows did not have it."""
    if column not in rows.column_names:
        return pa.nulls(len(rows), pa.string())
    return rows[column].cast(pa.string()).combine_chunks()
