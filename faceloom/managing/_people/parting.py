"""``people.strict``: parts each group of similar faces into the people who are surely one.

The lanes of a group in one source stay together. Two sources are joined only by a name, or by clear lanes within the limit
of :mod:`crowding`. The parts of a group remain each other's doubts, so a takedown finds as much as without this.
"""

from itertools import pairwise

import numpy as np
import scipy

from faceloom.managing._people.doubts import SURE_LIMIT_FRACTION, IdentityDoubts, measure_own_cluster_distances
from faceloom.managing._people.evidence import factorize_files
from faceloom.managing._people.grouping import merge_clusters
from faceloom.managing._people.groups import NO_PAIRS, LaneClusters
from faceloom.managing._people.index import CELL, Floats, Ints, bundle_for_tasks, count_bundles
from faceloom.managing._people.lanes import LaneEmbeddings
from faceloom.managing._people.linkage import run_average_linkage
from faceloom.runtime._tasks import map_tasks

_SMALL_PX, _OF_SMALL = 76, 0.85
"""Small faces look alike. A source that shows somebody only smaller than this gets this share of the limit."""
_NAMED = 8
"""Of the parts of a group, a doubt names so many of the largest. Naming all would grow with the square of their number."""


def split_clusters_strictly(
    lanes: LaneEmbeddings, group: Ints, limits: Floats, doubts: IdentityDoubts, same: Ints, known: Ints, limit: float
) -> tuple[Ints, IdentityDoubts]:
    """The person of each of N ``lanes``, as the number of one of their lanes, and the new doubts.

    Each lane has its ``group`` with the wide ``limit``, and that group's narrow one in ``limits``. ``same[P, 2]`` are lanes
    with one name. Lanes of a group that have the same number in ``known``, other than -1, were one person and stay so.
    """
    count = len(group)
    clear = np.flatnonzero(doubts.clear)
    pairs = np.concatenate([same, _pair_up(group, factorize_files(lanes.rows)), _pair_up(group, known)])
    edges = scipy.sparse.coo_array((np.ones(len(pairs), bool), tuple(pairs.T)), (count, count))
    piece = scipy.sparse.csgraph.connected_components(edges, directed=False)[1]
    # The other lanes of a piece come along, but have no say.
    parts = LaneClusters(lanes.embeddings, NO_PAIRS, np.full(count, -1))
    merge_clusters(parts, clear, piece[clear])
    pieces = parts.filter_remaining(clear)
    pieces = pieces[np.argsort(group[pieces], kind="stable")]
    is_small = ~np.isin(piece[pieces], piece[doubts.clear & (lanes.rows["face_height_px"].to_numpy() >= _SMALL_PX)])
    handicap = is_small * (1 - _OF_SMALL**2) * np.square(limits[pieces])
    spreads = parts.spreads.copy()
    parts.spreads[pieces] += handicap  # which adds to each squared distance
    joined = np.arange(count)
    starts = np.flatnonzero(np.diff(group[pieces], prepend=-1, append=-1))
    bundles = map(np.concatenate, bundle_for_tasks(pieces[start:stop] for start, stop in pairwise(starts.tolist())))
    jobs = ((parts.copy_subset(some), group[some], limits[some], piece[some]) for some in bundles)
    for own, into in map_tasks(_join_groups, jobs, None, count_bundles(len(pieces))):
        joined[own] = into
    parts.spreads = spreads
    members = parts.filter_remaining(np.arange(count))
    merge_clusters(parts, members, joined[piece[members]])
    person = parts.get_lane_clusters()
    sure = doubts.clear & (measure_own_cluster_distances(lanes.embeddings, parts) <= SURE_LIMIT_FRACTION * limit)
    return person, IdentityDoubts(sure, _name_parts(person, group, doubts.may_be), doubts.clear)


def _pair_up(group: Ints, label: Ints) -> Ints:
    """Pairs ``[P, 2]`` that connect the lanes with the same ``group`` and ``label``, unless that is -1."""
    lanes = np.flatnonzero(label >= 0)
    _, first, at = np.unique(label[lanes] * len(group) + group[lanes], return_index=True, return_inverse=True)
    return np.column_stack([lanes[first[at]], lanes])


def _join_groups(job: tuple[LaneClusters, Ints, Floats, Ints]) -> tuple[Ints, Ints]:
    """Gets N parts, with the ascending group, the limit and the piece of each. Returns the pieces, and whom they join."""
    parts, group, limits, piece = job
    sets = np.split(np.arange(len(group)), np.flatnonzero(np.diff(group)) + 1)
    return piece, piece[np.concatenate([some[_join(parts, some, float(limits[some[0]]))] for some in sets])]


def _join(parts: LaneClusters, some: Ints, limit: float) -> Ints:
    """Average linkage of ``some`` parts. For each, the position of the one that stands for its person."""
    if len(some) > CELL:
        own = LaneClusters(parts.means[some], NO_PAIRS, np.full(len(some), -1))
        own.spreads[:] = parts.spreads[some]
        run_average_linkage(own, np.arange(len(some)), limit)
        return own.get_lane_clusters()
    squares = scipy.spatial.distance.squareform(parts.compute_squared_distances(some, some).clip(0), checks=False)
    if squares.max() <= limit**2:
        return np.zeros(len(some), np.int64)
    labels = scipy.cluster.hierarchy.fcluster(scipy.cluster.hierarchy.linkage(squares, "average"), limit**2, "distance")
    _, first, at = np.unique(labels, return_index=True, return_inverse=True)
    return np.asarray(first[at], np.int64)


def _name_parts(person: Ints, group: Ints, may_be: Ints) -> Ints:
    """The pairs of a lane and a person whom it may show: the parts of its own group, and of the groups that it ``may_be``."""
    people, sizes = np.unique(person, return_counts=True)
    people = people[np.lexsort((-sizes, group[people]))]
    people = people[np.arange(len(people)) - group[people].searchsorted(group[people]) < _NAMED]
    lanes, groups = np.concatenate([may_be, np.column_stack([np.arange(len(group)), group])]).T
    near, parts = (
        scipy.sparse.csr_array((np.ones(len(rows), bool), (rows, columns)), (len(group),) * 2)
        for rows, columns in ((lanes, groups), (group[people], people))
    )
    pairs = np.column_stack((near @ parts).sorted_indices().nonzero()).astype(np.int64)
    return np.asarray(pairs[person[pairs[:, 0]] != pairs[:, 1]])
