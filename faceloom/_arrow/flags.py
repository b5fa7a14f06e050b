"""Arrow's booleans as masks for NumPy."""

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

Flags = NDArray[np.bool_]


def to_numpy_mask(column: pa.Array | pa.ChunkedArray) -> Flags:
    """A new array, in which null is False."""
    return np.array(column.fill_null(False), bool)
