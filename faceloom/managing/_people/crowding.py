"""How near the faces of two sources must be to count as one person. The more lookalikes a face has, the nearer.

The number of strangers within a distance of a face grows like a high power of that distance. So the distance of its
nearest strangers tells within which one there is probably none.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.managing._people.doubts import SURE_LIMIT_FRACTION
from faceloom.managing._people.groups import LaneClusters
from faceloom.managing._people.index import Floats

_STRANGERS, _OF_CROWD = 4, 0.72
"""The limit is this share of the distance within which a face has so many strangers. The nearest may be its own profile."""
_POWER = 16
"""The narrowest limit falls like this root of the number of people."""


def compute_narrow_limits(groups: LaneClusters, good: NDArray[np.bool_], limit: float) -> Floats:
    """For each of N lanes, the limit between the sources of its group. Groups without a ``good`` lane are no strangers."""
    own = groups.get_lane_clusters()
    widest = SURE_LIMIT_FRACTION * limit
    people = np.unique(own[good])
    limits = np.full(len(own), widest, np.float32)
    if len(people) > _STRANGERS:
        several = people[groups.sizes[people] > 1]
        crowd = groups.find_nearest(several, people, _STRANGERS, widest / _OF_CROWD)[1][:, -1]
        # Among few people, a crowd is more often one person in several guises.
        limits[several] = np.clip(_OF_CROWD * crowd, widest * (_STRANGERS / len(people)) ** (1 / _POWER), widest)
    return np.asarray(limits[own])
