"""Quantise unit vectors for storage, and compute dot products with the stored vectors.

A packed vector is a little-endian float32 *step*, followed by an int8 *level* for each of its ``W`` dimensions. The
vector is the product of the step and the levels.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError

VECTOR_FIELD = pa.field("vector", pa.large_binary())
_STEP_BYTES = 4
_ROWS_PER_BATCH = 256
"""The number of vectors that are scored at once. This many fit into a core's cache as floats."""


def pack_vector(vector: np.ndarray) -> bytes:
    """Return the packed bytes of ``vector``, ``[W]``, normalised to unit length. Raise ``ValueError`` if it is zero or
    not finite.
    """
    if not 0 < (max_magnitude := np.abs(vector).max()) < np.inf:
        raise ValueError("the vector is zero or not finite")

    # The largest component gets the level ±127. The step is chosen so that the rounded vector has unit length.
    levels = np.rint(vector / max_magnitude * 127)
    return np.array(1 / np.linalg.norm(levels), "<f4").tobytes() + bytes(levels.astype(np.int8))


def unpack_vector(packed: bytes) -> np.ndarray:
    """Return the unit vector that :func:`pack_vector` has packed, as float32 ``[W]``."""
    return np.asarray(np.frombuffer(packed, "<f4", 1) * np.frombuffer(packed, np.int8, offset=_STEP_BYTES))


def score_vectors(vectors: pa.ChunkedArray, direction: np.ndarray) -> pa.Array:
    """Return the dot product of each packed vector with ``direction``, ``[W]``, as float64. A null vector gives null.

    Raises:
        UserError: If a vector has another number of dimensions.
    """
    layout = np.dtype([("step", "<f4"), ("levels", np.int8, len(direction))])
    if not pc.all(pc.equal(pc.binary_length(vectors), layout.itemsize), min_count=0).as_py():
        raise UserError(f"the stored vectors do not have the {len(direction)} dimensions of their model")
    batch_scores = [np.empty(0)]
    weights = direction.astype(np.float32)
    for chunk in filter(len, (stored_chunk.drop_null() for stored_chunk in vectors.chunks)):
        # All values have the same size, so the chunk's data can be viewed as an array of records, from its first offset
        # on.
        _, offsets, data = chunk.buffers()
        rows = np.frombuffer(data, layout, len(chunk), np.frombuffer(offsets, np.int64, chunk.offset + 1)[-1])
        batches = np.split(rows, range(_ROWS_PER_BATCH, len(rows), _ROWS_PER_BATCH))
        # Multiply a stack of single rows, so that BLAS starts no threads and no score depends on the neighbouring rows.
        batch_scores += [
            (batch["levels"][:, None].astype(np.float32) @ weights)[:, 0] * batch["step"] for batch in batches
        ]
    scores = np.zeros(len(vectors))
    has_vector = np.asarray(vectors.is_valid(), bool)
    scores[has_vector] = np.concatenate(batch_scores)
    return pa.array(scores, mask=~has_vector)
