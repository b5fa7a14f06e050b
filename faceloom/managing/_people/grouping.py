"""Sorts lanes into people: first those with a good view of the face, and then the others, which cannot join two people."""

from dataclasses import dataclass

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.managing._people.groups import LaneClusters
from faceloom.managing._people.index import Ints
from faceloom.managing._people.linkage import run_average_linkage

_CLEARLY = 0.05
"""A poor lane joins a person only if the next one is further away by this share of the limit."""
_AMONG_POOR = 0.85
"""The share of the limit for poor lanes among themselves. Blurred faces look alike."""
_CHOICES = 4
_MERGED_AT_ONCE = 65_536


@dataclass(frozen=True)
class ClusterConstraints:
    """What is known of N lanes besides their faces. ``same`` and ``apart`` are pairs of lanes, ``[P, 2]``.

    ``exclusive`` has a number for each lane, or -1. Lanes with the same number are different people, which saves listing
    all pairs of differently named lanes. ``same`` overrules the other two.
    """

    same: Ints
    apart: Ints
    exclusive: Ints


def cluster_by_identity(
    embeddings: NDArray[np.floating], good: NDArray[np.bool_], links: ClusterConstraints, limit: float
) -> LaneClusters:
    """The people among N lanes with ``embeddings`` ``[N, D]``. Only ``good`` lanes decide who is one person.

    The same input in the same order gives the same result.
    """
    groups = LaneClusters(embeddings, links.apart, links.exclusive)
    _connect(groups, links.same)
    firm = np.unique(groups.get_lane_clusters()[good])
    poor = np.setdiff1d(groups.get_lane_clusters(), firm)
    _attach(groups, poor, run_average_linkage(groups, firm, limit), limit)
    run_average_linkage(groups, groups.filter_remaining(poor), _AMONG_POOR * limit)
    return groups


def cluster_incrementally(
    embeddings: NDArray[np.floating],
    good: NDArray[np.bool_],
    links: ClusterConstraints,
    limit: float,
    known: Ints,
    again: NDArray[np.bool_] | bool = False,
) -> LaneClusters:
    """Like :func:`cluster_by_identity`, if most lanes have the number of a person in ``known``, and new lanes have -1.

    Known lanes of one person stay together. Only the people who are near a new lane are compared, and they may unite.
    So are the people of the lanes ``again``.
    """
    groups = LaneClusters(embeddings, links.apart, links.exclusive)
    is_new = known < 0
    decides = good | ~np.isin(known, known[good])
    decides[links.same] = True
    core = np.flatnonzero(~is_new & decides)
    carried = np.flatnonzero(~is_new & ~decides)
    founder = np.full(known.max() + 1, len(known))
    np.minimum.at(founder, known[core], core)
    _connect(groups, np.concatenate([links.same, np.column_stack([founder[known[core]], core])]))
    groups.assign_lanes(carried, founder[known[carried]])

    def list_groups(lanes: NDArray[np.bool_]) -> Ints:
        return np.flatnonzero(np.bincount(groups.get_lane_clusters()[lanes]))

    def add_near(some: Ints, among: Ints, reach: float) -> Ints:
        found = groups.find_nearest(some, among[~np.isin(among, some)], _CHOICES, reach)[0]
        return np.union1d(some, found[found >= 0])

    firm = list_groups(good)
    new = list_groups(is_new | again)
    poor = np.setdiff1d(list_groups(~good), firm, assume_unique=True)
    changed = run_average_linkage(groups, add_near(new[np.isin(new, firm)], firm, limit), limit)
    # A poor face may have waited for a good view of its person.
    waiting = np.intersect1d(poor, np.union1d(new, add_near(changed, poor, limit)))
    _attach(groups, waiting, groups.filter_remaining(firm), limit)
    run_average_linkage(
        groups,
        add_near(groups.filter_remaining(waiting), groups.filter_remaining(poor), _AMONG_POOR * limit),
        _AMONG_POOR * limit,
    )
    own = groups.get_lane_clusters()
    members = np.concatenate([np.unique(own[carried]), carried])
    merge_clusters(groups, members, own[members])
    return groups


def _connect(groups: LaneClusters, pairs: Ints) -> None:
    """Unite the single lanes that ``pairs`` connect."""
    edges = scipy.sparse.coo_array((np.ones(len(pairs), bool), tuple(pairs.T)), (len(groups.sizes),) * 2)
    linked = np.flatnonzero(np.bincount(pairs.ravel()))
    merge_clusters(groups, linked, scipy.sparse.csgraph.connected_components(edges, directed=False)[1][linked])


def _attach(groups: LaneClusters, poor: Ints, people: Ints, limit: float) -> None:
    """Let each of the groups ``poor`` join the one of ``people`` that it clearly is."""
    found, distances = groups.find_nearest(poor, people, _CHOICES, (1 + _CLEARLY) * limit)
    apart = groups.build_apart_matrix()
    joined = np.arange(len(groups.sizes))
    named: dict[int, list[int]] = {}
    has_name = groups.are_exclusive(poor, poor)
    # The nearest come first, because two that are seen at once may want the same person.
    for at in np.argsort(distances[:, 0], kind="stable")[: (distances[:, 0] <= limit).sum()].tolist():
        own = poor[at]
        barred = {-1, *joined[apart.indices[apart.indptr[own] : apart.indptr[own + 1]]].tolist()}
        if has_name[at]:
            barred.update(
                each
                for each in found[at].tolist()
                if groups.are_exclusive(own, np.array([each, *named.get(each, ())])).any()
            )
        choices = [
            each for each in zip(distances[at].tolist(), found[at].tolist(), strict=True) if each[1] not in barred
        ]
        (nearest, person), (second, _), *_ = *choices, (np.inf, -1), (np.inf, -1)
        if nearest <= limit and second - nearest >= _CLEARLY * limit:
            joined[own] = person
            if has_name[at]:
                named.setdefault(person, []).append(own)
    moved = poor[joined[poor] != poor]
    members = np.concatenate([np.unique(joined[moved]), moved])
    merge_clusters(groups, members, joined[members])


def merge_clusters(groups: LaneClusters, members: Ints, labels: Ints) -> None:
    """Like :meth:`Groups.merge`, for any number of groups in little memory. The first of each label stays."""
    order = np.argsort(labels, kind="stable")
    members = members[order]
    _, first, labels = np.unique(labels[order], return_index=True, return_inverse=True)
    for start in range(0, len(members), _MERGED_AT_ONCE):
        at = np.arange(start, min(start + _MERGED_AT_ONCE, len(members)))
        if first[labels[start]] < start:
            at = np.append(first[labels[start]], at)
        groups.merge(members[at], labels[at])
