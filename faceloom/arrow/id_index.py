"""Look up a few ids among millions efficiently. Arrow's own functions would hash all the ids again for each lookup."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

_ENCODE_BATCH_SIZE = 65_536
"""The number of ids that are converted to NumPy at a time."""


class IdIndex:
    """A sorted index for repeated lookups in an array of ids, which must be short strings without nulls."""

    def __init__(self, ids: pa.Array | pa.ChunkedArray) -> None:
        keys = _to_byte_strings(ids)
        self._order = np.argsort(keys, kind="stable")
        self._sorted = keys[self._order]

    def find(self, ids: pa.Array | pa.ChunkedArray) -> pa.Array:
        """Return the first position of each id in the indexed array, or null if it is absent, like
        ``pyarrow.compute.index_in``.
        """
        if not len(self._sorted):
            return pa.nulls(len(ids), pa.int64())
        keys = _to_byte_strings(ids)
        # Cast the keys to the index's string width, because NumPy would otherwise convert the whole index.
        sorted_positions = np.minimum(self._sorted.searchsorted(keys.astype(self._sorted.dtype)), len(self._sorted) - 1)

        # Compare with the keys as they were, because the cast may have truncated a long key into a false match.
        return pa.array(self._order[sorted_positions], pa.int64(), mask=self._sorted[sorted_positions] != keys)


def is_among(ids: pa.Array | pa.ChunkedArray, others: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """Return whether each id occurs in ``others``. Unlike ``pyarrow.compute.is_in``, this stays fast if ``others`` is
    huge.
    """
    # `is_in` hashes its second argument. If `others` is much larger, first reduce it by hashing only `ids`.
    return pc.is_in(ids, others.filter(pc.is_in(others, ids)) if len(others) > 2 * len(ids) else others)


def _to_byte_strings(ids: pa.Array | pa.ChunkedArray) -> npt.NDArray[np.bytes_]:
    """Convert ids to a NumPy array of fixed-width byte strings."""
    slices = (
        ids[start : start + _ENCODE_BATCH_SIZE].cast(pa.binary()) for start in range(0, len(ids), _ENCODE_BATCH_SIZE)
    )
    return np.concatenate([np.empty(0, "S1"), *(np.asarray(id_slice).astype("S") for id_slice in slices)])
