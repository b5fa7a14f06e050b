"""Finds clips that may show the same person, by the embeddings of a recognition network."""

import numpy as np
import numpy.typing as npt
import scipy

_ROWS = 1 << 10
_COLUMNS = 1 << 16


def alike(a: npt.NDArray[np.float16], b: npt.NDArray[np.float16], min_similarity: float) -> npt.NDArray[np.bool_]:
    """Which of the embeddings ``a[N, D]`` have a similarity (cosine) of at least ``min_similarity`` to any of ``b[M, D]``."""
    found = np.zeros(len(a), bool)
    for start in range(0, len(a), _COLUMNS):
        some = a[start : start + _COLUMNS].astype(np.float32)
        for row in range(0, len(b), _ROWS):
            others = b[row : row + _ROWS].astype(np.float32)
            found[start : start + _COLUMNS] |= (some @ others.T).max(axis=1) >= min_similarity
    return found


def find_people(persons: npt.NDArray[np.float16], min_similarity: float) -> npt.NDArray[np.int64]:
    """A number for each of the embeddings ``persons[N, D]``, equal for those that may be one person's.

    Those with a similarity (cosine) of at least ``min_similarity`` are, and so are all that are connected through others.
    Every pair is compared, so the time grows with N² · D, but the memory only with N.
    """
    group = np.arange(len(persons))
    for row in range(0, len(persons), _ROWS):
        some = persons[row : row + _ROWS].astype(np.float32)
        for column in range(row, len(persons), _COLUMNS):
            others = persons[column : column + _COLUMNS].astype(np.float32)
            i, j = np.nonzero(some @ others.T >= min_similarity)
            i = group[i + row]
            j = group[j + column]
            new = i != j
            if new.any():
                edges = scipy.sparse.coo_array(
                    (np.ones(np.count_nonzero(new), bool), (i[new], j[new])), (len(group), len(group))
                )
                group = scipy.sparse.csgraph.connected_components(edges, directed=False)[1][group]
    return np.asarray(group, np.int64)
