"""Compare the people of two independent builds by their face embeddings, because their person ids are unrelated.

Each face track (one face, tracked through one shot) has one embedding. A *track* is a face track that has samples, and
has the id of its first sample.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Floats32
from faceloom.lineage.originals import UNREADABLE
from faceloom.people.face_tracks import have_same_embedder, read_face_tracks
from faceloom.people.state import get_max_distance
from faceloom.shards.dataset import DatasetRecord

_MAX_PAIRS_PER_BATCH = 1 << 24
"""The approximate number of distances that are held in memory at a time."""


def find_lookalike_tracks(root: Path, tracks: pa.Table, other_root: Path, other_tracks: pa.Table) -> set[str] | None:
    """Return the ids of the tracks of one dataset whose person looks like somebody in another dataset.

    Args:
        root: The folder of the first dataset.
        tracks: Its tracks, with the column ``clip_id``, and ``person`` if its people are known.
        other_root: The folder of the other dataset.
        other_tracks: Its tracks to compare with, with the same columns.

    Returns:
        The ``clip_id`` of the matching rows of ``tracks``. None if the faces cannot be compared, because embeddings are
        missing, unreadable or from different models.
    """
    try:
        configs = [DatasetRecord.load(dataset_root).config for dataset_root in (root, other_root)]
        if not have_same_embedder(*configs):
            return None
        people, means, mean_squares = _average_embeddings(root, tracks)
        _, other_means, other_mean_squares = _average_embeddings(other_root, other_tracks)
    except UNREADABLE:
        return None
    if not len(means) or not len(other_means):
        return None

    # As in a build, the distance between two people is the root mean square over all pairs of their face tracks. Its
    # square expands to mean(|a|^2) + mean(|b|^2) - 2 mean(a) . mean(b), so the averages of each person suffice.
    batches = np.array_split(means, 1 + len(means) * len(other_means) // _MAX_PAIRS_PER_BATCH)
    nearest_squared_distances = mean_squares + np.concatenate(
        [(other_mean_squares - 2 * batch @ other_means.T).min(axis=1) for batch in batches]
    )
    lookalikes = people.filter(nearest_squared_distances <= get_max_distance(configs[0]) ** 2)
    return set(tracks["clip_id"].filter(pc.is_in(_get_person_ids(tracks), lookalikes)).to_pylist())


def _get_person_ids(tracks: pa.Table) -> pa.Array:
    """Return the person id of each track. A track without one counts as a person of its own, under its ``clip_id``."""
    people = tracks["person"] if "person" in tracks.column_names else tracks["clip_id"]
    return pc.coalesce(people, tracks["clip_id"]).combine_chunks()


def _average_embeddings(root: Path, tracks: pa.Table) -> tuple[pa.Array, Floats32, Floats32]:
    """Average the embeddings of the given tracks for each person.

    Returns:
        The ids of the P people who have an embedding, their mean embeddings ``[P, D]``, and the mean squared norms of
        their embeddings ``[P]``.
    """
    face_tracks = read_face_tracks(root)
    track_indices = pc.index_in(face_tracks.rows["track"], tracks["clip_id"]).combine_chunks()
    people = _get_person_ids(tracks).take(track_indices.drop_null()).dictionary_encode()
    person_indices = people.indices.to_numpy()
    embeddings = face_tracks.embeddings[np.asarray(track_indices.is_valid())].astype(np.float32)
    sums = np.zeros((len(people.dictionary), embeddings.shape[1]), np.float32)
    np.add.at(sums, person_indices, embeddings)
    face_track_counts = np.bincount(person_indices)
    squared_norm_sums = np.bincount(person_indices, np.einsum("nd,nd->n", embeddings, embeddings))
    return (
        people.dictionary,
        np.asarray(sums / face_track_counts[:, None], np.float32),
        np.asarray(squared_norm_sums / face_track_counts, np.float32),
    )
