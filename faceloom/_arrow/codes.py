"""Numbers in place of texts, so that NumPy can compare and group them."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray


def factorize(values: pa.Array | pa.ChunkedArray) -> NDArray[np.int64]:
    """The same number for equal ``values``, from 0 in the order of their first appearance; -1 for null."""
    return np.asarray(pc.index_in(values, values.drop_null().unique()).fill_null(-1), np.int64)
