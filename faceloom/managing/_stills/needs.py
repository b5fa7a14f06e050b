"""Who lacks stills, and in which lanes more may be found. No picture and no block is read."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.fingerprint import fingerprint
from faceloom.shards._decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._decisions.stills import (
    STILL_LANE_COLUMNS,
    UNUSED_OUTCOME,
    StillRow,
    list_approved_stills,
    resolve_lane_decisions,
    resolve_still_decisions,
)
from faceloom.shards._format.photos import are_photos
from faceloom.shards._side_tables.people import read_people

MAX_STILLS = 100_000
"""Of a dataset, because the driver holds their rows."""
_LANES_PER_STILL, _FEWEST_LANES = 10, 100
"""A person may be in every block, so only some of their shots are searched."""


@dataclass(frozen=True)
class StillsShortfall:
    """A ``person`` with the rows of their ``lanes``. ``stamp`` changes with all that could give them other stills."""

    person: str
    lanes: pa.Table
    kept: Sequence[StillRow]
    stamp: str


class StillsPlanner:
    """The people of ``dataset`` who should have ``wanted`` stills each. Raises :class:`UserError` for damaged files."""

    def __init__(self, dataset: Path, wanted: int) -> None:
        self._dataset = dataset
        self._wanted = wanted
        self.people = read_people(dataset, [*STILL_LANE_COLUMNS, "part"])
        self.decisions = list_active_decisions(read_decisions(dataset))
        self.approved = list_approved_stills(self.decisions)
        # There may be tens of millions of lanes, so only those of the people who are served are copied and sorted.
        lanes = read_replaced(dataset).drop_replaced(self.people)
        lanes = lanes if pc.all(lanes["chosen"]).as_py() else lanes.filter(lanes["chosen"])
        if dropped := resolve_lane_decisions(lanes, self.people, self.decisions).drops:
            lanes = lanes.filter(~np.isin(np.arange(len(lanes)), list(dropped)))
        self.lane_ids = lanes["lane_id"]
        counts = pc.value_counts(lanes["person"])
        order = pc.sort_indices(pa.Table.from_struct_array(counts), [("counts", "descending"), ("values", "ascending")])
        served = counts.field("values").take(order[: MAX_STILLS // wanted if wanted else 0])
        self.served = len(served)
        self.unserved = len(counts) - len(served)
        # Ids are hashes, so the first lanes of a person are from all over the footage.
        self.lanes = lanes.filter(pc.is_in(lanes["person"], served)).sort_by("lane_id").combine_chunks()
        numbered = self.lanes.select(["person"]).append_column("row", [np.arange(len(self.lanes))])
        groups = numbered.group_by("person", use_threads=False).aggregate([("row", "list")])
        self._groups = groups.take(pc.index_in(served, groups["person"]))

    def judge(self, stills: pa.Table) -> list[StillRow]:
        """See :func:`resolve_still_decisions`."""
        return resolve_still_decisions(self._dataset, self.decisions, self.people, stills)

    def find_shortfalls(self, stills: pa.Table) -> Iterator[StillsShortfall]:
        """Those who have too few of these ``stills``, or a new or approved photo that would come before one."""
        tried = set(stills.filter(pc.field("outcome") != UNUSED_OUTCOME)["lane_id"].to_pylist())
        rejected = stills.filter((pc.field("outcome") == "rejected") & pc.field("still_id").isin([*self.approved, ""]))
        overruled = set(rejected["lane_id"].to_pylist())
        kept = defaultdict[str, list[StillRow]](list)
        for row in self.judge(stills):
            kept[row["person"]].append(row)
        is_photo = np.asarray(are_photos(self.lanes["source_key"]))
        most = max(_FEWEST_LANES, _LANES_PER_STILL * self._wanted)
        for person, listed in zip(self._groups["person"].to_pylist(), self._groups["row_list"], strict=True):
            rows = np.asarray(listed.values)
            photos = rows[is_photo[rows]]
            shots = rows[~is_photo[rows]][:most]
            chosen = [row for row in kept[person] if not row["left_out"]]
            of_photos = self.lanes["lane_id"].take(photos).to_pylist()
            has_new_photo = not tried.issuperset(of_photos)
            due = sorted(overruled.intersection(of_photos))
            if due or len(chosen) < self._wanted or (has_new_photo and chosen[-1]["time_s"] is not None):
                lanes = self.lanes.take(np.append(photos, shots))
                ids = lanes["lane_id"].to_pylist(), [row["still_id"] for row in chosen], due
                yield StillsShortfall(person, lanes, kept[person], fingerprint(ids=ids, wanted=self._wanted)[:16])
