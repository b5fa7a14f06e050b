"""Split each cluster of similar faces into parts that are surely one person each.

A *piece* is a set of a cluster's face tracks that must stay together, because they share a source or a name, or were
one person before. Pieces are merged only if their *clear* (unambiguous) face tracks are within the narrow limit from
:mod:`faceloom.people.clustering.lookalikes`.

Each resulting *part* becomes a person. Every face track lists the other parts of its cluster among its doubts, as far
as they belong to the :data:`_MAX_NAMED_PARTS` largest. A takedown follows doubts, so for such a person it finds as many
face tracks as it would without the split.
"""

from itertools import pairwise

import numpy as np
import scipy

from faceloom.array_types import Floats32, Ints
from faceloom.duplicates.components import label_components
from faceloom.people.clustering.doubts import SURE_LIMIT_FRACTION, IdentityDoubts, measure_own_cluster_distances
from faceloom.people.clustering.evidence import factorize_files
from faceloom.people.clustering.grouping import merge_clusters
from faceloom.people.clustering.groups import NO_PAIRS, FaceTrackClusters
from faceloom.people.clustering.index import CELL, bundle_for_tasks, count_bundles
from faceloom.people.clustering.linkage import run_average_linkage
from faceloom.people.face_tracks import FaceTrackEmbeddings
from faceloom.runtime.tasks import map_tasks

_SMALL_FACE_PX = 76
"""A piece counts as small if all its clear faces are less high than this."""
_SMALL_FACE_LIMIT_FRACTION = 0.85
"""The fraction of the limit that a small piece gets, because small faces look alike."""
_MAX_NAMED_PARTS = 8
"""A doubt names only this many of a cluster's largest parts. Naming all would grow with the square of their number."""


def split_clusters_strictly(
    face_tracks: FaceTrackEmbeddings,
    cluster_of_face_track: Ints,
    narrow_limits: Floats32,
    doubts: IdentityDoubts,
    same_pairs: Ints,
    known_person: Ints,
    limit: float,
) -> tuple[Ints, IdentityDoubts]:
    """Split each cluster into the people who are surely one.

    Args:
        cluster_of_face_track: The cluster of each face track, as found with the wide ``limit``.
        narrow_limits: For each face track, the narrow limit of its cluster.
        doubts: The doubts about those clusters. ``clear`` masks the face tracks that show one face well and have no other
            cluster nearly as close as their own. ``may_be`` pairs face tracks with other clusters that they may show.
        same_pairs: Pairs of face tracks that are known to be one person, ``[P, 2]``.
        known_person: The earlier person of each face track, or -1. Face tracks of a cluster that were one person stay so.

    Returns:
        The person of each face track, as the number of one of that person's face tracks, and the new doubts.
    """
    num_face_tracks = len(cluster_of_face_track)
    clear_face_tracks = np.flatnonzero(doubts.clear)

    # Form the pieces: link the face tracks that are known to be one person, and those of a cluster that share a source
    # or an earlier person.
    pairs = np.concatenate(
        [
            same_pairs,
            _pair_face_tracks_by_label(cluster_of_face_track, factorize_files(face_tracks.rows)),
            _pair_face_tracks_by_label(cluster_of_face_track, known_person),
        ]
    )
    piece_of_face_track = label_components(pairs[:, 0], pairs[:, 1], num_face_tracks)
    # Only the clear face tracks of a piece count for its distances. The others follow them.
    parts = FaceTrackClusters(face_tracks.embeddings, NO_PAIRS, np.full(num_face_tracks, -1))
    merge_clusters(parts, clear_face_tracks, piece_of_face_track[clear_face_tracks])

    # From here on, `pieces` has one clear face track for each piece that has any, which stands for it in `parts`.
    pieces = parts.filter_remaining(clear_face_tracks)
    pieces = pieces[np.argsort(cluster_of_face_track[pieces], kind="stable")]
    is_small = ~np.isin(
        piece_of_face_track[pieces],
        piece_of_face_track[doubts.clear & (face_tracks.rows["face_height_px"].to_numpy() >= _SMALL_FACE_PX)],
    )

    # The test d² + (1 - f²) L² <= L² is the same as d <= f L, for the fraction f and the narrow limit L.
    handicap = is_small * (1 - _SMALL_FACE_LIMIT_FRACTION**2) * np.square(narrow_limits[pieces])
    original_spreads = parts.spreads.copy()
    # A larger spread adds to each squared distance of the piece, which narrows its limit.
    parts.spreads[pieces] += handicap

    # Merge the pieces within each cluster, in tasks that each get some whole clusters. A cluster with one piece is
    # skipped.
    target_of_piece = np.arange(num_face_tracks)
    starts = np.flatnonzero(np.diff(cluster_of_face_track[pieces], prepend=-1, append=-1))
    bundles = map(np.concatenate, bundle_for_tasks(pieces[start:stop] for start, stop in pairwise(starts.tolist())))
    jobs = (
        (
            parts.copy_subset(bundle),
            cluster_of_face_track[bundle],
            narrow_limits[bundle],
            piece_of_face_track[bundle],
        )
        for bundle in bundles
    )
    for piece_numbers, target_pieces in map_tasks(_merge_pieces_by_cluster, jobs, None, count_bundles(len(pieces))):
        target_of_piece[piece_numbers] = target_pieces

    # Remove the handicap and carry out the merges, now including the face tracks that are not clear.
    parts.spreads = original_spreads
    members = parts.filter_remaining(np.arange(num_face_tracks))
    merge_clusters(parts, members, target_of_piece[piece_of_face_track[members]])
    person = parts.get_face_track_clusters()
    is_sure = doubts.clear & (
        measure_own_cluster_distances(face_tracks.embeddings, parts) <= SURE_LIMIT_FRACTION * limit
    )
    return person, IdentityDoubts(
        is_sure, _list_doubtful_parts(person, cluster_of_face_track, doubts.may_be), doubts.clear
    )


def _pair_face_tracks_by_label(cluster_of_face_track: Ints, label: Ints) -> Ints:
    """Return pairs, ``[P, 2]``, that connect the face tracks with the same cluster and the same ``label``. The label -1
    connects nothing.
    """
    face_tracks = np.flatnonzero(label >= 0)
    _, first_positions, key_indices = np.unique(
        label[face_tracks] * len(cluster_of_face_track) + cluster_of_face_track[face_tracks],
        return_index=True,
        return_inverse=True,
    )
    return np.column_stack([face_tracks[first_positions[key_indices]], face_tracks])


def _merge_pieces_by_cluster(job: tuple[FaceTrackClusters, Ints, Floats32, Ints]) -> tuple[Ints, Ints]:
    """Merge the pieces within each of some clusters, as one task.

    Args:
        job: A copy of the pieces' statistics, and for each piece its cluster (in ascending order), its limit and its
            number.

    Returns:
        The numbers of the pieces, and for each the number of the piece that stands for its person.
    """
    parts, cluster_of_piece, limits, piece_numbers = job
    position_sets = np.split(np.arange(len(cluster_of_piece)), np.flatnonzero(np.diff(cluster_of_piece)) + 1)
    return piece_numbers, piece_numbers[
        np.concatenate(
            [positions[_cluster_pieces(parts, positions, float(limits[positions[0]]))] for positions in position_sets]
        )
    ]


def _cluster_pieces(parts: FaceTrackClusters, positions: Ints, limit: float) -> Ints:
    """Cluster the pieces at ``positions`` by average linkage. Return, for each, the index into ``positions`` of the
    piece that stands for its person.
    """
    if len(positions) > CELL:
        subset = FaceTrackClusters(parts.means[positions], NO_PAIRS, np.full(len(positions), -1))
        subset.spreads[:] = parts.spreads[positions]
        run_average_linkage(subset, np.arange(len(positions)), limit)
        return subset.get_face_track_clusters()
    squares = scipy.spatial.distance.squareform(
        parts.compute_squared_distances(positions, positions).clip(0), checks=False
    )
    if squares.max() <= limit**2:
        return np.zeros(len(positions), np.int64)
    labels = scipy.cluster.hierarchy.fcluster(scipy.cluster.hierarchy.linkage(squares, "average"), limit**2, "distance")
    _, first_of_label, label_indices = np.unique(labels, return_index=True, return_inverse=True)
    return np.asarray(first_of_label[label_indices], np.int64)


def _list_doubtful_parts(person: Ints, cluster_of_face_track: Ints, may_be: Ints) -> Ints:
    """Return pairs of a face track and another person whom it may show, ``[P, 2]``.

    These people are the largest parts of the face track's own cluster, and of the clusters that ``may_be`` pairs it with.
    """
    # Sort the people by cluster, with the largest first, and keep the first few of each cluster.
    people, sizes = np.unique(person, return_counts=True)
    people = people[np.lexsort((-sizes, cluster_of_face_track[people]))]
    people = people[
        np.arange(len(people)) - cluster_of_face_track[people].searchsorted(cluster_of_face_track[people])
        < _MAX_NAMED_PARTS
    ]

    # The product of two sparse matrices leads from each face track through its clusters to their people.
    face_tracks, clusters = np.concatenate(
        [may_be, np.column_stack([np.arange(len(cluster_of_face_track)), cluster_of_face_track])]
    ).T
    face_track_to_cluster, cluster_to_person = (
        scipy.sparse.csr_array((np.ones(len(rows), bool), (rows, columns)), (len(cluster_of_face_track),) * 2)
        for rows, columns in ((face_tracks, clusters), (cluster_of_face_track[people], people))
    )
    pairs = np.column_stack((face_track_to_cluster @ cluster_to_person).sorted_indices().nonzero()).astype(np.int64)
    return np.asarray(pairs[person[pairs[:, 0]] != pairs[:, 1]])
