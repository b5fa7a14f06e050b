"""Index the people of a dataset, and relate them to their face tracks and samples.

A sample's ``track`` column links it to its face track. A long video is processed in segments, so one shot can have
consecutive face tracks in several segments.

A face track has the ``clip_id`` of its video or segment, and its ``track`` is null if it gave no sample. It is ``sure``
if it clearly shows its person, and ``may_be`` lists the other people whom it may show.

In shapes, N is the number of samples and P the number of people.
"""

import secrets
from collections import Counter
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.record_types import Stretch
from faceloom.review.samples import ReviewSamples
from faceloom.shards.decisions.decisions import FaceSpan
from faceloom.shards.decisions.places import FaceSpanIndex, RowIndices, get_face_span

_MAX_SEGMENT_GAP_S = 0.25
"""A face track counts as continuing another across the border between two segments if their ends are less than this far
apart.
"""


class ReviewPeople:
    """The people of a dataset and their face tracks. Both are identified by row numbers, which hold within one ``edition``.

    Attributes:
        face_tracks: The rows of ``people.parquet``, without the face tracks that were replaced when their footage was
            processed again.
        edition: A random token that identifies this object's numbering.
        ids: The id of each person, ``[P]``.
        names: The name of each person, or null, ``[P]``.
        of_face_track: For each face track, the row of its person.
        seen_s: The total duration of each person's face tracks in seconds, ``[P]``.
    """

    def __init__(self, stored: pa.Table, samples: ReviewSamples) -> None:
        self.stored = stored
        """All rows of ``people.parquet``, including the replaced face tracks, by which a decision may identify a person."""
        self.face_tracks = samples.replaced.drop_replaced(self.stored)
        self._samples = samples
        self.edition = secrets.token_hex(4)
        encoded_people = self.face_tracks["person"].combine_chunks().dictionary_encode()
        self.ids = encoded_people.dictionary
        self.of_face_track = np.asarray(encoded_people.indices, np.intp)
        # People are numbered by their first appearance, so the running maximum reaches each number at that person's
        # first face track.
        first_face_track_rows = np.maximum.accumulate(self.of_face_track).searchsorted(np.arange(len(self.ids)))
        self.names = self.face_tracks["person_name"].take(first_face_track_rows).combine_chunks()
        self._face_track_durations_s = np.asarray(pc.subtract(self.face_tracks["t1_s"], self.face_tracks["t0_s"]))
        self.seen_s = np.bincount(self.of_face_track, self._face_track_durations_s, len(self.ids))

    @cached_property
    def sample_person_rows(self) -> RowIndices:
        """For each sample, the row of its person, or -1 if that is unknown, ``[N]``."""
        return np.append(self.of_face_track, [-1])[self.find_face_tracks(self._samples.spans["track"])]

    def find_face_tracks(self, tracks: pa.ChunkedArray) -> RowIndices:
        """Return the row in :attr:`face_tracks` for each of these track ids, or -1 if no face track has it."""
        track_of_face_track = self.face_tracks["track"]
        rows = np.arange(len(self.face_tracks))
        if len(tracks) < len(
            track_of_face_track
        ):  # Filter first, because hashing all face tracks would take much longer.
            rows = np.flatnonzero(pc.is_in(track_of_face_track, tracks))
            track_of_face_track = track_of_face_track.take(rows)

        # An unknown track gets the index -1, which selects the appended -1.
        return np.append(rows, [-1])[np.asarray(pc.index_in(tracks, track_of_face_track).fill_null(-1), np.intp)]

    @cached_property
    def places(self) -> FaceSpanIndex:
        """An index that finds the rows of :attr:`face_tracks` by source, time and face position."""
        return FaceSpanIndex(self.face_tracks)

    @cached_property
    def doubts(self) -> RowIndices:
        """The pairs of rows of people who may be the same person, ``[M, 2]``.

        Each entry in a face track's ``may_be`` list gives a pair in both orders, so a pair can occur many times.
        """
        may_be = self.face_tracks["may_be"].combine_chunks()
        other_rows = pc.index_in(pc.list_flatten(may_be), self.ids)
        owner_rows = self.of_face_track[np.asarray(pc.list_parent_indices(may_be).filter(other_rows.is_valid()))]
        pairs = np.column_stack([owner_rows, np.asarray(other_rows.drop_null(), np.intp)])
        return np.concatenate([pairs, pairs[:, ::-1]])

    def find_row(self, person_id: str) -> int:
        """Return the row of the person with this id. Raise :class:`UserError` if there is no such person."""
        row: int = pc.index(self.ids, person_id).as_py()
        if row < 0:
            raise UserError(f"the person {person_id} is no longer in the dataset; reload the page")
        return row

    def find_face_track_row(self, lane_id: str) -> int:
        """Return the row of the face track with this id. Raise :class:`UserError` if there is no such face track."""
        row: int = pc.index(self.face_tracks["lane_id"], lane_id).as_py()
        if row < 0:
            raise UserError("this face is no longer in the dataset; reload the page")
        return row

    def find_stretch_person(self, stretch: Stretch) -> int | None:
        """Return the row of the person whom a stretch shows, or None if it has no face track with a known person."""
        if stretch["lane"] is None:
            return None
        rows = self.places.find_overlapping(get_face_span(stretch)).tolist()

        # Faces may be close enough to match the same place, so also compare the number of the face track.
        own_rows = (row for row in rows if self.face_tracks["lane"][row].as_py() == stretch["lane"])
        return next((int(self.of_face_track[row]) for row in own_rows), None)

    def get_face_track(self, row: int) -> dict[str, Any]:
        """Return one row of :attr:`face_tracks` as a dictionary."""
        return dict(self.face_tracks.slice(row, 1).to_pylist()[0])

    def find_person_face_tracks(self, person_row: int) -> RowIndices:
        """Return the rows of a person's face tracks, from the most typical to the most doubtful.

        Face tracks that surely show the person come first. Ties go to face tracks that have samples, and then to longer
        ones.
        """
        rows = np.flatnonzero(self.of_face_track == person_row)
        face_tracks = self.face_tracks.select(["sure", "track"]).take(rows)
        return rows[
            np.lexsort(
                (
                    -self._face_track_durations_s[rows],
                    np.asarray(face_tracks["track"].is_null()),
                    ~np.asarray(face_tracks["sure"]),
                )
            )
        ]

    def get_label(self, person_row: int) -> str:
        """Return a person's name, or their id if they have no name."""
        return str(self.names[person_row].as_py() or self.ids[person_row].as_py())

    def describe(self, person_id: str) -> str:
        """Return the words by which a message names a person: ``NAME (ID)``, or the id if they have no name."""
        row = pc.index(self.ids, person_id).as_py()
        return f"{self.names[row].as_py()} ({person_id})" if row >= 0 and self.names[row].is_valid else person_id

    def count_samples_per_person(self, sample_mask: NDArray[np.bool_]) -> RowIndices:
        """Return how many of the samples that ``sample_mask[N]`` selects show each person, ``[P]``."""
        return np.bincount(
            self.sample_person_rows[sample_mask & (self.sample_person_rows >= 0)], minlength=len(self.ids)
        )

    def align_counts(self, counts: Counter[str]) -> RowIndices:
        """Convert counts by person id into an array in the order of :attr:`ids`, ``[P]``."""
        return np.array([counts[person_id] for person_id in self.ids.to_pylist()], np.intp)

    def broadcast_to_samples(self, values: pa.Array) -> pa.Array:
        """Expand one value per person, ``[P]``, to one per sample, ``[N]``. A sample whose person is unknown gets null."""
        return values.take(pa.array(self.sample_person_rows, mask=self.sample_person_rows < 0))

    def find_shot_spans(self, row: int) -> list[FaceSpan]:
        """Return the places in the footage that cover the shot of the sample at ``row``.

        This is normally a single time span without a face box, so it applies to everybody in the shot. If the sample's
        face track is unknown, the span covers the samples of its track. If those lack times, each of them gets a place
        of its own.
        """
        samples = self._samples.spans
        if (face_track_row := int(self.find_face_tracks(samples["track"][row : row + 1])[0])) >= 0 and samples["t0_s"][
            row
        ].is_valid:
            face_track = self.get_face_track(face_track_row)
            span = {
                "t0_s": self._find_boundary_face_track(face_track_row, "t0_s")["t0_s"],
                "t1_s": self._find_boundary_face_track(face_track_row, "t1_s")["t1_s"],
            }
            return [get_face_span(face_track | span | {"face": None})]

        track_samples = samples.filter(pc.equal(samples["track"], samples["track"][row]))
        if track_samples["t0_s"].null_count:
            return [get_face_span(sample, sample["clip_id"]) for sample in track_samples.to_pylist()]
        span = {"t0_s": pc.min(track_samples["t0_s"]).as_py(), "t1_s": pc.max(track_samples["t1_s"]).as_py()}
        return [get_face_span(track_samples.slice(0, 1).to_pylist()[0] | span | {"face": None})]

    def _find_boundary_face_track(self, row: int, end_column: str) -> dict[str, Any]:
        """Follow the face track at ``row`` across the segments of a long video, and return the first or last face track
        of its shot.

        Args:
            end_column: ``"t0_s"`` to go backwards in time, or ``"t1_s"`` to go forwards.
        """
        opposite_column = {"t0_s": "t1_s", "t1_s": "t0_s"}[end_column]
        visited_segment_ids = set()
        face_track = self.get_face_track(row)
        while True:
            visited_segment_ids.add(face_track["clip_id"])

            # Among the face tracks within a second of this end, look for one of the same person that continues it in
            # another segment.
            around_border = get_face_span(
                face_track | {"t0_s": face_track[end_column] - 1, "t1_s": face_track[end_column] + 1}
            )
            next_face_tracks = [
                candidate
                for candidate in self.face_tracks.take(self.places.find_overlapping(around_border)).to_pylist()
                if candidate["clip_id"] not in visited_segment_ids
                and candidate["person"] == face_track["person"]
                and abs(candidate[opposite_column] - face_track[end_column]) < _MAX_SEGMENT_GAP_S
            ]
            if not next_face_tracks:
                return face_track
            face_track = next_face_tracks[0]
