"""Groups of lanes, and the distances between them.

The distance of two groups is the root mean square over all pairs of their lanes. Its square is that of the distance of their
means, plus the spread of each. So it costs the same for groups of any size.
"""

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.shards._people.index import CELL, Floats, Ints, cells

_TREES = 8
_LARGEST = 64
"""So many of the largest groups are compared with every other, wherever the index puts them."""


class Groups:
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
        self._parents, self._apart = np.arange(count), apart
        marked = np.flatnonzero(exclusive >= 0)
        self._marks = np.zeros((count, exclusive.max(initial=-1) // 8 + 1), np.uint8)
        self._marks[marked, exclusive[marked] // 8] = 1 << exclusive[marked] % 8

    def of_lanes(self) -> Ints:
        """The group of each lane."""
        while ((further := self._parents[self._parents]) != self._parents).any():
            self._parents = further
        return np.asarray(further, np.int64)

    def remaining(self, groups: Ints) -> Ints:
        """Those of ``groups`` that have not gone into another."""
        return np.asarray(groups[self._parents[groups] == groups])

    def apart(self) -> scipy.sparse.csr_array:
        """Which groups have lanes that are ``apart``, as a symmetric matrix."""
        a, b = self.of_lanes()[np.concatenate([self._apart, self._apart[:, ::-1]])].T
        return scipy.sparse.csr_array((np.ones(len(a), bool), (a, b)), (len(self.sizes),) * 2)

    def exclude(self, a: Ints, b: Ints) -> NDArray[np.bool_]:
        """Whether these groups have the same number in ``exclusive``. The arguments are broadcast."""
        return np.asarray((self._marks[a] & self._marks[b]).any(axis=-1))

    def squares(self, a: Ints, b: Ints) -> Floats:
        """The squared distances of the groups ``a`` from the groups ``b``: ``[A, B]``."""
        left, right = self.means[a], self.means[b]
        # Two more columns make the product add the lengths, which saves two passes over the result.
        own_left, own_right = (np.einsum("ij,ij->i", each, each) for each in (left, right))
        left = np.column_stack([-2 * left, own_left + self.spreads[a], np.ones(len(a), np.float32)])
        right = np.column_stack([right, np.ones(len(b), np.float32), own_right + self.spreads[b]])
        return left @ right.T

    def merge(self, groups: Ints, labels: NDArray[np.integer]) -> Ints:
        """Unite the ``groups`` that have the same label. Returns the group that each is now part of."""
        _, first, labels = np.unique(labels, return_index=True, return_inverse=True)
        into, sizes = groups[first], np.bincount(labels, self.sizes[groups])
        shares = (self.sizes[groups] / sizes[labels]).astype(np.float32)
        weights = scipy.sparse.csr_array((shares, (labels, np.arange(len(groups)))))
        before = self.means[groups]
        means = weights @ before
        before -= means[labels]
        self.spreads[into] = weights @ (self.spreads[groups] + np.einsum("ij,ij->i", before, before))
        self.means[into], self.sizes[into], self._parents[groups] = means, sizes, into[labels]
        np.bitwise_or.at(self._marks, into[labels], self._marks[groups])
        return np.asarray(into[labels])

    def nearest(self, queries: Ints, targets: Ints, count: int, reach: float) -> tuple[Ints, Floats]:
        """For each of ``queries``, the ``count`` nearest other ``targets`` within ``reach``, and their distances.

        All are groups, in ascending order. The results are ``[Q, count]``, nearest first, and filled up with -1 and infinity.
        """
        found = np.full((len(queries), count), -1)
        squares = np.full(found.shape, np.inf, np.float32)
        asks, answers = np.zeros((2, len(self.sizes)), bool)
        asks[queries], answers[targets] = True, True
        largest = targets[np.argsort(-self.sizes[targets], kind="stable")[:_LARGEST]]

        def compare(a: Ints, b: Ints) -> None:
            new = self.squares(a, b)
            rows, columns = np.divmod(np.flatnonzero(new <= reach**2), len(b))
            at, other, square = np.searchsorted(queries, a)[rows], b[columns], new[rows, columns]
            better = (square < squares[at, -1]) & (a[rows] != other) & (found[at] != other[:, None]).all(axis=1)
            changed = np.unique(at[better])
            at = np.concatenate([at[better], changed.repeat(count)])
            other = np.concatenate([other[better], found[changed].ravel()])
            square = np.concatenate([square[better], squares[changed].ravel()])
            order = np.lexsort((square, at))
            best = order[np.searchsorted(at[order], changed)[:, None] + np.arange(count)]
            found[changed], squares[changed] = other[best], square[best]

        few = len(targets) <= CELL
        for start in range(0, len(queries) if len(targets) else 0, CELL):
            compare(queries[start : start + CELL], targets if few else largest)
        for seed in range(0 if few else _TREES):
            for cell in cells(self.means, np.flatnonzero(asks | answers), seed):
                if asks[cell].any() and answers[cell].any():
                    compare(cell[asks[cell]], cell[answers[cell]])
        return found, np.sqrt(squares.clip(0))
