"""Keep clusters of face tracks, and compute the distances between them.

The squared distance between two clusters equals the squared distance between their means, plus the spread (variance) of
each. So it costs the same for clusters of any size.

The search for neighbours is approximate among many clusters. It divides them into *cells* with several random *trees*
of k-means, and compares within each cell.
"""

from functools import partial
from itertools import islice, product

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.array_types import Floats32, Ints
from faceloom.people.clustering.index import CELL, iter_kmeans_cells
from faceloom.runtime.tasks import map_tasks

_NUM_TREES = 8
"""The number of trees that an approximate search uses."""
_NUM_LARGEST_TARGETS = 64
"""This many of the largest target clusters are compared with every query, whichever cells they are in."""
_MIN_CLUSTERS_FOR_TASKS = 20_000
"""From this number of clusters on, the trees are searched in parallel tasks."""
_SHARED_FROM = 250_000
"""The cells of a tree are searched by one task, plus one more for every this many queries."""
_MAX_TASKS_PER_TREE = 8
"""The maximum number of tasks that share one tree. Each builds the whole tree, so more would gain little."""
NO_PAIRS = np.zeros((0, 2), np.int64)


class FaceTrackClusters:
    """A clustering of ``N`` face tracks, in which each face track starts as a cluster of its own.

    A cluster has the number of one of its face tracks, which indexes all arrays here. The constraints are only stored:
    :meth:`merge` does not check them.

    Args:
        embeddings: The embedding of each face track, ``[N, D]``.
        apart: Pairs of face tracks that must not share a cluster, ``[P, 2]``.
        exclusive: A number for each face track, or -1. Clusters whose face tracks have the same number must not be merged.

    Attributes:
        means: The mean embedding of each cluster.
        sizes: The number of face tracks in each cluster.
    """

    def __init__(self, embeddings: NDArray[np.floating], apart: Ints, exclusive: Ints) -> None:
        num_face_tracks = len(embeddings)
        self.means = embeddings.astype(np.float32)
        self.spreads = np.zeros(num_face_tracks, np.float32)
        """The mean squared distance of each cluster's face tracks from its mean."""
        self.sizes = np.ones(num_face_tracks, np.int64)
        self._parents = np.arange(num_face_tracks)
        """A union-find forest. A face track that is its own parent gives its number to a cluster."""
        self._apart = apart
        marked_face_tracks = np.flatnonzero(exclusive >= 0)
        self._marks = np.zeros((num_face_tracks, exclusive.max(initial=-1) // 8 + 1), np.uint8)
        """For each cluster, a bit set of the numbers that its face tracks have in ``exclusive``."""
        self._marks[marked_face_tracks, exclusive[marked_face_tracks] // 8] = 1 << exclusive[marked_face_tracks] % 8

    def get_face_track_clusters(self) -> Ints:
        """Return the cluster of each face track."""
        while ((grandparents := self._parents[self._parents]) != self._parents).any():
            self._parents = grandparents
        return np.asarray(grandparents, np.int64)

    def filter_remaining(self, clusters: Ints) -> Ints:
        """Return those of ``clusters`` that have not been merged into another."""
        return np.asarray(clusters[self._parents[clusters] == clusters])

    def build_apart_matrix(self) -> scipy.sparse.csr_array:
        """Return a symmetric sparse matrix that marks the pairs of clusters whose face tracks must stay apart."""
        a, b = self.get_face_track_clusters()[np.concatenate([self._apart, self._apart[:, ::-1]])].T
        return scipy.sparse.csr_array((np.ones(len(a), bool), (a, b)), (len(self.sizes),) * 2)

    def are_exclusive(self, a: Ints, b: Ints) -> NDArray[np.bool_]:
        """Return whether the clusters ``a`` and ``b`` share a number in ``exclusive``. The arguments are broadcast."""
        return np.asarray((self._marks[a] & self._marks[b]).any(axis=-1))

    def compute_squared_distances(self, a: Ints, b: Ints) -> Floats32:
        """Return the squared distances from the clusters ``a`` to the clusters ``b``, ``[A, B]``."""
        return _compute_squared_distances(self.means, self.spreads, a, b)

    def assign_face_tracks(self, face_tracks: Ints, clusters: Ints) -> None:
        """Assign single face tracks to clusters without updating the clusters' statistics. The face tracks affect
        distances only once they are passed to :meth:`merge`.
        """
        self._parents[face_tracks] = clusters

    def merge(self, clusters: Ints, labels: NDArray[np.integer]) -> Ints:
        """Merge the ``clusters`` that have the same label into the first of them. Return the cluster that each now
        belongs to.
        """
        _, first_of_label, labels = np.unique(labels, return_index=True, return_inverse=True)
        targets = clusters[first_of_label]
        sizes = np.bincount(labels, self.sizes[clusters])
        fractions = (self.sizes[clusters] / sizes[labels]).astype(np.float32)
        weights = scipy.sparse.csr_array((fractions, (labels, np.arange(len(clusters)))))

        # The new mean is weighted by size. The new spread is the weighted mean of each part's own spread plus its
        # squared distance from the new mean.
        offsets = self.means[clusters]
        means = weights @ offsets
        offsets -= means[labels]
        self.spreads[targets] = weights @ (self.spreads[clusters] + np.einsum("ij,ij->i", offsets, offsets))
        self.means[targets] = means
        self.sizes[targets] = sizes
        self._parents[clusters] = targets[labels]
        np.bitwise_or.at(self._marks, targets[labels], self._marks[clusters])
        return np.asarray(targets[labels])

    def copy_subset(self, clusters: Ints, apart: Ints = NO_PAIRS) -> "FaceTrackClusters":
        """Return a copy of the given ``clusters``, in which they are numbered by their positions.

        Args:
            apart: Pairs of these positions that must not be merged, ``[P, 2]``.
        """
        subset = FaceTrackClusters(np.empty((len(clusters), 0)), apart, np.full(len(clusters), -1))
        subset.means, subset.spreads, subset.sizes, subset._marks = (
            column.take(clusters, 0) for column in self.list_columns()
        )
        return subset

    def list_unions(self) -> "ClusterUnions":
        """Return the merges that were made in this copy from :meth:`copy_subset`, for :meth:`apply_unions`."""
        cluster_of_face_track = self.get_face_track_clusters()
        grown_clusters = np.flatnonzero(np.bincount(cluster_of_face_track) > 1)
        return cluster_of_face_track, grown_clusters, self.copy_subset(grown_clusters)

    def apply_unions(self, clusters: Ints, unions: "ClusterUnions") -> None:
        """Repeat the merges that were made in a copy of ``clusters`` from :meth:`copy_subset`."""
        targets, grown_clusters, grown_copy = unions
        self._parents[clusters] = clusters[targets]
        for column, values in zip(self.list_columns(), grown_copy.list_columns(), strict=True):
            column[clusters[grown_clusters]] = values

    def list_columns(self) -> tuple[np.ndarray, ...]:
        """Return the arrays that hold the statistics of the clusters."""
        return self.means, self.spreads, self.sizes, self._marks

    def find_nearest(self, queries: Ints, targets: Ints, count: int, reach: float) -> tuple[Ints, Floats32]:
        """Find the ``count`` nearest other targets of each query cluster. The search is approximate if there are more
        than :data:`CELL` targets.

        Args:
            queries: Cluster numbers, in ascending order.
            targets: Cluster numbers, in ascending order.
            reach: The largest distance to report.

        Returns:
            The neighbours and their distances, each ``[Q, count]`` with the nearest first. They are padded with -1 and
            infinity.
        """
        nearest = _NeighbourSearch(self.means, self.spreads, queries, count, reach)
        is_exact = len(targets) <= CELL
        largest = targets[np.argsort(-self.sizes[targets], kind="stable")[:_NUM_LARGEST_TARGETS]]

        # If the targets fit into one cell, compare them all. Otherwise compare only the largest here, and search the
        # trees for the rest.
        for start in range(0, len(queries) if len(targets) else 0, CELL):
            nearest.compare(queries[start : start + CELL], targets if is_exact else largest)

        seeds = range(0 if is_exact or not len(queries) else _NUM_TREES)
        if (
            seeds
            and len(involved := np.flatnonzero(np.bincount(np.append(queries, targets)))) >= _MIN_CLUSTERS_FOR_TASKS
        ):
            # Send the tasks only the clusters that are involved, numbered by their positions in `involved`.
            query_positions = involved.searchsorted(queries)
            target_positions = involved.searchsorted(targets)
            tasks_per_tree = min(_MAX_TASKS_PER_TREE, 1 + len(queries) // _SHARED_FROM)
            search = partial(
                _search_tree,
                self.means[involved],
                self.spreads[involved],
                query_positions,
                target_positions,
                count,
                reach,
                tasks_per_tree,
            )
            for query_rows, neighbours, squares in map_tasks(
                search, list(product(seeds, range(tasks_per_tree))), "round"
            ):
                nearest.offer(query_rows, involved[neighbours], squares)
        else:
            for seed in seeds:
                nearest.search(targets, seed)
        return nearest.found, np.sqrt(nearest.squares.clip(0))


ClusterUnions = tuple[Ints, Ints, FaceTrackClusters]
"""The merges in a copy: the cluster that each member now belongs to, the clusters that have grown, and a copy of the
latter.
"""


class _NeighbourSearch:
    """Collects the ``count`` nearest clusters within the distance ``reach`` for each of the ascending ``queries``.

    Attributes:
        found: The neighbours so far, ``[Q, count]``, with the nearest first, and padded with -1.
        squares: Their squared distances, padded with infinity.
    """

    def __init__(self, means: Floats32, spreads: Floats32, queries: Ints, count: int, reach: float) -> None:
        self._means = means
        self._spreads = spreads
        self._queries = queries
        self._reach = reach
        self.found = np.full((len(queries), count), -1)
        self.squares = np.full(self.found.shape, np.inf, np.float32)

    def search(self, targets: Ints, seed: int, share: int = 0, shares: int = 1) -> None:
        """Compare the queries with the ``targets`` within each cell of the tree with this ``seed``.

        Args:
            share: The index of this task among those that share the tree. Only its cells are searched.
            shares: The number of tasks that share the tree.
        """
        is_query, is_target = np.zeros((2, len(self._means)), bool)
        is_query[self._queries] = True
        is_target[targets] = True
        for cell in islice(
            iter_kmeans_cells(self._means, np.flatnonzero(is_query | is_target), seed), share, None, shares
        ):
            if is_query[cell].any() and is_target[cell].any():
                self.compare(cell[is_query[cell]], cell[is_target[cell]])

    def compare(self, a: Ints, b: Ints) -> None:
        """Compare each of the query clusters ``a`` with all clusters ``b``, and keep the nearest."""
        squares = _compute_squared_distances(self._means, self._spreads, a, b)
        # In a crowd, offering all candidates is slow. Offer twice the needed number plus one, because one may be the
        # query itself, and half of the others may be known.
        is_candidate = squares <= self._reach**2
        max_candidates = 2 * self.found.shape[1] + 1
        if np.count_nonzero(is_candidate) > max_candidates * len(a):
            is_candidate &= squares <= np.partition(squares, max_candidates - 1, axis=1)[:, max_candidates - 1, None]
        rows, columns = np.divmod(np.flatnonzero(is_candidate), len(b))
        self.offer(np.searchsorted(self._queries, a)[rows], b[columns], squares[rows, columns])

    def offer(self, query_rows: Ints, neighbours: Ints, new_squares: Floats32) -> None:
        """Add candidates to the results, where they are among the nearest and not yet known.

        Args:
            query_rows: For each candidate, the position of its query.
            neighbours: The candidate clusters.
            new_squares: Their squared distances from their queries.
        """
        best_neighbours = self.found
        squares = self.squares
        count = self.found.shape[1]
        is_better = (
            (new_squares < squares[query_rows, -1])
            & (self._queries[query_rows] != neighbours)
            & (best_neighbours[query_rows] != neighbours[:, None]).all(axis=1)
        )

        # Pool the better candidates with the present neighbours of their queries, sort by query and distance, and keep
        # the first `count` of each query.
        changed_rows = np.unique(query_rows[is_better])
        query_rows = np.concatenate([query_rows[is_better], changed_rows.repeat(count)])
        neighbours = np.concatenate([neighbours[is_better], best_neighbours[changed_rows].ravel()])
        new_squares = np.concatenate([new_squares[is_better], squares[changed_rows].ravel()])
        order = np.lexsort((new_squares, query_rows))
        best_entries = order[np.searchsorted(query_rows[order], changed_rows)[:, None] + np.arange(count)]
        best_neighbours[changed_rows] = neighbours[best_entries]
        squares[changed_rows] = new_squares[best_entries]


def _search_tree(
    means: Floats32,
    spreads: Floats32,
    queries: Ints,
    targets: Ints,
    count: int,
    reach: float,
    tasks_per_tree: int,
    job: tuple[int, int],
) -> tuple[Ints, Ints, Floats32]:
    """Search one task's cells of one tree, and return the neighbours as arguments for :meth:`_NeighbourSearch.offer`.

    Args:
        job: The tree's seed, and the index of this task among those that share the tree.
    """
    nearest = _NeighbourSearch(means, spreads, queries, count, reach)
    nearest.search(targets, *job, tasks_per_tree)
    row, column = np.nonzero(nearest.found >= 0)
    return row, nearest.found[row, column], nearest.squares[row, column]


def _compute_squared_distances(means: Floats32, spreads: Floats32, a: Ints, b: Ints) -> Floats32:
    """Return the squared distances from the clusters ``a`` to the clusters ``b``, ``[A, B]``, with a single matrix
    product.
    """
    left = means[a]
    right = means[b]
    # Two extra columns make the product add the squared norms and spreads, which saves two passes over the result.
    left_norms, right_norms = (np.einsum("ij,ij->i", vectors, vectors) for vectors in (left, right))
    left = np.column_stack([-2 * left, left_norms + spreads[a], np.ones(len(a), np.float32)])
    right = np.column_stack([right, np.ones(len(b), np.float32), right_norms + spreads[b]])
    return left @ right.T
