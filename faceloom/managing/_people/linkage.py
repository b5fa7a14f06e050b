"""Average linkage in steps: the limit rises, and at each step the groups within it unite, cell by cell of the index.

Every step builds the index anew, over the groups' means. So a thousand lanes that are nearly the same soon are one point, and
do not hide the next video of their person.
"""

from copy import deepcopy
from functools import partial

import numpy as np
import scipy

from faceloom.host._counting import iter_with_progress
from faceloom.managing._people.groups import ClusterUnions, LaneClusters
from faceloom.managing._people.index import CELL, Ints, bundle_for_tasks, count_bundles, iter_kmeans_cells
from faceloom.runtime._tasks import map_tasks

_STEPS = (0.5, 0.6, 0.7, 0.75, 0.8, 0.84, 0.88, 0.91, 0.94, 0.96, 0.98)
"""Shares of the limit. Near groups must have met before far ones may unite."""
_LAST_TREES = 8
"""The number of trees with the whole limit."""
_LARGEST = 256


def run_average_linkage(groups: LaneClusters, among: Ints, limit: float) -> Ints:
    """Unite those of the groups ``among`` that are at most ``limit`` apart. Returns the groups that remain."""
    if len(among) < 2:
        return groups.filter_remaining(among)
    shares = (*_STEPS, *[1.0] * _LAST_TREES)
    for seed, share in enumerate(iter_with_progress(shares, len(shares), "round") if len(among) > CELL else shares):
        exact = len(among) <= CELL
        _link_tree(groups, among, seed, (share * limit) ** 2)
        among = groups.filter_remaining(among)
        if exact and share == 1:
            return among
    return _gather(groups, among, limit)


def _link_tree(groups: LaneClusters, among: Ints, seed: int, most: float) -> None:
    """No cell has an effect on another, so tasks give the same result as one process."""
    apart = groups.build_apart_matrix()
    tree = iter_kmeans_cells(groups.means, among, seed)
    if (tasks := count_bundles(len(among))) == 1:
        for cell in tree:
            _link_cell(groups, cell, apart, most)
        return

    def make_job(some: list[Ints]) -> tuple[LaneClusters, Ints, list[Ints]]:
        rows = np.sort(np.concatenate(some))  # in a tie, the order of the numbers decides
        return groups.copy_subset(rows, _find_barred(apart, rows).T), rows, some

    for rows, unions in map_tasks(partial(_link_cells, most), map(make_job, bundle_for_tasks(tree)), None, tasks):
        groups.apply_unions(rows, unions)


def _link_cells(most: float, job: tuple[LaneClusters, Ints, list[Ints]]) -> tuple[Ints, ClusterUnions]:
    own, rows, some = deepcopy(job)  # Ray's arrays cannot be changed
    apart = own.build_apart_matrix()
    for cell in some:
        _link_cell(own, rows.searchsorted(cell), apart, most)
    return rows, own.list_unions()


def _gather(groups: LaneClusters, among: Ints, limit: float) -> Ints:
    """Let the largest groups meet all that are near them. Their videos may fill many cells, but they are in only one."""
    largest = np.sort(among[np.argsort(-groups.sizes[among], kind="stable")[:_LARGEST]])
    near = np.setdiff1d(among[groups.find_nearest(among, largest, 1, limit)[0][:, 0] >= 0], largest)
    rows = np.union1d(largest, near)
    own = groups.copy_subset(rows, _find_barred(groups.build_apart_matrix(), rows).T)
    largest = rows.searchsorted(largest)
    for start in range(0, max(1, len(near)), CELL):
        _link_cell(
            own, np.union1d(largest, rows.searchsorted(near[start : start + CELL])), own.build_apart_matrix(), limit**2
        )
        # A group that has gone into another goes on under that one's number.
        largest = np.unique(own.get_lane_clusters()[largest])
    groups.apply_unions(rows, own.list_unions())
    return groups.filter_remaining(among)


def _find_barred(apart: scipy.sparse.csr_array, rows: Ints) -> Ints:
    """The pairs of positions in the ascending ``rows`` that are ``apart``: ``[2, P]``."""
    # Not apart[rows][:, rows], whose time grows with the number of all lanes.
    own, other = apart[rows].nonzero()
    at = np.searchsorted(rows, other).clip(max=len(rows) - 1)
    return np.array([own, at])[:, rows[at] == other]


def _link_cell(groups: LaneClusters, cell: Ints, apart: scipy.sparse.csr_array, most: float) -> None:
    """``most`` is the largest squared distance."""
    if len(cell) < 2:
        return
    squares = groups.compute_squared_distances(cell, cell)
    np.fill_diagonal(squares, np.inf)
    # A union is no nearer to anything than its nearer part. So what has no neighbour now will get none.
    near = np.flatnonzero(squares.min(axis=1) <= most)
    cell = np.sort(cell[near])
    if len(cell) < 2:
        return
    barred = _find_barred(apart, cell)
    while len(cell) > 1:
        squares = groups.compute_squared_distances(cell, cell).clip(0)
        squares[*barred] = 2 * most
        squares[groups.are_exclusive(cell[:, None], cell)] = 2 * most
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
