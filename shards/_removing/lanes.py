"""Which lanes a dataset loses, and what is then left of a table that has a row for each lane."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.tracks import TAKEN_DOWN, is_within, track_of


@dataclass(frozen=True)
class Lane:
    """One face in one shot, as ``people.parquet`` has it. ``name`` is the same in every build of its source."""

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


def by_clip(lanes: Iterable[Lane]) -> defaultdict[str, list[Mapping[str, Any]]]:
    """``lanes`` as :func:`is_within` takes them, by the id of their clip."""
    found: defaultdict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for lane in lanes:
        found[lane.clip_id].append(vars(lane))
    return found


def without_strangers(people: pa.Table) -> pa.Table:
    """A table of people whose ``may_be`` has only those who still have a lane."""
    lists, place = people["may_be"].combine_chunks(), people.schema.get_field_index("may_be")
    ids = pc.list_flatten(lists)
    stay = pc.is_in(ids, people["person"].unique()).to_numpy(zero_copy_only=False)
    ends = np.cumsum(np.bincount(pc.list_parent_indices(lists).to_numpy()[stay], minlength=len(people)))
    lists = pa.ListArray.from_arrays(pa.array(np.append(0, ends), pa.int32()), ids.filter(stay), lists.type)
    return people.set_column(place, people.schema.field(place), lists)


class LostLanes:
    """The lanes of some ``rows`` of a ledger, and further ``lanes``. Every fragment that changes must go to :meth:`note`."""

    def __init__(self, rows: pa.Table, lanes: Iterable[Lane] = ()) -> None:
        self._gone, self._tracks = set(rows["clip_id"].to_pylist()), set(track_of(rows).to_pylist())
        self.spans = by_clip(lanes)
        self._heirs: dict[str, str] = {}

    def note(self, fragment: pa.Table, heirs: Mapping[str, str]) -> None:
        """Take the result of :func:`without_tracks`."""
        self._heirs |= heirs
        if "stretches" not in fragment.column_names:
            return
        for row in fragment.select(["clip_id", "stretches"]).to_pylist():
            if blanked := [each for each in row["stretches"] or () if each["rule"] == TAKEN_DOWN]:
                self.spans[row["clip_id"]] += blanked

    @property
    def clips(self) -> set[str]:
        """The clips that may lose a lane."""
        return self._gone | self.spans.keys()

    def left_of(self, table: pa.Table) -> pa.Table:
        """The rows of ``table`` that stay. It has ``clip_id``, ``lane``, ``t0_s`` and ``t1_s``, and may have ``track``.

        Where the ledger now knows a clip by another id, so do they.
        """
        concerned = pc.is_in(table["clip_id"], pa.array(self.clips, pa.string()))
        if "track" in table.column_names:
            concerned = pc.or_(concerned, pc.is_in(table["track"], pa.array(self._tracks, pa.string())))
        read = [name for name in ("clip_id", "lane", "t0_s", "t1_s", "track") if name in table.column_names]
        now = pa.array(map(self._clip_of, table.select(read).filter(concerned).to_pylist()), pa.string())
        ids = pc.replace_with_mask(table["clip_id"].combine_chunks(), concerned.combine_chunks(), now)
        table, place = table.filter(pc.is_valid(ids)), table.schema.get_field_index("clip_id")
        return table.set_column(place, table.schema.field(place), ids.drop_null())

    def _clip_of(self, lane: Mapping[str, Any]) -> str | None:
        """None if ``lane`` goes."""
        clip: str = lane["clip_id"]
        if is_within(lane, self.spans.get(clip, ())):
            return None
        # A repacked dataset has no heirs: its other tracks stay without the clip's own row.
        goes = lane["track"] in self._tracks if lane.get("track") else clip in self._gone and clip not in self._heirs
        return None if goes else self._heirs.get(clip, clip)
