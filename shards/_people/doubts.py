"""Says of each lane whether its person is sure, and who else it may show."""

import numpy as np
from numpy.typing import NDArray

from faceloom.shards._people.groups import Groups
from faceloom.shards._people.index import Ints
from faceloom.shards._people.lanes import Lanes

_WELL_WITHIN, _REACH, _CLEARLY = 0.95, 1.12, 0.1
"""Shares of the limit: for a sure lane, for somebody whom a lane may show, and between a near and a clearly nearer person."""
_FRAGMENT = 5
"""A group with so many times fewer lanes is more often some odd views of a person than a rival."""
_RIVALS = 8
_CHUNK = 2048


def doubts(found: Lanes, good: NDArray[np.bool_], groups: Groups, limit: float) -> tuple[NDArray[np.bool_], Ints]:
    """Which of N lanes are sure, and the pairs of a lane and a group that it may show: ``[P, 2]``, by lane."""
    embeddings, own, apart = found.embeddings, groups.of_lanes(), groups.apart()
    people, number = np.unique(own, return_inverse=True)
    # A lane may be within reach of somebody whom its group as a whole is not.
    rivals = groups.nearest(people, people, _RIVALS, (_REACH + _CLEARLY) * limit)[0]
    firm = np.bincount(own[good], minlength=len(own)) > 0
    sure, pairs = np.zeros(len(own), bool), [np.zeros((0, 2), np.int64)]

    def squares(faces: NDArray[np.float32], of: Ints) -> NDArray[np.float32]:
        return np.asarray(np.square(faces - groups.means[of]).sum(axis=1) + groups.spreads[of])

    for start in range(0, len(own), _CHUNK):
        lanes = np.arange(start, min(start + _CHUNK, len(own)))
        faces, sizes = embeddings[lanes].astype(np.float32), groups.sizes[own[lanes]]
        from_own = np.sqrt(squares(faces, own[lanes]) * sizes / (sizes - 1).clip(1))  # from the other lanes
        sure[lanes] = good[lanes] & (from_own <= _WELL_WITHIN * limit)
        at, column = np.nonzero(rivals[number[lanes]] >= 0)
        if not len(at):
            continue
        lane = lanes[at]
        mine, other = own[lane], rivals[number[lane], column]
        distance = np.sqrt(squares(faces[at], other))
        unlikely = apart[mine, other] | groups.exclude(mine, other) | (_FRAGMENT * groups.sizes[other] <= sizes[at])
        as_near = np.where(sizes[at] > 1, np.minimum(from_own[at] + _CLEARLY * limit, limit), limit)
        may_be = (distance <= np.where(unlikely, as_near, _REACH * limit)) & (firm[other] | ~good[lane])
        pairs.append(np.column_stack([lane, other])[may_be])
    if len(found.mixed):
        pairs.append(_strangers(found, groups, people, limit))
    doubtful = np.unique(np.concatenate(pairs), axis=0)
    doubtful = doubtful[own[doubtful[:, 0]] != doubtful[:, 1]]
    sure[doubtful[:, 0]] = sure[found.mixed] = False
    return sure, doubtful


def _strangers(found: Lanes, groups: Groups, people: Ints, limit: float) -> Ints:
    """The pairs of a lane that seems to show somebody else in some frames, and a group who that may be."""
    count = len(people) + len(found.mixed)
    both = Groups(
        np.concatenate([groups.means[people], found.strangers]), np.zeros((0, 2), np.int64), np.full(count, -1)
    )
    both.spreads[: len(people)], both.sizes[: len(people)] = groups.spreads[people], groups.sizes[people]
    near = both.nearest(np.arange(len(people), count), np.arange(len(people)), _RIVALS, _REACH * limit)[0]
    at, column = np.nonzero(near >= 0)
    return np.column_stack([found.mixed[at], people[near[at, column]]])
