"""Compute how close the faces in two sources must be to count as one person. The more lookalikes a face has, the closer.

The number of strangers within some distance of a face grows like a high power of that distance. So the distance to its
nearest strangers predicts a radius within which there is probably none.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Floats32
from faceloom.people.clustering.doubts import SURE_LIMIT_FRACTION
from faceloom.people.clustering.groups import FaceTrackClusters

_NUM_STRANGERS = 4
"""The number of nearest other clusters whose distance is measured. One would not do, because the nearest may be the
same person in profile.
"""
_CROWD_RADIUS_FRACTION = 0.72
"""The limit is this fraction of the distance within which a cluster has :data:`_NUM_STRANGERS` others."""
_CROWD_EXPONENT = 16
"""Among ``n`` people, a limit is never narrowed by more than the factor
``(_NUM_STRANGERS / n) ** (1 / _CROWD_EXPONENT)``.
"""


def compute_narrow_limits(clusters: FaceTrackClusters, is_good: NDArray[np.bool_], limit: float) -> Floats32:
    """Return, for each face track, the distance limit for joining two sources within its cluster.

    The limit is at most :data:`SURE_LIMIT_FRACTION` of ``limit``, the distance up to which a face track counts as
    surely belonging to its cluster. It is less for a cluster with many others nearby.

    Args:
        clusters: The face tracks, clustered by their face embeddings. A cluster has the number of one of its face tracks.
        is_good: A mask of the good face tracks. A cluster without one does not count as a stranger.
        limit: The distance limit with which the clusters were made.
    """
    cluster_of_face_track = clusters.get_face_track_clusters()
    max_limit = SURE_LIMIT_FRACTION * limit
    people = np.unique(cluster_of_face_track[is_good])
    limits = np.full(len(cluster_of_face_track), max_limit, np.float32)
    if len(people) > _NUM_STRANGERS:
        # A cluster with a single face track has nothing to join. For each other one, take the distance of the farthest
        # of its nearest strangers, which is infinite if too few are near enough to narrow the limit.
        multi_face_track_people = people[clusters.sizes[people] > 1]
        crowd_radii = clusters.find_nearest(
            multi_face_track_people, people, _NUM_STRANGERS, max_limit / _CROWD_RADIUS_FRACTION
        )[1][:, -1]
        # Keep a lower bound. In a dataset with few people, the clusters near a face are more likely other views of the
        # same person than lookalikes, and should not narrow the limit much.
        limits[multi_face_track_people] = np.clip(
            _CROWD_RADIUS_FRACTION * crowd_radii,
            max_limit * (_NUM_STRANGERS / len(people)) ** (1 / _CROWD_EXPONENT),
            max_limit,
        )
    return np.asarray(limits[cluster_of_face_track])
