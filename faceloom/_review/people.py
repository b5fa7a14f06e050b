"""Who is in a dataset, and in which of its clips."""

import secrets
from collections import Counter
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._review.clips import ReviewClips
from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import FaceSpan
from faceloom.shards._decisions.places import FaceSpanIndex, RowIndices, get_face_span

_BORDER_S = 0.25
"""Lanes on both sides of the border between two pieces of a source are no further apart."""


class ReviewPeople:
    """``lanes`` is ``people.parquet``. ``ids`` and ``names`` have a row for each person.

    ``of_lane`` and ``of_clip`` are rows of those; -1 where it is not known. Row numbers hold within one ``edition``.
    """

    def __init__(self, stored: pa.Table, clips: ReviewClips) -> None:
        self.stored = stored
        """With the replaced lanes, by which a decision may give a person."""
        self.lanes = clips.replaced.drop_replaced(self.stored)
        self._clips = clips
        self.edition = secrets.token_hex(4)
        coded = self.lanes["person"].combine_chunks().dictionary_encode()
        self.ids = coded.dictionary
        self.of_lane = np.asarray(coded.indices, np.intp)
        # People are numbered by their first appearance.
        firsts = np.maximum.accumulate(self.of_lane).searchsorted(np.arange(len(self.ids)))
        self.names = self.lanes["person_name"].take(firsts).combine_chunks()
        self._lane_s = np.asarray(pc.subtract(self.lanes["t1_s"], self.lanes["t0_s"]))
        self.seen_s = np.bincount(self.of_lane, self._lane_s, len(self.ids))

    @cached_property
    def clip_person_rows(self) -> RowIndices:
        """``[N]``."""
        return np.append(self.of_lane, [-1])[self.find_lanes(self._clips.samples["track"])]

    def find_lanes(self, tracks: pa.ChunkedArray) -> RowIndices:
        """The row of the lane of each of ``tracks``, or -1."""
        known = self.lanes["track"]
        rows = np.arange(len(self.lanes))
        if len(tracks) < len(known):  # hashing all lanes would take much longer
            rows = np.flatnonzero(pc.is_in(known, tracks))
            known = known.take(rows)
        return np.append(rows, [-1])[np.asarray(pc.index_in(tracks, known).fill_null(-1), np.intp)]

    @cached_property
    def places(self) -> FaceSpanIndex:
        """The index of the lanes."""
        return FaceSpanIndex(self.lanes)

    @cached_property
    def doubts(self) -> RowIndices:
        """``[M, 2]``: for each doubt of a lane, the two people who may be one, in both orders."""
        may_be = self.lanes["may_be"].combine_chunks()
        other = pc.index_in(pc.list_flatten(may_be), self.ids)
        own = self.of_lane[np.asarray(pc.list_parent_indices(may_be).filter(other.is_valid()))]
        pairs = np.column_stack([own, np.asarray(other.drop_null(), np.intp)])
        return np.concatenate([pairs, pairs[:, ::-1]])

    def find_row(self, person: str) -> int:
        """Raises :class:`UserError` if there is nobody with this id."""
        row: int = pc.index(self.ids, person).as_py()
        if row < 0:
            raise UserError(f"there is no person {person} any more; reload the page")
        return row

    def find_lane_row(self, lane_id: str) -> int:
        """Raises :class:`UserError` if there is no such lane."""
        row: int = pc.index(self.lanes["lane_id"], lane_id).as_py()
        if row < 0:
            raise UserError("this face is no longer in the dataset; reload the page")
        return row

    def get_lane(self, row: int) -> dict[str, Any]:
        """That row of the lanes."""
        return dict(self.lanes.slice(row, 1).to_pylist()[0])

    def find_person_lanes(self, person: int) -> RowIndices:
        """The lanes of a person, from the most typical to the most doubtful."""
        rows = np.flatnonzero(self.of_lane == person)
        own = self.lanes.select(["sure", "track"]).take(rows)
        return rows[np.lexsort((-self._lane_s[rows], np.asarray(own["track"].is_null()), ~np.asarray(own["sure"])))]

    def get_label(self, person: int) -> str:
        """The name, or else the id."""
        return str(self.names[person].as_py() or self.ids[person].as_py())

    def count_clips_per_person(self, clips: NDArray[np.bool_]) -> RowIndices:
        """``[P]``: how many of the ``clips``, a flag for each sample, show each person."""
        return np.bincount(self.clip_person_rows[clips & (self.clip_person_rows >= 0)], minlength=len(self.ids))

    def align_counts(self, counts: Counter[str]) -> RowIndices:
        """``[P]``: the ``counts`` of their ids."""
        return np.array([counts[person] for person in self.ids.to_pylist()], np.intp)

    def broadcast_to_clips(self, values: pa.Array) -> pa.Array:
        """For each sample, the one of ``values[P]`` that its person has, or null."""
        return values.take(pa.array(self.clip_person_rows, mask=self.clip_person_rows < 0))

    def find_shot_spans(self, row: int) -> list[FaceSpan]:
        """Where the shot of the sample ``row`` lies, with everybody in it."""
        samples = self._clips.samples
        if (lane := int(self.find_lanes(samples["track"][row : row + 1])[0])) >= 0 and samples["t0_s"][row].is_valid:
            own = self.get_lane(lane)
            span = {
                "t0_s": self._find_boundary_lane(lane, "t0_s")["t0_s"],
                "t1_s": self._find_boundary_lane(lane, "t1_s")["t1_s"],
            }
            return [get_face_span(own | span | {"face": None})]
        track = samples.filter(pc.equal(samples["track"], samples["track"][row]))
        if track["t0_s"].null_count:
            return [get_face_span(each, each["clip_id"]) for each in track.to_pylist()]
        span = {"t0_s": pc.min(track["t0_s"]).as_py(), "t1_s": pc.max(track["t1_s"]).as_py()}
        return [get_face_span(track.slice(0, 1).to_pylist()[0] | span | {"face": None})]

    def _find_boundary_lane(self, row: int, end: str) -> dict[str, Any]:
        """The lane at this ``end`` of the shot of the lane ``row``. A shot goes on in the next piece of a long source."""
        start = {"t0_s": "t1_s", "t1_s": "t0_s"}[end]
        passed = set()
        lane = self.get_lane(row)
        while True:
            passed.add(lane["clip_id"])
            around = get_face_span(lane | {"t0_s": lane[end] - 1, "t1_s": lane[end] + 1})
            following = [
                each
                for each in self.lanes.take(self.places.find_overlapping(around)).to_pylist()
                if each["clip_id"] not in passed
                and each["person"] == lane["person"]
                and abs(each[start] - lane[end]) < _BORDER_S
            ]
            if not following:
                return lane
            lane = following[0]
