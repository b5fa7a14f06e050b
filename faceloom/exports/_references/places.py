"""Numbers the people, videos and shots of a dataset's samples. The same number means that they must count as the same."""

from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import scipy
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.shards._format.tracks import get_track_ids

Int64Array = NDArray[np.int64]
PEOPLE_COLUMNS = ["clip_id", "dataset", "source_key", "t0_s", "t1_s", "track", "person", "sure"]
_SEAM_S = 0.5
"""A shot goes on in the next piece of its source, if that has a face so soon."""
_AT_ONCE_S = 0.1
"""Lanes that share more time are in one shot."""


@dataclass(frozen=True)
class SampleGroupIds:
    """A number of each kind for each sample. A shot lies in one video."""

    person: Int64Array
    video: Int64Array
    shot: Int64Array
    source: Int64Array


def compute_group_ids(samples: pa.Table, people: pa.Table, copies: pa.Table) -> SampleGroupIds:
    """Those of these rows of the ledger. A track that is not sure is a person of its own, and so is a sample without one.

    Sources are one video if they share footage or an audio file. Copies of a shot are that shot.
    """
    tracks = get_track_ids(samples)
    lane = pc.index_in(tracks, people["track"].combine_chunks())
    alone = pc.coalesce(samples["track"], samples["clip_id"])
    person = pc.if_else(people["sure"].take(lane).fill_null(False), people["person"].take(lane), alone)
    footage = copies["footage"].take(pc.index_in(tracks, copies["track"].combine_chunks()))
    source = _source_names(samples)
    shot = pa.array(_shots(people)).take(lane)
    video = _joined(source, footage, samples["audio_path"])
    return SampleGroupIds(factorize(person), video, _joined(tracks, shot, footage), factorize(source))


def _source_names(rows: pa.Table) -> pa.ChunkedArray:
    return pc.binary_join_element_wise(rows["dataset"], rows["source_key"], "\0")


def _joined(*keys: pa.Array | pa.ChunkedArray) -> Int64Array:
    """Equal numbers for rows that are connected by equal values in any of ``keys``. Null connects nothing."""
    count = len(keys[0])
    nodes = np.array([factorize(key) for key in keys])
    key, row = np.nonzero(nodes >= 0)
    size = count * (len(keys) + 1)
    edges = scipy.sparse.coo_array((np.ones(len(row), bool), (row, (key + 1) * count + nodes[key, row])), (size, size))
    return np.asarray(scipy.sparse.csgraph.connected_components(edges, directed=False)[1][:count], np.int64)


def _shots(people: pa.Table) -> Int64Array:
    """The shot of each lane. All lanes count, because a long shot may pass through a piece without samples."""
    sources = factorize(_source_names(people))
    clips = factorize(people["clip_id"])
    starts_s = people["t0_s"].to_numpy()
    ends_s = people["t1_s"].to_numpy()
    shots, last = np.zeros(len(people), np.int64), -1  # the lane of this shot that ends last
    for lane in np.lexsort((starts_s, sources)):
        most_s = -_AT_ONCE_S if clips[lane] == clips[last] else _SEAM_S
        goes_on = last >= 0 and sources[lane] == sources[last] and starts_s[lane] - ends_s[last] <= most_s
        shots[lane] = shots[last] if goes_on else lane
        if not goes_on or ends_s[lane] > ends_s[last]:
            last = lane
    return shots
