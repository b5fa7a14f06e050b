"""Says of each lane whether its person is sure, and who else it may show."""

import numpy as np
from numpy.typing import NDArray

from faceloom.shards._people.groups import Groups
from faceloom.shards._people.index import Ints

_WELL_WITHIN, _REACH, _CLEARLY = 0.95, 1.12, 0.1
"""Shares of the limit: for a sure lane, for somebody whom a lane may show, and between a near and a clearly nearer person."""
_FRAGMENT = 5
"""A group with so many times fewer lanes is more often some odd views of a person than a rival."""
_RIVALS = 8
_CHUNK = 8192


def doubts(
    embeddings: NDArray[np.floating], good: NDArray[np.bool_], groups: Groups, limit: float
) -> tuple[NDArray[np.bool_], Ints]:
    """Which of N lanes are sure, and the pairs of a lane and a group that it may show: ``[P, 2]``, by lane, nearest first."""
    own, apart = groups.of_lanes(), groups.apart()
    people, number = np.unique(own, return_inverse=True)
    # A lane may be within reach of somebody whom its group as a whole is not.
    rivals = groups.nearest(people, people, _RIVALS, (_REACH + _CLEARLY) * limit)[0]
    firm = np.bincount(own[good], minlength=len(own)) > 0
    sure, pairs = np.zeros(len(own), bool), [np.zeros((0, 2), np.int64)]

    def squares(lanes: Ints, of: Ints) -> NDArray[np.float32]:
        return np.asarray(np.square(embeddings[lanes] - groups.means[of]).sum(axis=1) + groups.spreads[of])

    for start in range(0, len(own), _CHUNK):
        lanes = np.arange(start, min(start + _CHUNK, len(own)))
        sizes = groups.sizes[own[lanes]]
        from_own = np.sqrt(squares(lanes, own[lanes]) * sizes / (sizes - 1).clip(1))  # from the other lanes
        sure[lanes] = good[lanes] & (from_own <= _WELL_WITHIN * limit)
        at, column = np.nonzero(rivals[number[lanes]] >= 0)
        if not len(at):
            continue
        lane = lanes[at]
        mine, other = own[lane], rivals[number[lane], column]
        distance = np.sqrt(squares(lane, other))
        unlikely = apart[mine, other] | groups.exclude(mine, other) | (_FRAGMENT * groups.sizes[other] <= sizes[at])
        as_near = np.where(sizes[at] > 1, np.minimum(from_own[at] + _CLEARLY * limit, limit), limit)
        may_be = (distance <= np.where(unlikely, as_near, _REACH * limit)) & (firm[other] | ~good[lane])
        order = np.lexsort((distance, lane))
        pairs.append(np.column_stack([lane, other])[order[may_be[order]]])
    found = np.concatenate(pairs)
    sure[found[:, 0]] = False
    return sure, found
