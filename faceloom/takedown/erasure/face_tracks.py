"""Record which face tracks a dataset loses in a takedown, and remove them from the tables of face tracks.

An entry's own ledger row lists its stretches. A removed stretch stays in that list with only its ``lane`` and time, and
with the rule :data:`TAKEN_DOWN_RULE`. A row of a table of face tracks is matched with a removed face track or stretch
by :func:`is_span_covered`: they must have the same entry and ``lane``, and the row's midpoint must lie within the
removed time span.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.people.face_tracks import compute_face_track_id
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, Span, get_track_ids, is_span_covered

_BATCH_ROWS = 8192
"""The number of rows that are converted to Python objects at a time."""


@dataclass(frozen=True)
class StoredFaceTrack:
    """One face in one shot, as stored in ``people.parquet``.

    Attributes:
        name: A key that is the same in every build with the same census (sparse face detection).
        part: The number of the block that holds the entry.
        lane: The face track's number within its shot.
        face: The face box as x0, y0, x1, y1 in fractions of the frame, if it is known.
        track: The id of its first sample, or None if it has no samples.
        sure: Whether the face track clearly shows the person to whom it is assigned.
    """

    name: str
    clip_id: str
    part: int
    dataset: str
    source_key: str
    lane: int
    t0_s: float
    t1_s: float
    face: list[float] | None
    track: str | None
    sure: bool


def group_face_tracks_by_video(face_tracks: Iterable[StoredFaceTrack]) -> defaultdict[str, list[Span]]:
    """Group ``face_tracks`` by the id of their entry, as the dictionaries that :func:`is_span_covered` takes."""
    spans_by_entry: defaultdict[str, list[Span]] = defaultdict(list)
    for face_track in face_tracks:
        spans_by_entry[face_track.clip_id].append(vars(face_track))
    return spans_by_entry


class LostFaceTracks:
    """The face tracks that a takedown removes from one dataset, with filters for the tables that list face tracks.

    Pass every ledger fragment that changes to :meth:`record_fragment` before using the filters.

    Args:
        rows: The ledger rows to remove, whose face tracks are removed with them.
        face_tracks: Further face tracks to remove.
        doubtful: Face tracks that stay, but lose their ``stranger`` embedding. That is the embedding of a second face
            in the face track, which may be the removed person's.

    Attributes:
        spans: The removed face tracks and stretches that are known so far, by the id of their entry.
        doubtful_blocks: The numbers of the blocks that have a doubtful face track.
    """

    def __init__(
        self, rows: pa.Table, face_tracks: Iterable[StoredFaceTrack] = (), doubtful: Sequence[StoredFaceTrack] = ()
    ) -> None:
        self._removed_ids = set(rows["clip_id"].to_pylist())
        self._removed_tracks = set(get_track_ids(rows).to_pylist())
        self.spans = group_face_tracks_by_video(face_tracks)
        self._doubtful_spans = group_face_tracks_by_video(doubtful)
        self._successors: dict[str, str] = {}
        self.doubtful_blocks = {face_track.part for face_track in doubtful}

    def record_fragment(self, fragment: pa.Table, successors: Mapping[str, str]) -> None:
        """Record the taken-down stretches and the successors of one fragment, as ``prepare_track_removal`` returns them."""
        self._successors |= successors
        if "stretches" not in fragment.column_names:
            return
        for row in fragment.select(["clip_id", "stretches"]).to_pylist():
            if blanked_stretches := [
                stretch for stretch in row["stretches"] or () if stretch["rule"] == TAKEN_DOWN_RULE
            ]:
                self.spans[row["clip_id"]] += blanked_stretches

    def filter_embeddings(self, embeddings: pa.Table) -> pa.Table:
        """Return the rows of the analysis's embeddings table that stay, with ``stranger`` set to null in doubtful face
        tracks.
        """
        if "stranger" in embeddings.column_names:
            doubtful_flags = [
                is_span_covered(row, self._doubtful_spans.get(row["clip_id"], ()))
                for row in _iter_face_track_rows(embeddings)
            ]
            indices_or_null = pa.array(np.arange(len(doubtful_flags)), mask=np.array(doubtful_flags, bool))
            embeddings = with_columns(embeddings, stranger=embeddings["stranger"].take(indices_or_null))
        return self.filter_rows(embeddings)

    def filter_people(self, people: pa.Table) -> pa.Table:
        """Return the rows of ``people.parquet`` that stay, without the removed people in their ``may_be`` lists.

        That file assigns each face track to a ``person``, and lists in ``may_be`` the other people whom it may show. A
        face track's id is derived from its entry's. So if an entry gets a successor's id, its face tracks get new ids
        too, by which they still find their embeddings.
        """
        people = self.filter_rows(people)
        has_successor = pc.is_in(people["clip_id"], pa.array(self._successors.values(), pa.string())).combine_chunks()
        moved_face_tracks = people.filter(has_successor).select(["clip_id", "lane", "t0_s", "face"]).to_pylist()
        new_face_track_ids = pa.array(
            [compute_face_track_id(**face_track) for face_track in moved_face_tracks], pa.string()
        )
        people = with_columns(
            people, lane_id=pc.replace_with_mask(people["lane_id"].combine_chunks(), has_successor, new_face_track_ids)
        )

        # Rebuild the `may_be` lists with only the people who still have a face track.
        may_be_lists = people["may_be"].combine_chunks()
        may_be_ids = pc.list_flatten(may_be_lists)
        is_remaining = pc.is_in(may_be_ids, people["person"].unique()).to_numpy(zero_copy_only=False)
        list_ends = np.cumsum(
            np.bincount(pc.list_parent_indices(may_be_lists).to_numpy()[is_remaining], minlength=len(people))
        )
        offsets = pa.array(np.append([0], list_ends), pa.int32())
        return with_columns(
            people, may_be=pa.ListArray.from_arrays(offsets, may_be_ids.filter(is_remaining), may_be_lists.type)
        )

    def filter_rows(self, table: pa.Table) -> pa.Table:
        """Return the rows of the face tracks that stay, each with the id by which the ledger now knows its entry."""
        new_clip_ids = pa.array(map(self._get_new_clip_id, _iter_face_track_rows(table)), pa.string(), size=len(table))
        return with_columns(table.filter(pc.is_valid(new_clip_ids)), clip_id=new_clip_ids.drop_null())

    def _get_new_clip_id(self, face_track: Span) -> str | None:
        """Return the id of the face track's entry after the takedown, or None if the face track is removed."""
        clip_id: str = face_track["clip_id"]
        if is_span_covered(face_track, self.spans.get(clip_id, ())):
            return None
        # Judge a face track by its track if it has one. A repacked dataset has no successors, so an entry's other
        # tracks stay there even without the entry's own row.
        is_removed = (
            face_track["track"] in self._removed_tracks
            if face_track.get("track")
            else clip_id in self._removed_ids and clip_id not in self._successors
        )
        return None if is_removed else self._successors.get(clip_id, clip_id)


def _iter_face_track_rows(table: pa.Table) -> Iterator[Span]:
    """Return an iterator over the table's rows, as dictionaries of those columns that identify a face track."""
    columns = [name for name in ("clip_id", "lane", "t0_s", "t1_s", "track") if name in table.column_names]
    return (row for batch in table.select(columns).to_batches(_BATCH_ROWS) for row in batch.to_pylist())
