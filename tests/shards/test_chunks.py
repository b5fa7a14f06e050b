"""Rows of a table with many chunks."""

import pyarrow as pa
import pytest

from faceloom.shards._format.chunks import pick_rows


@pytest.mark.parametrize("rows", [[], [0], [5, 0, 2, 2, 1], range(6)])
def test_picked_rows_are_those_that_arrow_takes(rows):
    names = pa.chunked_array([[], ["a", "b"], [], ["c"], ["d", None, "f"]], pa.string())
    table = pa.table({"name": names, "number": pa.chunked_array([[0, 1, 2, 3], [4, 5]])})
    assert pick_rows(table, rows) == table.take(pa.array(rows, pa.int64()))
    assert pick_rows(table[:0], []) == table[:0]
