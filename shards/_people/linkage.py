"""Average linkage in steps: the limit rises, and at each step the groups within it unite, cell by cell of the index.

Every step builds the index anew, over the groups' means. So a thousand lanes that are nearly the same soon are one point, and
do not hide the next video of their person.
"""

import numpy as np
import scipy

from faceloom.host._counting import counting
from faceloom.shards._people.groups import Groups
from faceloom.shards._people.index import CELL, Ints, cells

_STEPS = (0.5, 0.6, 0.7, 0.75, 0.8, 0.84, 0.88, 0.91, 0.94, 0.96, 0.98)
"""Shares of the limit. Near groups must have met before far ones may unite."""
_LAST_TREES = 8
"""The number of trees with the whole limit."""
_LARGEST = 256


def link(groups: Groups, among: Ints, limit: float) -> Ints:
    """Unite those of the groups ``among`` that are at most ``limit`` apart. Returns the groups that remain."""
    shares = (*_STEPS, *[1.0] * _LAST_TREES)
    for seed, share in enumerate(counting(shares, len(shares), "round") if len(among) > CELL else shares):
        apart, exact = groups.apart(), len(among) <= CELL
        for cell in cells(groups.means, among, seed):
            _link_cell(groups, cell, apart, (share * limit) ** 2)
        among = groups.remaining(among)
        if exact and share == 1:
            return among
    return _gather(groups, among, limit)


def _gather(groups: Groups, among: Ints, limit: float) -> Ints:
    """Let the largest groups meet all that are near them. Their videos may fill many cells, but they are in only one."""
    largest = np.sort(among[np.argsort(-groups.sizes[among], kind="stable")[:_LARGEST]])
    found, apart = groups.nearest(among, largest, 1, limit)[0][:, 0], groups.apart()
    near = np.setdiff1d(among[found >= 0], largest)
    for start in range(0, max(1, len(near)), CELL):
        _link_cell(groups, np.union1d(largest, near[start : start + CELL]), apart, limit**2)
        # A group that has gone into another goes on under that one's number.
        largest, apart = np.unique(groups.of_lanes()[largest]), groups.apart()
    return groups.remaining(among)


def _link_cell(groups: Groups, cell: Ints, apart: scipy.sparse.csr_array, most: float) -> None:
    """``most`` is the largest squared distance."""
    if len(cell) < 2:
        return
    squares = groups.squares(cell, cell)
    np.fill_diagonal(squares, np.inf)
    # A union is no nearer to anything than its nearer part. So what has no neighbour now will get none.
    near = np.flatnonzero(squares.min(axis=1) <= most)
    cell = np.sort(cell[near])
    if len(cell) < 2:
        return
    # Not apart[cell][:, cell], whose time grows with the number of all lanes.
    own, other = apart[cell].nonzero()
    at = np.searchsorted(cell, other).clip(max=len(cell) - 1)
    barred = np.array([own, at])[:, cell[at] == other]
    while len(cell) > 1:
        squares = groups.squares(cell, cell).clip(0)
        squares[*barred] = 2 * most
        squares[groups.exclude(cell[:, None], cell)] = 2 * most
        # Complete linkage needs no sizes, and never unites what average linkage or a barred pair forbids.
        tree = scipy.cluster.hierarchy.linkage(scipy.spatial.distance.squareform(squares, checks=False), "complete")
        if not len(joins := tree[tree[:, 2] <= most, :2].astype(int)):
            return
        labels = np.arange(len(cell) + len(joins))
        labels[joins] = labels[len(cell) :, None].copy()
        while (labels[labels] != labels).any():
            labels = labels[labels]
        cell, now = np.unique(groups.merge(cell, labels[: len(cell)]), return_inverse=True)
        barred = now[barred]
