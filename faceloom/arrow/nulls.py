"""Set values of an Arrow column to null.

``pc.if_else`` with None does this too, but pyarrow 18 then returns corrupt strings for a sliced array, and it slices
columns itself if their chunks differ.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc


def null_unless(
    condition: pa.Array | pa.ChunkedArray | np.ndarray, values: pa.Array | pa.ChunkedArray
) -> pa.Array | pa.ChunkedArray:
    """Return ``values`` where ``condition`` is true, and null elsewhere."""
    return pc.if_else(condition, values, pa.nulls(len(values), values.type))


def null_where(
    condition: pa.Array | pa.ChunkedArray | np.ndarray, values: pa.Array | pa.ChunkedArray
) -> pa.Array | pa.ChunkedArray:
    """Return ``values`` where ``condition`` is false, and null elsewhere."""
    return pc.if_else(condition, pa.nulls(len(values), values.type), values)
