"""Pairs the lanes that two analyses of a video have made of one face. Their boxes, shots and pieces may differ.

Lanes are tables with ``t0_s``, ``t1_s`` and ``face``.
"""

from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.managing._people.index import Ints
from faceloom.shards._decisions.places import OVERLAP_TOLERANCE_S

_AT_ONCE = 1 << 15
_APART_MS = 1 << 32
"""Videos lie so far apart on one axis of time, so that one search serves them all."""
_MOST_GROWTH = 2


class LaneOverlaps(NamedTuple):
    """Rows of the ``first`` and the ``second`` lanes, and the time that they share: ``[P]`` each."""

    first: Ints
    second: Ints
    start_ms: Ints
    stop_ms: Ints

    def select(self, chosen: NDArray[np.bool_]) -> "LaneOverlaps":
        """Only these pairs."""
        return LaneOverlaps(*(each[chosen] for each in self))

    def sum_seconds(self, lanes: Ints, people: Ints | int = 0) -> NDArray[np.float64]:
        """For each pair, the time of all pairs that agree with it in ``lanes`` and ``people``. No moment counts twice."""
        group = np.unique((lanes << 32) + people, return_inverse=True)[1]
        order = np.lexsort((self.start_ms, group))
        start, stop = ((group * _APART_MS + each)[order] for each in (self.start_ms, self.stop_ms))
        start[1:] = np.maximum(start[1:], np.maximum.accumulate(stop)[:-1])
        return np.asarray(np.bincount(group[order], (stop - start).clip(0))[group] / 1000)


def pair_lanes(first: pa.Table, second: pa.Table, by: str, *, anywhere: bool = False) -> LaneOverlaps:
    """The lanes that agree in the column ``by``, and are seen at once: at one place, or ``anywhere``. Nulls differ."""
    videos = second[by].drop_null().unique()
    (start, stop), (starts, stops) = _lay_out(first, by, videos, -1), _lay_out(second, by, videos, -2)
    order = np.argsort(starts)
    faces = _read_faces(first)
    others = _read_faces(second)
    low = np.maximum.accumulate(stops[order]).searchsorted(start, "right")
    counts = (starts[order].searchsorted(stop) - low).clip(0)
    found = []
    for rows in np.array_split(np.arange(len(first)), len(first) // _AT_ONCE + 1):
        own = np.repeat(rows, counts[rows])
        other = order[low[own] + np.arange(len(own)) - own.searchsorted(own)]
        begin = np.maximum(start[own], starts[other])
        end = np.minimum(stop[own], stops[other])
        shorter = np.minimum(stop[own] - start[own], stops[other] - starts[other])
        meets = end - begin > np.minimum(1000 * OVERLAP_TOLERANCE_S, shorter / 2)
        meets &= anywhere or _are_at_one_place(faces[own], others[other])
        found.append(LaneOverlaps(own, other, begin % _APART_MS, end % _APART_MS).select(meets))
    return LaneOverlaps(*map(np.concatenate, zip(*found, strict=True)))


def find_crossing_lanes(lanes: pa.Table) -> NDArray[np.bool_]:
    """The ``lanes`` that share their place with another ``lane`` of their ``clip_id``, so that it does not say who is who."""
    pairs = pair_lanes(lanes, lanes, "clip_id")
    numbers = factorize(lanes["lane"])
    return np.bincount(pairs.first[numbers[pairs.first] != numbers[pairs.second]], minlength=len(lanes)) > 0


def compute_lane_durations_s(lanes: pa.Table) -> NDArray[np.float64]:
    """How long each lane lasts."""
    return np.asarray(pc.subtract(lanes["t1_s"], lanes["t0_s"]), np.float64)


def _lay_out(lanes: pa.Table, by: str, videos: pa.Array, unknown: int) -> list[Ints]:
    zero = np.asarray(pc.index_in(lanes[by], videos).fill_null(unknown), np.int64) * _APART_MS
    return [zero + np.rint(1000 * lanes[name].to_numpy().clip(0)).astype(np.int64) for name in ("t0_s", "t1_s")]


def _read_faces(lanes: pa.Table) -> NDArray[np.float32]:
    """Corners ``[N, 2, 2]``; NaN, which is at no place, without a face."""
    faces = np.full((len(lanes), 2, 2), np.nan, np.float32)
    faces[np.asarray(lanes["face"].is_valid(), bool)] = np.asarray(pc.list_flatten(lanes["face"])).reshape(-1, 2, 2)
    return faces


def _are_at_one_place(faces: NDArray[np.float32], others: NDArray[np.float32]) -> NDArray[np.bool_]:
    """As for decisions, but a small face before a large one is somebody else."""
    sides = faces[:, 1] - faces[:, 0], others[:, 1] - others[:, 0]
    smaller = np.minimum(*sides)
    apart = np.abs((faces - others).mean(axis=1))
    return np.asarray(((apart <= smaller / 2) & (np.maximum(*sides) <= _MOST_GROWTH * smaller)).all(axis=1))
