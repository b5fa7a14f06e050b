"""Says of each lane whether its person is sure, and who else it may show."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.managing._people.groups import LaneClusters
from faceloom.managing._people.index import Floats, Ints
from faceloom.managing._people.lanes import LaneEmbeddings

SURE_LIMIT_FRACTION, _REACH, _CLEARLY = 0.95, 1.12, 0.1
"""Shares of the limit: for a sure lane, for somebody whom a lane may show, and between a near and a clearly nearer person."""
_FRAGMENT = 5
"""A group with so many times fewer lanes is more often some odd views of a person than a rival."""
_RIVALS = 8
_CHUNK = 2048


class IdentityDoubts(NamedTuple):
    """Which of N lanes are ``sure``, and the pairs of a lane and a group that it ``may_be``: ``[P, 2]``, by lane.

    A lane is ``clear`` if it is good, has one face, and no other group is nearly as near as its own.
    """

    sure: NDArray[np.bool_]
    may_be: Ints
    clear: NDArray[np.bool_]


def find_doubts(found: LaneEmbeddings, good: NDArray[np.bool_], groups: LaneClusters, limit: float) -> IdentityDoubts:
    """Those about the lanes ``found``, which were sorted into ``groups`` with this ``limit``."""
    embeddings = found.embeddings
    own = groups.get_lane_clusters()
    apart = groups.build_apart_matrix()
    people, number = np.unique(own, return_inverse=True)
    # A lane may be within reach of somebody whom its group as a whole is not.
    rivals = groups.find_nearest(people, people, _RIVALS, (_REACH + _CLEARLY) * limit)[0]
    firm = np.bincount(own[good], minlength=len(own)) > 0
    from_own = measure_own_cluster_distances(embeddings, groups)
    clear = good.copy()
    pairs = [np.zeros((0, 2), np.int64)]
    for start in range(0, len(own), _CHUNK):
        lanes = np.arange(start, min(start + _CHUNK, len(own)))
        faces = embeddings[lanes].astype(np.float32)
        sizes = groups.sizes[own[lanes]]
        at, column = np.nonzero(rivals[number[lanes]] >= 0)
        if not len(at):
            continue
        lane = lanes[at]
        mine = own[lane]
        other = rivals[number[lane], column]
        distance = np.sqrt(_square(faces[at], groups, other))
        unlikely = (
            apart[mine, other] | groups.are_exclusive(mine, other) | (_FRAGMENT * groups.sizes[other] <= sizes[at])
        )
        as_near = np.where(sizes[at] > 1, np.minimum(from_own[lane] + _CLEARLY * limit, limit), limit)
        may_be = (distance <= np.where(unlikely, as_near, _REACH * limit)) & (firm[other] | ~good[lane])
        pairs.append(np.column_stack([lane, other])[may_be])
        clear[lane[may_be & (distance <= as_near)]] = False
    if len(found.mixed):
        pairs.append(_strangers(found, groups, people, limit))
    # As numbers, the pairs are sorted many times faster.
    keys = np.sort(np.concatenate([each[:, 0] * len(own) + each[:, 1] for each in pairs]))
    doubtful = np.column_stack(np.divmod(keys[np.diff(keys, prepend=-1) > 0], len(own)))
    doubtful = doubtful[own[doubtful[:, 0]] != doubtful[:, 1]]
    sure = good & (from_own <= SURE_LIMIT_FRACTION * limit)
    sure[doubtful[:, 0]] = sure[found.mixed] = clear[found.mixed] = False
    return IdentityDoubts(sure, doubtful, clear)


def measure_own_cluster_distances(embeddings: NDArray[np.floating], groups: LaneClusters) -> NDArray[np.float64]:
    """The distance of each of the lanes ``embeddings[N, D]`` from the other lanes of its group; 0 if there are none."""
    own = groups.get_lane_clusters()
    squares = np.zeros(len(embeddings))
    for start in range(0, len(own), _CHUNK):
        some = slice(start, start + _CHUNK)
        squares[some] = _square(embeddings[some].astype(np.float32), groups, own[some])
    return np.asarray(np.sqrt(squares * groups.sizes[own] / (groups.sizes[own] - 1).clip(1)))


def _square(faces: Floats, groups: LaneClusters, of: Ints) -> Floats:
    return np.asarray(np.square(faces - groups.means[of]).sum(axis=1) + groups.spreads[of])


def _strangers(found: LaneEmbeddings, groups: LaneClusters, people: Ints, limit: float) -> Ints:
    """The pairs of a lane that seems to show somebody else in some frames, and a group who that may be."""
    count = len(people) + len(found.mixed)
    both = LaneClusters(
        np.concatenate([groups.means[people], found.strangers]), np.zeros((0, 2), np.int64), np.full(count, -1)
    )
    both.spreads[: len(people)], both.sizes[: len(people)] = groups.spreads[people], groups.sizes[people]
    near = both.find_nearest(np.arange(len(people), count), np.arange(len(people)), _RIVALS, _REACH * limit)[0]
    at, column = np.nonzero(near >= 0)
    return np.column_stack([found.mixed[at], people[near[at, column]]])
