"""Determine which people lack stills, and in which face tracks to search for more.

Only the dataset's tables of people and decisions are needed, so no image and no block is read.

``people.parquet`` has one row per face track, and ``chosen`` marks those of the people whom the user wants. A face
track is *replaced* if its manifest entry was processed again, and *dropped* if a reviewer has removed it.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.fingerprint import fingerprint
from faceloom.shards.decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.stills import (
    STILL_FACE_TRACK_COLUMNS,
    UNUSED_OUTCOME,
    StillRow,
    list_approved_stills,
    resolve_face_track_decisions,
    resolve_still_decisions,
)
from faceloom.shards.format.photos import are_photos
from faceloom.shards.side_tables.people import read_people

MAX_STILLS = 100_000
"""The maximum number of stills in a dataset. The main process holds all their rows in memory."""
_FACE_TRACKS_PER_STILL = 10
"""The number of video face tracks that are searched for each wanted still. A person may be in every block, so not all
of their shots are searched.
"""
_MIN_FACE_TRACK_LIMIT = 100
"""The limit on a person's searched video face tracks is never lower than this."""


@dataclass(frozen=True)
class StillsShortfall:
    """A person for whom more stills should be searched.

    Attributes:
        face_tracks: The rows of ``people.parquet`` to search, with the photos first.
        kept: The person's kept stills, as :func:`resolve_still_decisions` returns them.
        stamp: A hash of the inputs that could give the person other stills. While it is unchanged, another search is
            pointless.
    """

    person: str
    face_tracks: pa.Table
    kept: Sequence[StillRow]
    stamp: str


class StillsPlanner:
    """Chooses the people of a dataset who get stills, and finds those who have too few.

    Only chosen people count. If their stills would exceed :data:`MAX_STILLS`, those with the most face tracks are served.

    Args:
        wanted: The number of stills that each person should have.

    Attributes:
        people: All rows of ``people.parquet``, with the columns that stills need.
        decisions: The reviewers' active decisions.
        approved: The ids of the stills that a reviewer has decided to keep.
        face_track_ids: The ids of all face tracks of chosen people that are neither replaced nor dropped.
        served: The number of people who get stills.
        unserved: The number of people who get none because of the limit.
        face_tracks: The face tracks of the served people, sorted by id.

    Raises:
        UserError: If a file of the dataset is damaged.
    """

    def __init__(self, dataset: Path, wanted: int) -> None:
        self._dataset = dataset
        self._num_wanted = wanted
        self.people = read_people(dataset, [*STILL_FACE_TRACK_COLUMNS, "part"])
        self.decisions = list_active_decisions(read_decisions(dataset))
        self.approved = list_approved_stills(self.decisions)

        # There may be tens of millions of face tracks, so only those of the people who are served are copied and sorted.
        face_tracks = read_replaced(dataset).drop_replaced(self.people)
        face_tracks = (
            face_tracks if pc.all(face_tracks["chosen"]).as_py() else face_tracks.filter(face_tracks["chosen"])
        )
        if dropped_rows := resolve_face_track_decisions(face_tracks, self.people, self.decisions).drops:
            face_tracks = face_tracks.filter(~np.isin(np.arange(len(face_tracks)), list(dropped_rows)))
        self.face_track_ids = face_tracks["lane_id"]

        face_track_counts = pc.value_counts(face_tracks["person"])
        order = pc.sort_indices(
            pa.Table.from_struct_array(face_track_counts), [("counts", "descending"), ("values", "ascending")]
        )
        served_people = face_track_counts.field("values").take(order[: MAX_STILLS // wanted if wanted else 0])
        self.served = len(served_people)
        self.unserved = len(face_track_counts) - len(served_people)

        # Face track ids are hashes, so in this order the first face tracks of a person come from all over the footage.
        self.face_tracks = (
            face_tracks.filter(pc.is_in(face_tracks["person"], served_people)).sort_by("lane_id").combine_chunks()
        )
        numbered_face_tracks = self.face_tracks.select(["person"]).append_column(
            "row", [np.arange(len(self.face_tracks))]
        )
        groups = numbered_face_tracks.group_by("person", use_threads=False).aggregate([("row", "list")])
        self._face_track_rows_by_person = groups.take(pc.index_in(served_people, groups["person"]))

    def judge(self, stills: pa.Table) -> list[StillRow]:
        """Return the kept stills with the reviewers' decisions applied, as :func:`resolve_still_decisions` describes."""
        return resolve_still_decisions(self._dataset, self.decisions, self.people, stills)

    def find_shortfalls(self, stills: pa.Table) -> Iterator[StillsShortfall]:
        """Yield the people for whom a search is due, given the dataset's table of stills.

        These people have too few stills, a rejected photo that a reviewer has approved, or an untried photo that could
        replace one of their video frames.
        """
        tried_face_tracks = set(stills.filter(pc.field("outcome") != UNUSED_OUTCOME)["lane_id"].to_pylist())

        # The empty string matches no id. It keeps the list's type known when nothing is approved.
        approved_rejections = stills.filter(
            (pc.field("outcome") == "rejected") & pc.field("still_id").isin([*self.approved, ""])
        )
        overruled_face_tracks = set(approved_rejections["lane_id"].to_pylist())
        kept_by_person = defaultdict[str, list[StillRow]](list)
        for row in self.judge(stills):
            kept_by_person[row["person"]].append(row)

        is_photo = np.asarray(are_photos(self.face_tracks["source_key"]))
        max_video_face_tracks = max(_MIN_FACE_TRACK_LIMIT, _FACE_TRACKS_PER_STILL * self._num_wanted)
        for person, row_list in zip(
            self._face_track_rows_by_person["person"].to_pylist(),
            self._face_track_rows_by_person["row_list"],
            strict=True,
        ):
            rows = np.asarray(row_list.values)
            photo_rows = rows[is_photo[rows]]
            video_rows = rows[~is_photo[rows]][:max_video_face_tracks]
            usable_stills = [row for row in kept_by_person[person] if not row["left_out"]]
            photo_face_tracks = self.face_tracks["lane_id"].take(photo_rows).to_pylist()
            has_new_photo = not tried_face_tracks.issuperset(photo_face_tracks)
            overruled_photos = sorted(overruled_face_tracks.intersection(photo_face_tracks))

            # Kept stills are ordered with the photos first, so the last one tells whether the person has a video frame
            # to replace.
            if (
                overruled_photos
                or len(usable_stills) < self._num_wanted
                or (has_new_photo and usable_stills[-1]["time_s"] is not None)
            ):
                face_tracks = self.face_tracks.take(np.append(photo_rows, video_rows))
                stamp_inputs = (
                    face_tracks["lane_id"].to_pylist(),
                    [row["still_id"] for row in usable_stills],
                    overruled_photos,
                )
                yield StillsShortfall(
                    person,
                    face_tracks,
                    kept_by_person[person],
                    fingerprint(ids=stamp_inputs, wanted=self._num_wanted)[:16],
                )
