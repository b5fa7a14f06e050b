"""Which lanes a dataset loses, and what is then left of a table that has a row for each lane."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.managing._people.lanes import compute_lane_id
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, Span, get_track_ids, is_span_covered

_READ_ROWS = 8192


@dataclass(frozen=True)
class StoredLane:
    """One face in one shot, as ``people.parquet`` has it. ``name`` is the same in every build with its census."""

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


def group_lanes_by_clip(lanes: Iterable[StoredLane]) -> defaultdict[str, list[Span]]:
    """``lanes`` as :func:`is_span_covered` takes them, by the id of their clip."""
    found: defaultdict[str, list[Span]] = defaultdict(list)
    for lane in lanes:
        found[lane.clip_id].append(vars(lane))
    return found


class LostLanes:
    """The lanes of some ``rows`` of a ledger, and further ``lanes``. Every fragment that changes must go to :meth:`record_fragment`.

    The ``doubtful`` lanes stay, but lose the embedding of their ``stranger``, who may be the person that goes.
    """

    def __init__(self, rows: pa.Table, lanes: Iterable[StoredLane] = (), doubtful: Sequence[StoredLane] = ()) -> None:
        self._gone = set(rows["clip_id"].to_pylist())
        self._tracks = set(get_track_ids(rows).to_pylist())
        self.spans = group_lanes_by_clip(lanes)
        self._doubtful = group_lanes_by_clip(doubtful)
        self._heirs: dict[str, str] = {}
        self.doubtful_parts = {lane.part for lane in doubtful}

    def record_fragment(self, fragment: pa.Table, heirs: Mapping[str, str]) -> None:
        """Take the result of :func:`without_tracks`."""
        self._heirs |= heirs
        if "stretches" not in fragment.column_names:
            return
        for row in fragment.select(["clip_id", "stretches"]).to_pylist():
            if blanked := [each for each in row["stretches"] or () if each["rule"] == TAKEN_DOWN_RULE]:
                self.spans[row["clip_id"]] += blanked

    def filter_embeddings(self, embeddings: pa.Table) -> pa.Table:
        """What stays of some rows of that table of the analysis."""
        if "stranger" in embeddings.column_names:
            doubtful = [is_span_covered(row, self._doubtful.get(row["clip_id"], ())) for row in _rows(embeddings)]
            kept = pa.array(np.arange(len(doubtful)), mask=np.array(doubtful, bool))
            embeddings = with_columns(embeddings, stranger=embeddings["stranger"].take(kept))
        return self._filter_rows(embeddings)

    def filter_people(self, people: pa.Table) -> pa.Table:
        """What stays of ``people.parquet``. A lane's id follows that of its clip, so that it finds its embedding again."""
        people = self._filter_rows(people)
        moved = pc.is_in(people["clip_id"], pa.array(self._heirs.values(), pa.string())).combine_chunks()
        lanes = people.filter(moved).select(["clip_id", "lane", "t0_s", "face"]).to_pylist()
        ids = pa.array([compute_lane_id(**lane) for lane in lanes], pa.string())
        people = with_columns(people, lane_id=pc.replace_with_mask(people["lane_id"].combine_chunks(), moved, ids))
        lists = people["may_be"].combine_chunks()
        others = pc.list_flatten(lists)
        stay = pc.is_in(others, people["person"].unique()).to_numpy(zero_copy_only=False)
        ends = np.cumsum(np.bincount(pc.list_parent_indices(lists).to_numpy()[stay], minlength=len(people)))
        offsets = pa.array(np.append([0], ends), pa.int32())
        return with_columns(people, may_be=pa.ListArray.from_arrays(offsets, others.filter(stay), lists.type))

    def _filter_rows(self, table: pa.Table) -> pa.Table:
        """The rows that stay. Where the ledger now knows a clip by another id, so do they."""
        ids = pa.array(map(self._clip_of, _rows(table)), pa.string(), size=len(table))
        return with_columns(table.filter(pc.is_valid(ids)), clip_id=ids.drop_null())

    def _clip_of(self, lane: Span) -> str | None:
        """None if ``lane`` goes."""
        clip: str = lane["clip_id"]
        if is_span_covered(lane, self.spans.get(clip, ())):
            return None
        # A repacked dataset has no heirs: its other tracks stay without the clip's own row.
        goes = lane["track"] in self._tracks if lane.get("track") else clip in self._gone and clip not in self._heirs
        return None if goes else self._heirs.get(clip, clip)


def _rows(table: pa.Table) -> Iterator[Span]:
    read = [name for name in ("clip_id", "lane", "t0_s", "t1_s", "track") if name in table.column_names]
    return (row for batch in table.select(read).to_batches(_READ_ROWS) for row in batch.to_pylist())
