"""Assess for each face track whether its person is certain, and who else it may show.

A *mixed* face track seems to show somebody else, a *stranger*, in some frames, as after a missed cut. A cluster's
*rivals* are the other clusters nearest to it.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Floats32, Ints
from faceloom.people.clustering.groups import FaceTrackClusters
from faceloom.people.face_tracks import FaceTrackEmbeddings

SURE_LIMIT_FRACTION = 0.95
"""A face track is sure only if its distance from the rest of its cluster is at most this fraction of the limit."""
_DOUBT_LIMIT_FACTOR = 1.12
"""A face track may show another person if that person is within this multiple of the limit."""
_CLEAR_MARGIN_FRACTION = 0.1
"""One person is clearly nearer than another if the distances differ by more than this fraction of the limit."""
_FRAGMENT_SIZE_RATIO = 5
"""A cluster with this many times fewer face tracks than another is more often a few unusual views of a person than a
real alternative.
"""
_MAX_RIVALS = 8
"""The number of nearest other clusters that are considered as alternatives."""
_CHUNK_FACE_TRACKS = 2048


class IdentityDoubts(NamedTuple):
    """The certainty of the identities of ``N`` face tracks.

    Attributes:
        is_certain: A mask of the face tracks whose person is certain.
        may_be: Pairs of a face track and another cluster that it may show, ``[P, 2]``, sorted by face track.
        clear: A mask of the face tracks that are good, are not mixed, and have no other cluster nearly as close as
            their own.
    """

    is_certain: NDArray[np.bool_]
    may_be: Ints
    clear: NDArray[np.bool_]


def find_doubts(
    face_track_embeddings: FaceTrackEmbeddings, is_good: NDArray[np.bool_], clusters: FaceTrackClusters, limit: float
) -> IdentityDoubts:
    """Find which face tracks surely belong to their cluster, and which other clusters each face track may show.

    Args:
        is_good: A mask of the good face tracks.
        limit: The distance limit with which the clusters were made.
    """
    embeddings = face_track_embeddings.embeddings
    cluster_of_face_track = clusters.get_face_track_clusters()

    # This matrix marks the pairs of clusters that are seen at the same time, and so are different people.
    # `are_exclusive` below says the same of clusters that the manifest names differently.
    apart = clusters.build_apart_matrix()
    people, person_of_face_track = np.unique(cluster_of_face_track, return_inverse=True)
    # Search a wider radius, because a face track may be within reach of somebody whom its cluster as a whole is not.
    rivals = clusters.find_nearest(people, people, _MAX_RIVALS, (_DOUBT_LIMIT_FACTOR + _CLEAR_MARGIN_FRACTION) * limit)[
        0
    ]
    has_good_face_track = np.bincount(cluster_of_face_track[is_good], minlength=len(cluster_of_face_track)) > 0
    own_distances = measure_own_cluster_distances(embeddings, clusters)
    is_clear = is_good.copy()
    pairs = [np.zeros((0, 2), np.int64)]
    for start in range(0, len(cluster_of_face_track), _CHUNK_FACE_TRACKS):
        face_tracks = np.arange(start, min(start + _CHUNK_FACE_TRACKS, len(cluster_of_face_track)))
        faces = embeddings[face_tracks].astype(np.float32)
        sizes = clusters.sizes[cluster_of_face_track[face_tracks]]

        # Pair each face track with each rival of its cluster. The lists of rivals are padded with -1.
        row, column = np.nonzero(rivals[person_of_face_track[face_tracks]] >= 0)
        if not len(row):
            continue
        face_track = face_tracks[row]
        own_cluster = cluster_of_face_track[face_track]
        rival = rivals[person_of_face_track[face_track], column]
        distance = np.sqrt(_compute_mean_squared_distances(faces[row], clusters, rival))

        # A rival that is known to be another person, or is only a fragment, counts only if it is nearly as close as the
        # face track's own cluster.
        is_unlikely = (
            apart[own_cluster, rival]
            | clusters.are_exclusive(own_cluster, rival)
            | (_FRAGMENT_SIZE_RATIO * clusters.sizes[rival] <= sizes[row])
        )

        # Up to this distance, a rival is nearly as close as the face track's own cluster. A face track that is alone
        # has no distance from its own cluster, so the limit applies.
        tie_distance = np.where(
            sizes[row] > 1, np.minimum(own_distances[face_track] + _CLEAR_MARGIN_FRACTION * limit, limit), limit
        )

        # A cluster without a good face track casts no doubt on a good face track.
        may_be = (distance <= np.where(is_unlikely, tie_distance, _DOUBT_LIMIT_FACTOR * limit)) & (
            has_good_face_track[rival] | ~is_good[face_track]
        )
        pairs.append(np.column_stack([face_track, rival])[may_be])
        is_clear[face_track[may_be & (distance <= tie_distance)]] = False
    if len(face_track_embeddings.mixed):
        pairs.append(_match_strangers(face_track_embeddings, clusters, people, limit))
    # Sort the pairs and remove duplicates. Encoded as single numbers, they sort many times faster.
    keys = np.sort(
        np.concatenate([chunk_pairs[:, 0] * len(cluster_of_face_track) + chunk_pairs[:, 1] for chunk_pairs in pairs])
    )
    doubtful_pairs = np.column_stack(np.divmod(keys[np.diff(keys, prepend=-1) > 0], len(cluster_of_face_track)))
    doubtful_pairs = doubtful_pairs[cluster_of_face_track[doubtful_pairs[:, 0]] != doubtful_pairs[:, 1]]
    is_sure = is_good & (own_distances <= SURE_LIMIT_FRACTION * limit)
    is_sure[doubtful_pairs[:, 0]] = is_sure[face_track_embeddings.mixed] = is_clear[face_track_embeddings.mixed] = False
    return IdentityDoubts(is_sure, doubtful_pairs, is_clear)


def measure_own_cluster_distances(embeddings: NDArray[np.floating], clusters: FaceTrackClusters) -> NDArray[np.float64]:
    """Return each face track's root mean square distance from the other face tracks of its cluster, or 0 if there are none.

    Args:
        embeddings: The embedding of each face track, ``[N, D]``.
    """
    cluster_of_face_track = clusters.get_face_track_clusters()
    squares = np.zeros(len(embeddings))
    for start in range(0, len(cluster_of_face_track), _CHUNK_FACE_TRACKS):
        chunk = slice(start, start + _CHUNK_FACE_TRACKS)
        squares[chunk] = _compute_mean_squared_distances(
            embeddings[chunk].astype(np.float32), clusters, cluster_of_face_track[chunk]
        )

    # The mean includes the face track's distance of 0 from itself. The factor n / (n - 1) takes that out.
    return np.asarray(
        np.sqrt(squares * clusters.sizes[cluster_of_face_track] / (clusters.sizes[cluster_of_face_track] - 1).clip(1))
    )


def _compute_mean_squared_distances(faces: Floats32, clusters: FaceTrackClusters, cluster_numbers: Ints) -> Floats32:
    """Return the mean squared distance from each of ``faces`` to the face tracks of the corresponding cluster in
    ``cluster_numbers``.
    """
    return np.asarray(
        np.square(faces - clusters.means[cluster_numbers]).sum(axis=1) + clusters.spreads[cluster_numbers]
    )


def _match_strangers(
    face_track_embeddings: FaceTrackEmbeddings, clusters: FaceTrackClusters, people: Ints, limit: float
) -> Ints:
    """Return pairs of a mixed face track and a cluster that its second face may belong to, ``[P, 2]``.

    Args:
        people: The numbers of all clusters.
    """
    # To reuse the search for neighbours, make a temporary clustering without constraints. It has a point for each real
    # cluster, followed by one for each stranger.
    num_points = len(people) + len(face_track_embeddings.mixed)
    people_and_strangers = FaceTrackClusters(
        np.concatenate([clusters.means[people], face_track_embeddings.strangers]),
        np.zeros((0, 2), np.int64),
        np.full(num_points, -1),
    )
    people_and_strangers.spreads[: len(people)] = clusters.spreads[people]
    people_and_strangers.sizes[: len(people)] = clusters.sizes[people]
    nearest = people_and_strangers.find_nearest(
        np.arange(len(people), num_points), np.arange(len(people)), _MAX_RIVALS, _DOUBT_LIMIT_FACTOR * limit
    )[0]
    row, column = np.nonzero(nearest >= 0)
    return np.column_stack([face_track_embeddings.mixed[row], people[nearest[row, column]]])
