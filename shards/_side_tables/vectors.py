"""How a vector of length 1 is stored: a little-endian float32 step, then an int8 for each dimension, to multiply by it."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError

VECTOR_FIELD = pa.field("vector", pa.large_binary())
_STEP_BYTES = 4
_CACHED_ROWS = 256
"""So many fit into a core's cache as floats."""


def pack_vector(vector: np.ndarray) -> bytes:
    """Store the direction of ``vector[W]``. Raises ``ValueError`` if it has none."""
    if not 0 < (largest := np.abs(vector).max()) < np.inf:
        raise ValueError("the vector is zero or not finite")
    levels = np.rint(vector / largest * 127)
    return np.array(1 / np.linalg.norm(levels), "<f4").tobytes() + bytes(levels.astype(np.int8))


def unpack_vector(packed: bytes) -> np.ndarray:
    """float32 ``[W]``, of length 1."""
    return np.asarray(np.frombuffer(packed, "<f4", 1) * np.frombuffer(packed, np.int8, offset=_STEP_BYTES))


def score_vectors(vectors: pa.ChunkedArray, direction: np.ndarray) -> pa.Array:
    """The float64 dot product of each packed vector with ``direction[W]``, or null.

    Raises :class:`UserError` if one has another width.
    """
    layout = np.dtype([("step", "<f4"), ("levels", np.int8, len(direction))])
    if not pc.all(pc.equal(pc.binary_length(vectors), layout.itemsize), min_count=0).as_py():
        raise UserError(f"the stored vectors do not have the {len(direction)} dimensions of their model")
    found = [np.empty(0)]
    weights = direction.astype(np.float32)
    for chunk in filter(len, (each.drop_null() for each in vectors.chunks)):
        _, offsets, data = chunk.buffers()
        rows = np.frombuffer(data, layout, len(chunk), np.frombuffer(offsets, np.int64, chunk.offset + 1)[-1])
        pieces = np.split(rows, range(_CACHED_ROWS, len(rows), _CACHED_ROWS))
        # As a stack of single rows, so that BLAS starts no threads, and no score depends on the rows beside it.
        found += [(some["levels"][:, None].astype(np.float32) @ weights)[:, 0] * some["step"] for some in pieces]
    scores = np.zeros(len(vectors))
    known = np.asarray(vectors.is_valid(), bool)
    scores[known] = np.concatenate(found)
    return pa.array(scores, mask=~known)
