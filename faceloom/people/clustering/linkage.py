"""Cluster face embeddings by an approximate average linkage that scales to large datasets.

The distance limit is raised in steps. Each step divides the clusters into small *cells* with a new tree of k-means over
their means, and merges the clusters within each cell that are close enough. Merging the closest clusters first matters
because a thousand nearly equal face tracks from one video would fill a cell by themselves. Once they are a single
cluster, it can share a cell with the same person's face tracks from other videos.

A cell has at most :data:`CELL` clusters, so a search among no more than that is exact. Two *constraints* bar a merge:
clusters are *apart* if they are seen at the same time, and *exclusive* if the user has named them differently.
"""

from copy import deepcopy
from functools import partial

import numpy as np
import scipy

from faceloom.array_types import Ints
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.people.clustering.groups import ClusterUnions, FaceTrackClusters
from faceloom.people.clustering.index import CELL, bundle_for_tasks, count_bundles, iter_kmeans_cells
from faceloom.runtime.tasks import map_tasks

_LIMIT_FRACTIONS = (0.5, 0.6, 0.7, 0.75, 0.8, 0.84, 0.88, 0.91, 0.94, 0.96, 0.98)
"""The fractions of the limit at the first steps. Close clusters must have met before distant ones may be merged."""
_NUM_FINAL_TREES = 8
"""The number of further steps with the full limit."""
_NUM_LARGEST_CLUSTERS = 256
"""The number of largest clusters that are finally compared with all others."""


def run_average_linkage(clusters: FaceTrackClusters, candidates: Ints, limit: float) -> Ints:
    """Merge those of the clusters ``candidates`` that are at most ``limit`` apart, as far as the constraints allow.
    Return the clusters that remain.
    """
    if len(candidates) < 2:
        return clusters.filter_remaining(candidates)
    fractions = (*_LIMIT_FRACTIONS, *[1.0] * _NUM_FINAL_TREES)
    for seed, fraction in enumerate(
        iter_with_progress(fractions, len(fractions), "round") if len(candidates) > CELL else fractions
    ):
        is_exact = len(candidates) <= CELL
        _merge_within_tree(clusters, candidates, seed, (fraction * limit) ** 2)
        candidates = clusters.filter_remaining(candidates)
        if is_exact and fraction == 1:
            return candidates
    return _merge_into_largest(clusters, candidates, limit)


def _merge_within_tree(clusters: FaceTrackClusters, candidates: Ints, seed: int, max_squared_distance: float) -> None:
    """Divide ``candidates`` into cells with the tree of this ``seed``, and merge the close clusters within each cell.

    No cell affects another, so parallel tasks give the same result as one process.
    """
    apart = clusters.build_apart_matrix()
    tree = iter_kmeans_cells(clusters.means, candidates, seed)
    if (num_tasks := count_bundles(len(candidates))) == 1:
        for cell in tree:
            _merge_within_cell(clusters, cell, apart, max_squared_distance)
        return

    # Each task gets a copy of the clusters of some cells. It returns its merges, which are then repeated in `clusters`.
    def make_job(cells: list[Ints]) -> tuple[FaceTrackClusters, Ints, list[Ints]]:
        rows = np.sort(np.concatenate(cells))  # Keep the clusters in ascending order, because their order decides ties.
        return clusters.copy_subset(rows, _find_barred_pairs(apart, rows).T), rows, cells

    for rows, unions in map_tasks(
        partial(_merge_within_cells, max_squared_distance), map(make_job, bundle_for_tasks(tree)), None, num_tasks
    ):
        clusters.apply_unions(rows, unions)


def _merge_within_cells(
    max_squared_distance: float, job: tuple[FaceTrackClusters, Ints, list[Ints]]
) -> tuple[Ints, ClusterUnions]:
    """Merge the close clusters within some cells, as one task. Return the clusters' original numbers, and the merges.

    Args:
        job: A copy of the clusters, their original numbers in ascending order, and the cells as arrays of these numbers.
    """
    subset, rows, cells = deepcopy(job)  # Copy the job, because the arrays that Ray passes are read-only.
    apart = subset.build_apart_matrix()
    for cell in cells:
        _merge_within_cell(subset, rows.searchsorted(cell), apart, max_squared_distance)
    return rows, subset.list_unions()


def _merge_into_largest(clusters: FaceTrackClusters, candidates: Ints, limit: float) -> Ints:
    """Compare the largest clusters with all ``candidates`` near them, merge the close ones, and return the clusters
    that remain.

    A frequent person may have one large cluster and many small ones, which are spread over many cells. Each tree puts
    the large cluster into only one cell, so the trees alone would miss most of these merges.
    """
    largest = np.sort(candidates[np.argsort(-clusters.sizes[candidates], kind="stable")[:_NUM_LARGEST_CLUSTERS]])

    # The neighbours are the other candidates that have one of the largest clusters within the limit.
    neighbours = np.setdiff1d(candidates[clusters.find_nearest(candidates, largest, 1, limit)[0][:, 0] >= 0], largest)
    rows = np.union1d(largest, neighbours)
    subset = clusters.copy_subset(rows, _find_barred_pairs(clusters.build_apart_matrix(), rows).T)
    largest = rows.searchsorted(largest)
    for start in range(0, max(1, len(neighbours)), CELL):
        _merge_within_cell(
            subset,
            np.union1d(largest, rows.searchsorted(neighbours[start : start + CELL])),
            subset.build_apart_matrix(),
            limit**2,
        )
        # A cluster that was merged into another continues under that one's number.
        largest = np.unique(subset.get_face_track_clusters()[largest])
    clusters.apply_unions(rows, subset.list_unions())
    return clusters.filter_remaining(candidates)


def _find_barred_pairs(apart: scipy.sparse.csr_array, rows: Ints) -> Ints:
    """Return the pairs of positions in ``rows``, which are ascending cluster numbers, that the matrix ``apart`` marks,
    as ``[2, P]``.
    """
    # Avoid `apart[rows][:, rows]`, whose time grows with the total number of face tracks.
    first_positions, other_clusters = apart[rows].nonzero()
    other_positions = np.searchsorted(rows, other_clusters).clip(max=len(rows) - 1)
    return np.array([first_positions, other_positions])[:, rows[other_positions] == other_clusters]


def _merge_within_cell(
    clusters: FaceTrackClusters, cell: Ints, apart: scipy.sparse.csr_array, max_squared_distance: float
) -> None:
    """Merge the clusters of one cell until no two that may be merged are within ``max_squared_distance``."""
    if len(cell) < 2:
        return
    squares = clusters.compute_squared_distances(cell, cell)
    np.fill_diagonal(squares, np.inf)
    # A merged cluster is never closer to anything than its closer part. So a cluster without a neighbour now will not
    # get one.
    with_neighbour = np.flatnonzero(squares.min(axis=1) <= max_squared_distance)
    cell = np.sort(cell[with_neighbour])
    if len(cell) < 2:
        return
    barred_pairs = _find_barred_pairs(apart, cell)
    while len(cell) > 1:
        squares = clusters.compute_squared_distances(cell, cell).clip(0)

        # Move the pairs that must not be merged out of reach.
        squares[*barred_pairs] = 2 * max_squared_distance
        squares[clusters.are_exclusive(cell[:, None], cell)] = 2 * max_squared_distance
        # Each pass uses complete linkage, which needs no sizes, and never merges what average linkage or a barred pair
        # forbids.
        tree = scipy.cluster.hierarchy.linkage(scipy.spatial.distance.squareform(squares, checks=False), "complete")
        if not len(joins := tree[tree[:, 2] <= max_squared_distance, :2].astype(int)):
            return

        # Point each node of the dendrogram to its parent, and follow these pointers up to the roots.
        labels = np.arange(len(cell) + len(joins))
        labels[joins] = labels[len(cell) :, None].copy()
        while (labels[labels] != labels).any():
            labels = labels[labels]
        cell, new_positions = np.unique(clusters.merge(cell, labels[: len(cell)]), return_inverse=True)
        barred_pairs = new_positions[barred_pairs]
