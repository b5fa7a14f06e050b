"""Groups of lanes, and the distances between them.

The distance of two groups is the root mean square over all pairs of their lanes. Its square is that of the distance of their
means, plus the spread of each. So it costs the same for groups of any size.
"""

from functools import partial
from itertools import islice, product

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.managing._people.index import CELL, Floats, Ints, iter_kmeans_cells
from faceloom.runtime._tasks import map_tasks

_TREES = 8
_LARGEST = 64
"""So many of the largest groups are compared with every other, wherever the index puts them."""
_MANY = 20_000
"""From so many groups on, each tree is a task."""
_SHARED_FROM, _MOST_SHARES = 250_000, 8
"""For so many groups, one more task shares the cells of a tree. Each builds the whole tree, so many would gain little."""
NO_PAIRS = np.zeros((0, 2), np.int64)


class LaneClusters:
    """At first each lane is a group. A group has the number of one of its lanes, which indexes all arrays here.

    ``apart`` has pairs of lanes, ``[P, 2]``, that may not share a group. Nor may groups that have the same number in
    ``exclusive``, which has one for each lane, or -1.
    """

    def __init__(self, embeddings: NDArray[np.floating], apart: Ints, exclusive: Ints) -> None:
        count = len(embeddings)
        self.means = embeddings.astype(np.float32)
        self.spreads = np.zeros(count, np.float32)
        """The mean square of the distances of a group's lanes from its mean."""
        self.sizes = np.ones(count, np.int64)
        self._parents = np.arange(count)
        self._apart = apart
        marked = np.flatnonzero(exclusive >= 0)
        self._marks = np.zeros((count, exclusive.max(initial=-1) // 8 + 1), np.uint8)
        self._marks[marked, exclusive[marked] // 8] = 1 << exclusive[marked] % 8

    def get_lane_clusters(self) -> Ints:
        """The group of each lane."""
        while ((further := self._parents[self._parents]) != self._parents).any():
            self._parents = further
        return np.asarray(further, np.int64)

    def filter_remaining(self, groups: Ints) -> Ints:
        """Those of ``groups`` that have not gone into another."""
        return np.asarray(groups[self._parents[groups] == groups])

    def build_apart_matrix(self) -> scipy.sparse.csr_array:
        """Which groups have lanes that are ``apart``, as a symmetric matrix."""
        a, b = self.get_lane_clusters()[np.concatenate([self._apart, self._apart[:, ::-1]])].T
        return scipy.sparse.csr_array((np.ones(len(a), bool), (a, b)), (len(self.sizes),) * 2)

    def are_exclusive(self, a: Ints, b: Ints) -> NDArray[np.bool_]:
        """Whether these groups have the same number in ``exclusive``. The arguments are broadcast."""
        return np.asarray((self._marks[a] & self._marks[b]).any(axis=-1))

    def compute_squared_distances(self, a: Ints, b: Ints) -> Floats:
        """The squared distances of the groups ``a`` from the groups ``b``: ``[A, B]``."""
        return _square(self.means, self.spreads, a, b)

    def assign_lanes(self, lanes: Ints, into: Ints) -> None:
        """Put single ``lanes`` into groups. They have no effect on distances until they are merged with these."""
        self._parents[lanes] = into

    def merge(self, groups: Ints, labels: NDArray[np.integer]) -> Ints:
        """Unite the ``groups`` that have the same label. Returns the group that each is now part of."""
        _, first, labels = np.unique(labels, return_index=True, return_inverse=True)
        into = groups[first]
        sizes = np.bincount(labels, self.sizes[groups])
        shares = (self.sizes[groups] / sizes[labels]).astype(np.float32)
        weights = scipy.sparse.csr_array((shares, (labels, np.arange(len(groups)))))
        before = self.means[groups]
        means = weights @ before
        before -= means[labels]
        self.spreads[into] = weights @ (self.spreads[groups] + np.einsum("ij,ij->i", before, before))
        self.means[into], self.sizes[into], self._parents[groups] = means, sizes, into[labels]
        np.bitwise_or.at(self._marks, into[labels], self._marks[groups])
        return np.asarray(into[labels])

    def copy_subset(self, groups: Ints, apart: Ints = NO_PAIRS) -> "LaneClusters":
        """A copy of these ``groups``, numbered by their positions, of which the pairs ``apart[P, 2]`` may not unite."""
        own = LaneClusters(np.empty((len(groups), 0)), apart, np.full(len(groups), -1))
        own.means, own.spreads, own.sizes, own._marks = (each.take(groups, 0) for each in self._list_columns())
        return own

    def list_unions(self) -> "ClusterUnions":
        """What has changed in a copy from :meth:`copy_subset`."""
        own = self.get_lane_clusters()
        grown = np.flatnonzero(np.bincount(own) > 1)
        return own, grown, self.copy_subset(grown)

    def apply_unions(self, groups: Ints, unions: "ClusterUnions") -> None:
        """Make the ``unions`` that were made in the copy of ``groups``."""
        own, grown, now = unions
        self._parents[groups] = groups[own]
        for column, values in zip(self._list_columns(), now._list_columns(), strict=True):
            column[groups[grown]] = values

    def _list_columns(self) -> tuple[np.ndarray, ...]:
        return self.means, self.spreads, self.sizes, self._marks

    def find_nearest(self, queries: Ints, targets: Ints, count: int, reach: float) -> tuple[Ints, Floats]:
        """For each of ``queries``, the ``count`` nearest other ``targets`` within ``reach``, and their distances.

        All are groups, in ascending order. The results are ``[Q, count]``, nearest first, and filled up with -1 and infinity.
        """
        best = _Nearest(self.means, self.spreads, queries, count, reach)
        few = len(targets) <= CELL
        largest = targets[np.argsort(-self.sizes[targets], kind="stable")[:_LARGEST]]
        for start in range(0, len(queries) if len(targets) else 0, CELL):
            best.compare(queries[start : start + CELL], targets if few else largest)
        seeds = range(0 if few or not len(queries) else _TREES)
        if seeds and len(own := np.flatnonzero(np.bincount(np.append(queries, targets)))) >= _MANY:
            asks = own.searchsorted(queries)
            answers = own.searchsorted(targets)
            shares = min(_MOST_SHARES, 1 + len(queries) // _SHARED_FROM)
            search = partial(_search_tree, self.means[own], self.spreads[own], asks, answers, count, reach, shares)
            for at, other, square in map_tasks(search, list(product(seeds, range(shares))), "round"):
                best.offer(at, own[other], square)
        else:
            for seed in seeds:
                best.search(targets, seed)
        return best.found, np.sqrt(best.squares.clip(0))


ClusterUnions = tuple[Ints, Ints, LaneClusters]
"""The group that each is now part of, the groups that have grown, and a copy of these."""


class _Nearest:
    """What is ``found`` so far for each of ``queries``, with the ``squares`` of the distances."""

    def __init__(self, means: Floats, spreads: Floats, queries: Ints, count: int, reach: float) -> None:
        self._means = means
        self._spreads = spreads
        self._queries = queries
        self._reach = reach
        self.found = np.full((len(queries), count), -1)
        self.squares = np.full(self.found.shape, np.inf, np.float32)

    def search(self, targets: Ints, seed: int, share: int = 0, shares: int = 1) -> None:
        """Compare within the cells of one tree, or within one of so many ``shares`` of them."""
        asks, answers = np.zeros((2, len(self._means)), bool)
        asks[self._queries] = True
        answers[targets] = True
        for cell in islice(iter_kmeans_cells(self._means, np.flatnonzero(asks | answers), seed), share, None, shares):
            if asks[cell].any() and answers[cell].any():
                self.compare(cell[asks[cell]], cell[answers[cell]])

    def compare(self, a: Ints, b: Ints) -> None:
        """Compare each of the queries ``a`` with all of ``b``."""
        new = _square(self._means, self._spreads, a, b)
        # Of the nearest, one may be the query, and half of the others may be known. In a crowd, offering all is slow.
        near = new <= self._reach**2
        enough = 2 * self.found.shape[1] + 1
        if np.count_nonzero(near) > enough * len(a):
            near &= new <= np.partition(new, enough - 1, axis=1)[:, enough - 1, None]
        rows, columns = np.divmod(np.flatnonzero(near), len(b))
        self.offer(np.searchsorted(self._queries, a)[rows], b[columns], new[rows, columns])

    def offer(self, at: Ints, other: Ints, square: Floats) -> None:
        """Give each query number ``at`` the group ``other``, if that is among its nearest."""
        found = self.found
        squares = self.squares
        count = self.found.shape[1]
        better = (square < squares[at, -1]) & (self._queries[at] != other) & (found[at] != other[:, None]).all(axis=1)
        changed = np.unique(at[better])
        at = np.concatenate([at[better], changed.repeat(count)])
        other = np.concatenate([other[better], found[changed].ravel()])
        square = np.concatenate([square[better], squares[changed].ravel()])
        order = np.lexsort((square, at))
        best = order[np.searchsorted(at[order], changed)[:, None] + np.arange(count)]
        found[changed], squares[changed] = other[best], square[best]


def _search_tree(
    means: Floats,
    spreads: Floats,
    queries: Ints,
    targets: Ints,
    count: int,
    reach: float,
    shares: int,
    job: tuple[int, int],
) -> tuple[Ints, Ints, Floats]:
    """The arguments for :meth:`_Nearest.offer`. The ``job`` is a seed and a share."""
    best = _Nearest(means, spreads, queries, count, reach)
    best.search(targets, *job, shares)
    at, column = np.nonzero(best.found >= 0)
    return at, best.found[at, column], best.squares[at, column]


def _square(means: Floats, spreads: Floats, a: Ints, b: Ints) -> Floats:
    left, right = means[a], means[b]
    # Two more columns make the product add the lengths, which saves two passes over the result.
    own_left, own_right = (np.einsum("ij,ij->i", each, each) for each in (left, right))
    left = np.column_stack([-2 * left, own_left + spreads[a], np.ones(len(a), np.float32)])
    right = np.column_stack([right, np.ones(len(b), np.float32), own_right + spreads[b]])
    return left @ right.T
