"""Made-up face embeddings at known distances, and the people that are found in them."""

from collections import defaultdict

import numpy as np

from faceloom.people.step import find_people
from faceloom.shards.side_tables.people import read_people
from tests.shards.embedded import Seen, embedded_dataset, video

LIMIT = 0.45


def scattered(random, count, apart):
    """Points of which two are about so far ``apart``."""
    return random.normal(0, apart / 16, (count, 128))


def pairs_in(*labels):
    counts = np.unique(np.column_stack(labels), axis=0, return_counts=True)[1]
    return (counts * (counts - 1) // 2).sum()


def found(root, *videos, reused=None, **settings):
    """The rows by source, second and face track, such as ``talk 6 0``."""
    find_people(embedded_dataset(root, *videos, **settings), reused=[reused] if reused else [])
    return rows_of(root)


def rows_of(root):
    return {f"{row['source_key']} {row['t0_s']:.0f} {row['lane']}": row for row in read_people(root).to_pylist()}


def people(rows):
    face_tracks = defaultdict(list)
    for name, row in sorted(rows.items()):
        face_tracks[row["person"]].append(name)
    return sorted(face_tracks.values())


def at(x, y=0.0):
    """An embedding with known distances from others. The limit is 0.45."""
    return np.array([x, y, *[0.0] * 126])


def singles(prefix, *places, **how):
    return [video(f"{prefix}{number}", Seen(at(*np.atleast_1d(x)), **how)) for number, x in enumerate(places)]
