"""Takes rows from a table whose columns have many chunks."""

import numpy as np
import pyarrow as pa
from numpy.typing import ArrayLike


def pick_rows(table: pa.Table, rows: ArrayLike) -> pa.Table:
    """These ``rows``, in their order. Arrow's ``take`` would first copy each column into one piece."""
    ascending, order = np.unique(np.asarray(rows, np.intp), return_inverse=True)
    batches = table.to_batches()
    starts = np.cumsum([0, *map(len, batches)])
    shares = zip(batches, starts, np.split(ascending, ascending.searchsorted(starts[1:-1])), strict=False)
    picked = [batch.take(own - start) for batch, start, own in shares if len(own)]
    return pa.Table.from_batches(picked, table.schema).take(order)
