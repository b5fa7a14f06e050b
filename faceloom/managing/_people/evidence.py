"""What tells people apart besides their faces: names, being seen at once, and how well a face is seen."""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.managing._people.grouping import ClusterConstraints
from faceloom.managing._people.index import Ints
from faceloom.managing._people.lanes import REPLACED_IN_COLUMN, LaneEmbeddings
from faceloom.shards._format.photos import PHOTO_DURATION_S

_LEAST_FRAMES = 2
_LEAST_PX = 48
_MOST_TURN_DEG = 45
_AT_ONCE_S = 1.0
"""A lane reaches a little beyond its face. So the two lanes of somebody who has moved may overlap for less than this."""
_DOUBLE = 0.6
"""Faces that are seen at once and within this share of the limit are more likely a person and their picture on a screen."""
_CHUNK = 65_536


def collect_identity_evidence(lanes: LaneEmbeddings, limit: float) -> tuple[NDArray[np.bool_], ClusterConstraints]:
    """Which ``lanes`` are good enough to decide who is one person, and what is known of them."""
    rows = lanes.rows
    frames, height, turn, aside = (rows[name].to_numpy() for name in ("frames", "face_height_px", "turn_deg", "aside"))
    lasts = (frames >= _LEAST_FRAMES) | (rows["t1_s"].to_numpy() == PHOTO_DURATION_S)
    good = lasts & (height >= _LEAST_PX) & (np.abs(turn) <= _MOST_TURN_DEG) & ~aside
    apart = seen_at_once(rows)
    double = np.zeros(len(apart), bool)
    for start in range(0, len(apart), _CHUNK):
        a, b = lanes.embeddings[apart[start : start + _CHUNK].T].astype(np.float32)
        double[start : start + _CHUNK] = np.linalg.norm(a - b, axis=1) <= _DOUBLE * limit
    # Somebody who sits still may be taken for a poster, so the faces must agree, too.
    pictured = double & aside[apart].any(axis=1)
    # Any other double stays another person. But as a good lane, it would draw half of the person's lanes to its side.
    a, b = apart[double & ~pictured].T
    good[np.where(height[a] < height[b], a, b)] = False
    apart = apart[~pictured]
    names = factorize(get_listed_names(rows))
    named = np.flatnonzero(names >= 0)
    first = named[np.unique(names[named], return_index=True)[1]]
    corpus = np.full(len(rows), -1)
    corpus[named] = factorize(rows["dataset"].take(named))
    same = np.concatenate([np.column_stack([first[names[named]], named]), _find_twins(lanes)])
    return good, ClusterConstraints(same, apart, corpus)


def _find_twins(lanes: LaneEmbeddings) -> Ints:
    """The pairs, ``[P, 2]``, that are one lane before and after its clip was decided again, as for a reviewer's cut."""
    rows = lanes.rows
    first = dict[tuple[object, ...], int]()
    pairs = []
    if REPLACED_IN_COLUMN in rows.column_names:
        revised = rows["source_key"].filter(pc.greater(rows[REPLACED_IN_COLUMN], 0))
        numbers = np.flatnonzero(is_revised := pc.is_in(rows["source_key"], revised))
        places = rows.select(["dataset", "source_key", "lane", "t0_s"]).filter(is_revised).to_pylist()
        for at, place in zip(numbers.tolist(), places, strict=True):
            if (twin := first.setdefault((*place.values(), lanes.embeddings[at].tobytes()), at)) != at:
                pairs.append((twin, at))
    return np.array(pairs, np.int64).reshape(-1, 2)


def get_listed_names(rows: pa.Table) -> pa.ChunkedArray:
    """The name that the user's list gives each lane, as in ``person_name``; mostly null."""
    return pc.binary_join_element_wise(rows["dataset"], rows["person_id"], "/")


def factorize_files(rows: pa.Table) -> Ints:
    """A number for each lane, which is the same within one version of a source."""
    names = (name for name in ("dataset", "source_key", REPLACED_IN_COLUMN) if name in rows.column_names)
    return factorize(pc.binary_join_element_wise(*(rows[name].cast(pa.string()) for name in names), "\0"))


def seen_at_once(rows: pa.Table) -> Ints:
    """The pairs of lanes, ``[P, 2]``, that a source shows at the same time in different places."""
    placed = np.flatnonzero(pc.is_valid(rows["face"]))
    source = factorize_files(rows)[placed]
    rows = rows.select(["t0_s", "t1_s", "face"]).take(placed)
    t0_s = rows["t0_s"].to_numpy()
    t1_s = rows["t1_s"].to_numpy()
    t1_s = np.where(t1_s == PHOTO_DURATION_S, _AT_ONCE_S, t1_s)
    boxes = pc.list_flatten(rows["face"]).to_numpy().reshape(-1, 2, 2)
    centres = boxes.mean(axis=1)
    halves = (boxes[:, 1] - boxes[:, 0]) / 2
    order = np.lexsort((t0_s, source))
    pairs = [np.zeros((0, 2), np.int64)]
    at = np.arange(len(order))
    step = 1
    while len(at := at[at + step < len(order)]):
        a = order[at]
        b = order[at + step]
        going_on = (source[a] == source[b]) & (t0_s[b] + _AT_ONCE_S <= t1_s[a])
        # Clips of a list may overlap, and then have the same face twice.
        elsewhere = (np.abs(centres[a] - centres[b]) > np.minimum(halves[a], halves[b])).any(axis=1)
        pairs.append(np.column_stack([a, b])[going_on & elsewhere & (t0_s[b] + _AT_ONCE_S <= t1_s[b])])
        at = at[going_on]
        step = step + 1
    return placed[np.concatenate(pairs)]
