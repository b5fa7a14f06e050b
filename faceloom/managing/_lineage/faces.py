"""Compares the people of two independent builds, whose ids say nothing about each other."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.managing._lineage.originals import UNREADABLE
from faceloom.managing._people.index import Floats
from faceloom.managing._people.lanes import have_same_embedder, read_lanes
from faceloom.managing._people.run import get_max_distance
from faceloom.shards.dataset import DatasetRecord

_PAIRS = 1 << 24
"""Distances that are in memory at a time."""


def find_lookalike_tracks(root: Path, tracks: pa.Table, other: Path, others: pa.Table) -> set[str] | None:
    """Find the ``tracks`` of ``root`` whose person looks like somebody in the tracks ``others`` of the dataset ``other``.

    Both tables have ``clip_id`` and ``person``. Returns None unless both datasets have embeddings of one network.
    """
    try:
        configs = [DatasetRecord.load(each).config for each in (root, other)]
        if not have_same_embedder(*configs):
            return None
        people, means, squares = _average_people(root, tracks)
        _, other_means, other_squares = _average_people(other, others)
    except UNREADABLE:
        return None
    if not len(means) or not len(other_means):
        return None
    # As in a build, the distance of two people is the root mean square over all pairs of their lanes.
    batches = np.array_split(means, 1 + len(means) * len(other_means) // _PAIRS)
    nearest = squares + np.concatenate([(other_squares - 2 * batch @ other_means.T).min(axis=1) for batch in batches])
    alike = people.filter(nearest <= get_max_distance(configs[0]) ** 2)
    return set(tracks["clip_id"].filter(pc.is_in(_name_people(tracks), alike)).to_pylist())


def _name_people(tracks: pa.Table) -> pa.Array:
    return pc.coalesce(tracks["person"], tracks["clip_id"]).combine_chunks()


def _average_people(root: Path, tracks: pa.Table) -> tuple[pa.Array, Floats, Floats]:
    """The P people of ``tracks``, with the mean of their embeddings, ``[P, D]``, and of their squared lengths, ``[P]``."""
    lanes = read_lanes(root)
    at = pc.index_in(lanes.rows["track"], tracks["clip_id"]).combine_chunks()
    people = _name_people(tracks).take(at.drop_null()).dictionary_encode()
    person = people.indices.to_numpy()
    embeddings = lanes.embeddings[np.asarray(at.is_valid())].astype(np.float32)
    sums = np.zeros((len(people.dictionary), embeddings.shape[1]), np.float32)
    np.add.at(sums, person, embeddings)
    sizes = np.bincount(person)
    squares = np.bincount(person, np.einsum("nd,nd->n", embeddings, embeddings))
    return people.dictionary, np.asarray(sums / sizes[:, None], np.float32), np.asarray(squares / sizes, np.float32)
