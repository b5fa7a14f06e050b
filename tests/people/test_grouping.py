"""The grouping, against SciPy's average linkage over all pairs, and on more face tracks than one cell of the index holds."""

import numpy as np
import scipy

from faceloom.people.clustering.grouping import ClusterConstraints, cluster_by_identity
from faceloom.people.clustering.groups import FaceTrackClusters
from faceloom.people.clustering.index import CELL
from tests.people.embeddings import LIMIT, pairs_in, scattered


def grouped(embeddings, same=(), apart=(), good=None):
    pairs = (np.array(each, np.int64).reshape(-1, 2) for each in (same, apart))
    links = ClusterConstraints(*pairs, np.full(len(embeddings), -1))
    good = np.ones(len(embeddings), bool) if good is None else good
    return cluster_by_identity(embeddings, good, links, LIMIT).get_face_track_clusters()


def test_it_agrees_with_average_linkage_where_people_are_hard_to_tell_apart():
    random = np.random.default_rng(0)
    centres = np.pad(random.normal(0, 0.12, (300, 12)), ((0, 0), (0, 116)))
    person = random.integers(0, 300, 3 * CELL)
    embeddings = centres[person] + scattered(random, len(person), 0.33)
    tree = scipy.cluster.hierarchy.linkage(embeddings, "average", "sqeuclidean")
    expected, found = scipy.cluster.hierarchy.fcluster(tree, LIMIT**2, "distance"), grouped(embeddings)
    assert pairs_in(expected) > 1.1 * pairs_in(person)
    assert pairs_in(expected, found) > 0.93 * max(pairs_in(expected), pairs_in(found))


def test_thousands_of_equal_face_tracks_do_not_keep_the_videos_of_a_person_apart():
    random = np.random.default_rng(1)
    videos = scattered(random, 3, 0.38).repeat(CELL + 100, axis=0)
    videos[: CELL + 100] += scattered(random, CELL + 100, 0.05)
    found = grouped(np.concatenate([videos, scattered(random, 1500, 0.9)]))
    assert len(set(found[: len(videos)])) == 1
    assert len(set(found)) == 1501


def test_links_hold_across_cells_and_for_poor_face_tracks():
    random = np.random.default_rng(2)
    person = np.arange(2400) // 2
    person[-600:] = np.arange(600)
    embeddings = scattered(random, 900, 0.9)[person] + scattered(random, len(person), 0.3)
    apart = [(0, 1), (2, 1801), (3, 1801), (4, 6)]
    found = grouped(embeddings, [(4, 6), (6, 8)], apart, good=np.arange(2400) < 1800)
    assert found[0] != found[1]
    assert found[2] == found[3] != found[1801]
    assert found[4] == found[6] == found[8]
    rest = person > 4
    assert pairs_in(found[rest]) == pairs_in(found[rest], person[rest]) == pairs_in(person[rest])


def test_the_distance_of_groups_is_that_over_all_pairs_of_their_face_tracks():
    embeddings = scattered(np.random.default_rng(3), 10, 0.5)
    groups = FaceTrackClusters(embeddings, np.zeros((0, 2), np.int64), np.full(10, -1))
    groups.merge(np.arange(10), np.array([0, 0, 0, 1, 2, 2, 2, 2, 3, 3]))
    groups.merge(np.array([0, 3, 4, 8]), np.array([0, 0, 1, 1]))
    expected = scipy.spatial.distance.cdist(embeddings[:4], embeddings[4:], "sqeuclidean").mean()
    np.testing.assert_allclose(groups.compute_squared_distances(np.array([0]), np.array([4])), expected, rtol=1e-5)


def test_the_index_finds_the_nearest_groups():
    random = np.random.default_rng(4)
    embeddings = np.tile(scattered(random, 1500, 0.8), (2, 1)) + scattered(random, 3000, 0.3)
    everybody = np.arange(3000)
    found, _ = FaceTrackClusters(embeddings, np.zeros((0, 2), np.int64), np.full(3000, -1)).find_nearest(
        everybody, everybody, 2, LIMIT
    )
    assert (found[:, 0] == (everybody + 1500) % 3000).mean() > 0.99
    assert (found[:, 1] == -1).all()
