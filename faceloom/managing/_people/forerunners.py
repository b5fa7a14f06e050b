"""Finds what the lanes of a build with ``--reuse`` were in its origin, where another census or name has changed their ids."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.codes import factorize
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.managing._people.index import Ints
from faceloom.managing._people.lanes import have_same_embedder, read_lanes
from faceloom.managing._people.overlaps import compute_lane_durations_s, find_crossing_lanes, pair_lanes
from faceloom.shards.dataset import DatasetRecord

_COLUMNS = ["lane_id", "clip_id", "part", "source_key", "lane", "t0_s", "t1_s", "face", "person"]
_OF_LIMIT = 0.5
"""The same moments of a face are more alike than any two views of it."""
_AT_ONCE = 1 << 15


def match_earlier_lanes(renaming: SourceRenaming, old: pa.Table, new: pa.Table, limit: float) -> Ints:
    """For each of the ``new`` lanes its row in ``old``, or -1. Both have a ``person``.

    An old lane without a ``lane_id`` is nobody's forerunner. Within a person, embeddings are at most ``limit`` apart.
    """
    found = np.array(pc.index_in(new["lane_id"], old["lane_id"]).fill_null(-1), np.int64)
    if (found >= 0).all():
        return found
    old, new = (
        lanes.select(_COLUMNS).append_column("file", rows["file"].take(pc.index_in(lanes["clip_id"], rows["clip_id"])))
        for lanes, rows in ((old, renaming.old), (new, renaming.new))
    )
    found = np.where(found < 0, _match_places(old, new), found)
    left = np.flatnonzero(np.bincount(found[found >= 0], minlength=len(old)) == 0)
    lacking = np.flatnonzero(found < 0)
    own, other = _match_faces(renaming, old.take(left), new.take(lacking), _OF_LIMIT * limit)
    found[lacking[own]] = left[other]
    return found


def _match_places(old: pa.Table, new: pa.Table) -> Ints:
    """Each of two lanes must be mostly the other's person, because one analysis may have missed a cut between two people."""
    pairs = pair_lanes(new, old, "file")
    is_clear = ~find_crossing_lanes(old) & np.asarray(old["lane_id"].is_valid(), bool)
    pairs = pairs.select(is_clear[pairs.second] & ~find_crossing_lanes(new)[pairs.first])
    own = pairs.first
    other = pairs.second
    pairs = pairs.select(
        (pairs.sum_seconds(own, factorize(old["person"])[other]) > compute_lane_durations_s(new)[own] / 2)
        & (pairs.sum_seconds(other, factorize(new["person"])[own]) > compute_lane_durations_s(old)[other] / 2)
    )
    found = np.full(len(new), -1)
    best = _choose_least(pairs.first, pairs.start_ms - pairs.stop_ms)
    found[pairs.first[best]] = pairs.second[best]
    return found


def _match_faces(renaming: SourceRenaming, old: pa.Table, new: pa.Table, limit: float) -> tuple[Ints, Ints]:
    """Rows of ``new`` and ``old`` with one face at one time. It may have moved, or its file was encoded again."""
    own, other = np.hstack([pair_lanes(new, old, by, anywhere=True)[:2] for by in ("file", "source_key")])
    roots = renaming.dataset, renaming.earlier
    if not len(own) or not have_same_embedder(*(DatasetRecord.load(root).config for root in roots)):
        return own[:0], other[:0]
    faces = []
    rows = []
    apart = np.full(len(own), np.inf)
    for root, table, paired in zip(roots, (new, old), (own, other), strict=True):
        lanes = read_lanes(root, table["part"].take(paired).unique().to_pylist(), skip_damaged=True)
        at = pc.index_in(table["lane_id"], lanes.rows["lane_id"])
        faces.append(lanes.embeddings[np.asarray(at.drop_null(), np.int64)])
        rows.append(np.where(at.is_valid(), np.cumsum(at.is_valid()) - 1, -1)[paired])
        del lanes
    known = np.flatnonzero(np.minimum(*rows) >= 0)
    for start in range(0, len(known), _AT_ONCE):
        some = known[start : start + _AT_ONCE]
        apart[some] = np.linalg.norm(faces[0][rows[0][some]].astype(np.float32) - faces[1][rows[1][some]], axis=1)
    best = _choose_least(own, apart)
    best = best[apart[best] <= limit]
    return own[best], other[best]


def _choose_least(lanes: Ints, costs: np.ndarray) -> Ints:
    """For each lane, the position of its cheapest pair."""
    order = np.argsort(costs, kind="stable")
    return order[np.unique(lanes[order], return_index=True)[1]]
