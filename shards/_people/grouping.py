"""Sorts lanes into people: first those with a good view of the face, and then the others, which cannot join two people."""

from dataclasses import dataclass

import numpy as np
import scipy
from numpy.typing import NDArray

from faceloom.shards._people.groups import Groups
from faceloom.shards._people.index import Ints
from faceloom.shards._people.linkage import link

_CLEARLY = 0.05
"""A poor lane joins a person only if the next one is further away by this share of the limit."""
_AMONG_POOR = 0.85
"""The share of the limit for poor lanes among themselves. Blurred faces look alike."""
_CHOICES = 4
_MERGED_AT_ONCE = 65_536


@dataclass(frozen=True)
class Links:
    """What is known of N lanes besides their faces. ``same`` and ``apart`` are pairs of lanes, ``[P, 2]``.

    ``exclusive`` has a number for each lane, or -1. Lanes with the same number are different people, which saves listing
    all pairs of differently named lanes. ``same`` overrules the other two.
    """

    same: Ints
    apart: Ints
    exclusive: Ints


def sort_into_people(embeddings: NDArray[np.floating], good: NDArray[np.bool_], links: Links, limit: float) -> Groups:
    """The people among N lanes with ``embeddings`` ``[N, D]``. Only ``good`` lanes decide who is one person.

    The same input in the same order gives the same result.
    """
    groups = Groups(embeddings, links.apart, links.exclusive)
    edges = scipy.sparse.coo_array((np.ones(len(links.same), bool), tuple(links.same.T)), (len(good),) * 2)
    linked = np.unique(links.same)
    _merge(groups, linked, scipy.sparse.csgraph.connected_components(edges, directed=False)[1][linked])
    firm = np.unique(groups.of_lanes()[good])
    poor = np.setdiff1d(groups.of_lanes(), firm)
    _attach(groups, poor, link(groups, firm, limit), limit)
    link(groups, groups.remaining(poor), _AMONG_POOR * limit)
    return groups


def _attach(groups: Groups, poor: Ints, people: Ints, limit: float) -> None:
    """Let each of the groups ``poor`` join the one of ``people`` that it clearly is."""
    found, distances = groups.nearest(poor, people, _CHOICES, (1 + _CLEARLY) * limit)
    apart, joined = groups.apart(), np.arange(len(groups.sizes))
    named: dict[int, list[int]] = {}
    has_name = groups.exclude(poor, poor)
    # The nearest come first, because two that are seen at once may want the same person.
    for at in np.argsort(distances[:, 0], kind="stable")[: (distances[:, 0] <= limit).sum()].tolist():
        own = poor[at]
        barred = {-1, *joined[apart.indices[apart.indptr[own] : apart.indptr[own + 1]]].tolist()}
        if has_name[at]:
            barred.update(
                each for each in found[at].tolist() if groups.exclude(own, np.array([each, *named.get(each, ())])).any()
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
    _merge(groups, members, joined[members])


def _merge(groups: Groups, members: Ints, labels: Ints) -> None:
    """Like :meth:`Groups.merge`, for any number of groups in little memory. The first of each label stays."""
    _, first, labels = np.unique(labels, return_index=True, return_inverse=True)
    for start in range(0, len(members), _MERGED_AT_ONCE):
        at = np.arange(start, min(start + _MERGED_AT_ONCE, len(members)))
        at = np.union1d(first[labels[at]], at)
        groups.merge(members[at], labels[at])
