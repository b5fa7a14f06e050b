"""Find tracks that may show the same person, by comparing the unit-length embeddings of a face recognition model."""

import numpy as np
import numpy.typing as npt

from faceloom.duplicates.components import label_components

_TILE_ROWS = 1 << 10
"""Similarities are computed in tiles to limit the memory. This is the number of embeddings along a tile's short side."""
_TILE_COLUMNS = 1 << 16
"""The number of embeddings along the long side of a tile of similarities."""


def alike(a: npt.NDArray[np.float16], b: npt.NDArray[np.float16], min_similarity: float) -> npt.NDArray[np.bool_]:
    """Return a mask of the embeddings ``a``, ``[N, D]``, whose cosine similarity to any of ``b``, ``[M, D]``, is at
    least ``min_similarity``.
    """
    has_match = np.zeros(len(a), bool)
    for start in range(0, len(a), _TILE_COLUMNS):
        batch_a = a[start : start + _TILE_COLUMNS].astype(np.float32)
        for row in range(0, len(b), _TILE_ROWS):
            batch_b = b[row : row + _TILE_ROWS].astype(np.float32)
            has_match[start : start + _TILE_COLUMNS] |= (batch_a @ batch_b.T).max(axis=1) >= min_similarity
    return has_match


def cluster_embeddings(persons: npt.NDArray[np.float16], min_similarity: float) -> npt.NDArray[np.int64]:
    """Cluster the embeddings ``persons``, ``[N, D]``, into those that may be one person's, and return each one's
    cluster number.

    Two embeddings are in the same cluster if their cosine similarity is at least ``min_similarity``, or if a chain of
    such pairs connects them. Every pair is compared, so the time grows with N² · D, but the memory only with N.
    """
    group = np.arange(len(persons))
    for row in range(0, len(persons), _TILE_ROWS):
        row_embeddings = persons[row : row + _TILE_ROWS].astype(np.float32)
        for column in range(row, len(persons), _TILE_COLUMNS):
            column_embeddings = persons[column : column + _TILE_COLUMNS].astype(np.float32)
            i, j = np.nonzero(row_embeddings @ column_embeddings.T >= min_similarity)
            i = group[i + row]
            j = group[j + column]
            joins_groups = i != j
            if joins_groups.any():
                group = label_components(i[joins_groups], j[joins_groups], len(group))[group]
    return np.asarray(group, np.int64)
