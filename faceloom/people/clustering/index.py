"""Divide points into small *cells* with a tree of k-means, so that each point is compared only with those in its cell.

Two close points share a cell in only some trees, so callers repeat their search with several seeds.
"""

from collections.abc import Iterable, Iterator

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Floats32, Ints

CELL = 1024
"""The maximum number of points in a cell. Up to this number, a search is exact."""
_POINTS_PER_TASK = 65_536
"""The approximate number of points that one task gets."""
_MAX_BRANCHES = 64
"""The maximum number of k-means centres at one node of the tree."""
_SAMPLES_PER_BRANCH = 16
"""The number of points per branch from which the centres are computed."""
_KMEANS_ITERATIONS = 3
_CHUNK_POINTS = 8192


def iter_kmeans_cells(points: Floats32, row_indices: Ints, seed: int) -> Iterator[Ints]:
    """Divide the given rows of ``points`` into cells of close points, and yield the row indices of each cell.

    The caller may change the points of a cell once it has been yielded.
    """
    rng = np.random.default_rng(seed)
    pending_nodes = [row_indices]
    while pending_nodes:
        rows = pending_nodes.pop()
        if len(rows) <= CELL:
            yield rows
            continue
        centres = _fit_centres(points, rows, rng)
        branch = np.concatenate(
            [
                _assign_to_centres(points[rows[start : start + _CHUNK_POINTS]], centres)
                for start in range(0, len(rows), _CHUNK_POINTS)
            ]
        )
        sizes = np.bincount(branch)
        if sizes.max() > 0.9 * len(rows):  # K-means cannot separate equal points, so split such a node at random.
            pending_nodes += np.array_split(rng.permutation(rows), 2)
        else:
            pending_nodes += filter(len, np.split(rows[np.argsort(branch, kind="stable")], sizes.cumsum()[:-1]))


def bundle_for_tasks(row_sets: Iterable[Ints]) -> Iterator[list[Ints]]:
    """Yield lists of ``row_sets`` that are large enough for one task. Sets with fewer than two rows are skipped."""
    bundle = []
    num_rows = 0
    for row_set in (row_set for row_set in row_sets if len(row_set) > 1):
        bundle.append(row_set)
        if (num_rows := num_rows + len(row_set)) >= _POINTS_PER_TASK:
            yield bundle
            bundle = []
            num_rows = 0
    if bundle:
        yield bundle


def count_bundles(num_rows: int) -> int:
    """Return the maximum number of lists that :func:`bundle_for_tasks` yields for sets with ``num_rows`` rows in total."""
    return -(-num_rows // _POINTS_PER_TASK)


def _fit_centres(points: Floats32, rows: Ints, rng: np.random.Generator) -> Floats32:
    """Return k-means centres that are fitted to a random sample of the given ``rows`` of ``points``."""
    num_centres = min(_MAX_BRANCHES, 2 * len(rows) // CELL + 1)
    sample = points[rng.choice(rows, num_centres * _SAMPLES_PER_BRANCH, replace=False)]
    centres = sample[:num_centres]
    for _ in range(_KMEANS_ITERATIONS):
        members = (_assign_to_centres(sample, centres) == np.arange(num_centres)[:, None]).astype(np.float32)
        sizes = members.sum(axis=1, keepdims=True)
        centres = np.where(sizes > 0, members @ sample / sizes.clip(1), centres)
    return np.asarray(centres, np.float32)


def _assign_to_centres(points: Floats32, centres: Floats32) -> NDArray[np.uint8]:
    """Return the index of each point's nearest centre."""
    # The nearest centre c has the largest p·c - |c|² / 2, because |p|² is the same for all centres.
    scores = points @ centres.T
    scores -= np.square(centres).sum(axis=1) / 2
    return np.asarray(scores.argmax(axis=1), np.uint8)
