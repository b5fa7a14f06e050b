"""Encode Arrow values, such as strings, as integers that NumPy can compare and group."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray


def factorize(values: pa.Array | pa.ChunkedArray) -> NDArray[np.int64]:
    """Return an integer code for each value. Codes count from 0 in the order of first appearance, and null becomes -1."""
    return np.asarray(pc.index_in(values, values.drop_null().unique()).fill_null(-1), np.int64)
