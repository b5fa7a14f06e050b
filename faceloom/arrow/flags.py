"""Convert Arrow's nullable booleans to NumPy masks."""

import numpy as np
import pyarrow as pa

from faceloom.array_types import Flags


def to_numpy_mask(column: pa.Array | pa.ChunkedArray) -> Flags:
    """Copy a boolean column into a new NumPy array, in which null becomes False."""
    return np.array(column.fill_null(False), bool)
