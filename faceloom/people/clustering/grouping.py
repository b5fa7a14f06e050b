"""Cluster face tracks into people, first those with a good view of the face and then the others.

Good face tracks are clustered by average linkage, up to the limit. A cluster with a good face track is *firm*, and one
without is *poor*. A poor cluster then joins the person whom it clearly shows, so it can never connect two people. The
remaining poor clusters are clustered among themselves.

:class:`FaceTrackClusters` starts with one cluster per face track. :func:`run_average_linkage` merges some of them in
place, and returns the numbers of those that remain.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Ints
from faceloom.duplicates.components import label_components
from faceloom.people.clustering.groups import FaceTrackClusters
from faceloom.people.clustering.linkage import run_average_linkage

_CLEAR_MARGIN_FRACTION = 0.05
"""A poor cluster joins a person only if the next person is further away by this fraction of the limit."""
_POOR_LIMIT_FRACTION = 0.85
"""The fraction of the limit that applies among poor clusters. It is lower because blurred faces look alike."""
_NUM_NEIGHBOURS = 4
"""The number of nearest clusters that are considered for each cluster."""
_MERGE_CHUNK = 65_536
"""The number of clusters that are merged in one step, which limits the memory."""


@dataclass(frozen=True)
class ClusterConstraints:
    """What is known about the identities of ``N`` face tracks besides their faces.

    Attributes:
        same: Pairs of face tracks that are one person, ``[P, 2]``. This overrules the other two.
        apart: Pairs of face tracks that are different people, ``[P, 2]``.
        exclusive: A number for each face track, or -1. Face tracks with the same number are different people. This
            saves listing all pairs of differently named face tracks.
    """

    same: Ints
    apart: Ints
    exclusive: Ints


def cluster_by_identity(
    embeddings: NDArray[np.floating], is_good: NDArray[np.bool_], constraints: ClusterConstraints, limit: float
) -> FaceTrackClusters:
    """Cluster ``N`` face tracks into people by their ``embeddings``, ``[N, D]``. The same input in the same order gives
    the same result.

    Args:
        is_good: A mask of the face tracks that show their face well enough to decide who is one person.
        limit: The largest distance at which two clusters are merged.
    """
    clusters = FaceTrackClusters(embeddings, constraints.apart, constraints.exclusive)
    _merge_linked_face_tracks(clusters, constraints.same)
    firm_clusters = np.unique(clusters.get_face_track_clusters()[is_good])
    poor_clusters = np.setdiff1d(clusters.get_face_track_clusters(), firm_clusters)
    _attach_poor_clusters(clusters, poor_clusters, run_average_linkage(clusters, firm_clusters, limit), limit)
    run_average_linkage(clusters, clusters.filter_remaining(poor_clusters), _POOR_LIMIT_FRACTION * limit)
    return clusters


def cluster_incrementally(
    embeddings: NDArray[np.floating],
    is_good: NDArray[np.bool_],
    constraints: ClusterConstraints,
    limit: float,
    known_person: Ints,
    needs_recheck: NDArray[np.bool_] | bool = False,
) -> FaceTrackClusters:
    """Add new face tracks to an existing clustering into people.

    The known face tracks of one person stay together. Only the people near a new face track are compared, and they may
    be merged.

    Args:
        embeddings: The embeddings of all face tracks, ``[N, D]``.
        is_good: A mask of the face tracks that show their face well enough to decide who is one person.
        limit: The largest distance at which two clusters are merged.
        known_person: The number of each face track's person so far, or -1 for a new face track.
        needs_recheck: A mask of known face tracks whose people are compared again, as if they were new.
    """
    clusters = FaceTrackClusters(embeddings, constraints.apart, constraints.exclusive)

    # Rebuild the known people. The poor face tracks of a firm person are carried along, and affect no distance until
    # the end.
    is_new = known_person < 0
    is_deciding = is_good | ~np.isin(known_person, known_person[is_good])
    is_deciding[constraints.same] = True
    core_face_tracks = np.flatnonzero(~is_new & is_deciding)
    carried_face_tracks = np.flatnonzero(~is_new & ~is_deciding)

    # A person's founder is their first core face track, to which their other face tracks are joined.
    # `assign_face_tracks` makes a face track a member without changing the cluster's mean or size.
    founder = np.full(known_person.max() + 1, len(known_person))
    np.minimum.at(founder, known_person[core_face_tracks], core_face_tracks)
    _merge_linked_face_tracks(
        clusters,
        np.concatenate(
            [constraints.same, np.column_stack([founder[known_person[core_face_tracks]], core_face_tracks])]
        ),
    )
    clusters.assign_face_tracks(carried_face_tracks, founder[known_person[carried_face_tracks]])

    def list_clusters(face_track_mask: NDArray[np.bool_]) -> Ints:
        return np.flatnonzero(np.bincount(clusters.get_face_track_clusters()[face_track_mask]))

    def add_neighbours(queries: Ints, candidates: Ints, reach: float) -> Ints:
        neighbours = clusters.find_nearest(queries, candidates[~np.isin(candidates, queries)], _NUM_NEIGHBOURS, reach)[
            0
        ]
        return np.union1d(queries, neighbours[neighbours >= 0])

    # Follow the steps of `cluster_by_identity`, but only for the new clusters and their nearest neighbours.
    firm_clusters = list_clusters(is_good)
    new_clusters = list_clusters(is_new | needs_recheck)
    poor_clusters = np.setdiff1d(list_clusters(~is_good), firm_clusters, assume_unique=True)
    changed_clusters = run_average_linkage(
        clusters, add_neighbours(new_clusters[np.isin(new_clusters, firm_clusters)], firm_clusters, limit), limit
    )
    # An old poor cluster may have been waiting for a good view of its person.
    waiting_clusters = np.intersect1d(
        poor_clusters, np.union1d(new_clusters, add_neighbours(changed_clusters, poor_clusters, limit))
    )
    _attach_poor_clusters(clusters, waiting_clusters, clusters.filter_remaining(firm_clusters), limit)
    run_average_linkage(
        clusters,
        add_neighbours(
            clusters.filter_remaining(waiting_clusters),
            clusters.filter_remaining(poor_clusters),
            _POOR_LIMIT_FRACTION * limit,
        ),
        _POOR_LIMIT_FRACTION * limit,
    )

    # Finally, count the carried face tracks in the statistics of their clusters.
    cluster_of_face_track = clusters.get_face_track_clusters()
    members = np.concatenate([np.unique(cluster_of_face_track[carried_face_tracks]), carried_face_tracks])
    merge_clusters(clusters, members, cluster_of_face_track[members])
    return clusters


def _merge_linked_face_tracks(clusters: FaceTrackClusters, pairs: Ints) -> None:
    """Merge the face tracks that ``pairs`` connect, directly or through others. Each must still be a cluster of its own."""
    linked_face_tracks = np.flatnonzero(np.bincount(pairs.ravel()))
    merge_clusters(
        clusters,
        linked_face_tracks,
        label_components(pairs[:, 0], pairs[:, 1], len(clusters.sizes))[linked_face_tracks],
    )


def _attach_poor_clusters(clusters: FaceTrackClusters, poor_clusters: Ints, people: Ints, limit: float) -> None:
    """Merge each poor cluster into the nearest of ``people``, if that is within ``limit``, clearly the nearest, and not
    ruled out by a constraint.
    """
    neighbours, distances = clusters.find_nearest(
        poor_clusters, people, _NUM_NEIGHBOURS, (1 + _CLEAR_MARGIN_FRACTION) * limit
    )
    apart = clusters.build_apart_matrix()
    target_of_cluster = np.arange(len(clusters.sizes))
    named_by_person: dict[int, list[int]] = {}

    # A cluster is exclusive with itself exactly if it has a named face track. `named_by_person` collects the named
    # clusters that each person is about to get, because the merges happen only at the end.
    has_name = clusters.are_exclusive(poor_clusters, poor_clusters)
    # Handle the closest matches first, because two faces that are seen at the same time may both match one person.
    for row in np.argsort(distances[:, 0], kind="stable")[: (distances[:, 0] <= limit).sum()].tolist():
        cluster = poor_clusters[row]

        # Rule out -1, which pads the neighbours, and the clusters that this one must stay apart from, or the people
        # whom those have joined. The slice is this cluster's row of the sparse matrix.
        barred_people = {
            -1,
            *target_of_cluster[apart.indices[apart.indptr[cluster] : apart.indptr[cluster + 1]]].tolist(),
        }
        if has_name[row]:
            barred_people.update(
                neighbour
                for neighbour in neighbours[row].tolist()
                if clusters.are_exclusive(cluster, np.array([neighbour, *named_by_person.get(neighbour, ())])).any()
            )
        choices = [
            choice
            for choice in zip(distances[row].tolist(), neighbours[row].tolist(), strict=True)
            if choice[1] not in barred_people
        ]

        # Pad the choices, so that there are always two to compare.
        (nearest, person), (second_nearest, _), *_ = *choices, (np.inf, -1), (np.inf, -1)
        if nearest <= limit and second_nearest - nearest >= _CLEAR_MARGIN_FRACTION * limit:
            target_of_cluster[cluster] = person
            if has_name[row]:
                named_by_person.setdefault(person, []).append(cluster)

    moved_clusters = poor_clusters[target_of_cluster[poor_clusters] != poor_clusters]
    members = np.concatenate([np.unique(target_of_cluster[moved_clusters]), moved_clusters])
    merge_clusters(clusters, members, target_of_cluster[members])


def merge_clusters(clusters: FaceTrackClusters, members: Ints, labels: Ints) -> None:
    """Merge the clusters ``members`` that have the same label into the first of them.

    This calls :meth:`FaceTrackClusters.merge` in chunks, so that any number of clusters takes little memory.
    """
    order = np.argsort(labels, kind="stable")
    members = members[order]
    _, first_of_label, labels = np.unique(labels[order], return_index=True, return_inverse=True)
    for start in range(0, len(members), _MERGE_CHUNK):
        positions = np.arange(start, min(start + _MERGE_CHUNK, len(members)))

        # If a label began in an earlier chunk, put its first cluster in front, so that the rest joins that one.
        if first_of_label[labels[start]] < start:
            positions = np.append(first_of_label[labels[start]], positions)
        clusters.merge(members[positions], labels[positions])
