"""Determine which people lack *stills* (single training images of a person), and in which lanes to search for more.

A *lane* is one face tracked through one shot, or one face in a photo. A *person* is the set of lanes that show the same
face. Only the dataset's tables of people and decisions are needed, so no image and no block of clips is read.

``people.parquet`` has one row per lane, and ``chosen`` marks those of the people whom the user wants. A lane is
*replaced* if its clip was processed again, and *dropped* if a reviewer has removed it. The table of stills has one row
per attempt. Its ``time_s`` is None for a photo, and the outcome ``unused`` marks a photo that has not been tried. A
kept still has a reason in ``left_out`` if exports skip it.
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
    STILL_LANE_COLUMNS,
    UNUSED_OUTCOME,
    StillRow,
    list_approved_stills,
    resolve_lane_decisions,
    resolve_still_decisions,
)
from faceloom.shards.format.photos import are_photos
from faceloom.shards.side_tables.people import read_people

MAX_STILLS = 100_000
"""The maximum number of stills in a dataset. The main process holds all their rows in memory."""
_LANES_PER_STILL = 10
"""The number of video lanes that are searched for each wanted still. A person may be in every block, so not all of
their shots are searched.
"""
_MIN_LANE_LIMIT = 100
"""The limit on a person's searched video lanes is never lower than this."""


@dataclass(frozen=True)
class StillsShortfall:
    """A person for whom more stills should be searched.

    Attributes:
        lanes: The rows of ``people.parquet`` to search, with the photos first.
        kept: The person's kept stills, as :func:`resolve_still_decisions` returns them.
        stamp: A hash of the inputs that could give the person other stills. While it is unchanged, another search is
            pointless.
    """

    person: str
    lanes: pa.Table
    kept: Sequence[StillRow]
    stamp: str


class StillsPlanner:
    """Chooses the people of a dataset who get stills, and finds those who have too few.

    Only chosen people count. If their stills would exceed :data:`MAX_STILLS`, those with the most lanes are served.

    Args:
        wanted: The number of stills that each person should have.

    Attributes:
        people: All rows of ``people.parquet``, with the columns that stills need.
        decisions: The reviewers' active decisions.
        approved: The ids of the stills that a reviewer has decided to keep.
        lane_ids: The ids of all lanes of chosen people that are neither replaced nor dropped.
        served: The number of people who get stills.
        unserved: The number of people who get none because of the limit.
        lanes: The lanes of the served people, sorted by id.

    Raises:
        UserError: If a file of the dataset is damaged.
    """

    def __init__(self, dataset: Path, wanted: int) -> None:
        self._dataset = dataset
        self._num_wanted = wanted
        self.people = read_people(dataset, [*STILL_LANE_COLUMNS, "part"])
        self.decisions = list_active_decisions(read_decisions(dataset))
        self.approved = list_approved_stills(self.decisions)

        # There may be tens of millions of lanes, so only those of the people who are served are copied and sorted.
        lanes = read_replaced(dataset).drop_replaced(self.people)
        lanes = lanes if pc.all(lanes["chosen"]).as_py() else lanes.filter(lanes["chosen"])
        if dropped_rows := resolve_lane_decisions(lanes, self.people, self.decisions).drops:
            lanes = lanes.filter(~np.isin(np.arange(len(lanes)), list(dropped_rows)))
        self.lane_ids = lanes["lane_id"]

        lane_counts = pc.value_counts(lanes["person"])
        order = pc.sort_indices(
            pa.Table.from_struct_array(lane_counts), [("counts", "descending"), ("values", "ascending")]
        )
        served_people = lane_counts.field("values").take(order[: MAX_STILLS // wanted if wanted else 0])
        self.served = len(served_people)
        self.unserved = len(lane_counts) - len(served_people)

        # Lane ids are hashes, so in this order the first lanes of a person come from all over the footage.
        self.lanes = lanes.filter(pc.is_in(lanes["person"], served_people)).sort_by("lane_id").combine_chunks()
        numbered_lanes = self.lanes.select(["person"]).append_column("row", [np.arange(len(self.lanes))])
        groups = numbered_lanes.group_by("person", use_threads=False).aggregate([("row", "list")])
        self._lane_rows_by_person = groups.take(pc.index_in(served_people, groups["person"]))

    def judge(self, stills: pa.Table) -> list[StillRow]:
        """Return the kept stills with the reviewers' decisions applied, as :func:`resolve_still_decisions` describes."""
        return resolve_still_decisions(self._dataset, self.decisions, self.people, stills)

    def find_shortfalls(self, stills: pa.Table) -> Iterator[StillsShortfall]:
        """Yield the people for whom a search is due, given the dataset's table of stills.

        These people have too few stills, a rejected photo that a reviewer has approved, or an untried photo that could
        replace one of their video frames.
        """
        tried_lanes = set(stills.filter(pc.field("outcome") != UNUSED_OUTCOME)["lane_id"].to_pylist())

        # The empty string matches no id. It keeps the list's type known when nothing is approved.
        approved_rejections = stills.filter(
            (pc.field("outcome") == "rejected") & pc.field("still_id").isin([*self.approved, ""])
        )
        overruled_lanes = set(approved_rejections["lane_id"].to_pylist())
        kept_by_person = defaultdict[str, list[StillRow]](list)
        for row in self.judge(stills):
            kept_by_person[row["person"]].append(row)

        is_photo = np.asarray(are_photos(self.lanes["source_key"]))
        max_video_lanes = max(_MIN_LANE_LIMIT, _LANES_PER_STILL * self._num_wanted)
        for person, row_list in zip(
            self._lane_rows_by_person["person"].to_pylist(), self._lane_rows_by_person["row_list"], strict=True
        ):
            rows = np.asarray(row_list.values)
            photo_rows = rows[is_photo[rows]]
            video_rows = rows[~is_photo[rows]][:max_video_lanes]
            usable_stills = [row for row in kept_by_person[person] if not row["left_out"]]
            photo_lanes = self.lanes["lane_id"].take(photo_rows).to_pylist()
            has_new_photo = not tried_lanes.issuperset(photo_lanes)
            overruled_photos = sorted(overruled_lanes.intersection(photo_lanes))

            # Kept stills are ordered with the photos first, so the last one tells whether the person has a video frame
            # to replace.
            if (
                overruled_photos
                or len(usable_stills) < self._num_wanted
                or (has_new_photo and usable_stills[-1]["time_s"] is not None)
            ):
                lanes = self.lanes.take(np.append(photo_rows, video_rows))
                stamp_inputs = (
                    lanes["lane_id"].to_pylist(),
                    [row["still_id"] for row in usable_stills],
                    overruled_photos,
                )
                yield StillsShortfall(
                    person, lanes, kept_by_person[person], fingerprint(ids=stamp_inputs, wanted=self._num_wanted)[:16]
                )
