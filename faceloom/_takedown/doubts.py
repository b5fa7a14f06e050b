"""The tracks that stay after a person is taken down, although they may show that person."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.lanes import StoredLane
from faceloom._takedown.people_shown import TrackSummary, lane_to_track
from faceloom._takedown.recognised import RecognisedLanes, to_stored_lanes
from faceloom.shards._decisions.decisions import ReviewDecision
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.receipts import KeptOut
from faceloom.shards.dataset import index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field

MAY_BE_PERSON_REASON = "may be the person"
IN_CROP_REASON = "the person may be in the crop"
_SAME_S = 0.05


@dataclass(frozen=True)
class DoubtfulTrack:
    """A ``lane`` with samples about which the user must decide, and ``why``. A new ``drop`` keeps it out until then."""

    lane: StoredLane
    why: str
    drop: ReviewDecision | None = None

    @property
    def track(self) -> TrackSummary:
        """Its name, time and place."""
        return lane_to_track(self.lane)


def find_doubtful_tracks(root: Path, found: RecognisedLanes, staying: pa.Table, before: KeptOut) -> list[DoubtfulTrack]:
    """The doubtful tracks of the dataset ``root``, by source and time.

    ``staying`` are the ledger's rows of the samples that stay, with ``part``. ``before`` is as in :func:`recognise`.
    """
    others = found.people.filter(pc.is_in(found.people["track"], get_track_ids(staying), skip_nulls=True))
    tracks = set(others["track"].to_pylist())
    beside = [*to_stored_lanes(others.filter(before.among("beside", others["track"])))]
    beside += _showing(root, found.theirs, others, staying)
    doubts = {
        lane.track: DoubtfulTrack(lane, why)
        for why, lanes in ((IN_CROP_REASON, beside), (MAY_BE_PERSON_REASON, found.doubtful))
        for lane in lanes
        if lane.track in tracks
    }
    return sorted(doubts.values(), key=lambda each: (each.track.source, each.lane.t0_s, each.lane.lane))


def _showing(root: Path, theirs: Sequence[StoredLane], others: pa.Table, samples: pa.Table) -> Iterator[StoredLane]:
    """Those of the lanes ``others`` in which a crop covers the usual place of one of ``theirs``, while that is seen."""
    by_source: defaultdict[tuple[str, str], list[StoredLane]] = defaultdict(list)
    for lane in theirs:
        by_source[lane.dataset, lane.source_key].append(lane)
    near: dict[str | None, tuple[StoredLane, list[list[float]]]] = {}
    keys = pa.array({key for _, key in by_source}, pa.string())
    for other in to_stored_lanes(others.filter(pc.is_in(others["source_key"], keys))):
        seen = by_source[other.dataset, other.source_key]
        at_once = (each for each in seen if min(each.t1_s, other.t1_s) - max(each.t0_s, other.t0_s) > _SAME_S)
        if faces := [each.face for each in at_once if each.face]:
            near[other.track] = other, faces
    rows = pa.table({"part": samples["part"], "clip_id": samples["clip_id"], "track": get_track_ids(samples)})
    rows = rows.filter(pc.is_in(rows["track"], pa.array(near.keys(), pa.string()))).sort_by("part")
    for part, of_part in groupby(rows.to_pylist(), lambda row: row["part"]):
        tracks = {row["clip_id"]: near[row["track"]] for row in of_part}
        try:
            index = read_index(index_path(root, part))
            for sample, (lane, faces) in tracks.items():
                meta = decode_field("meta.json", read_field(tar_path(root, part), index.entry(sample, "meta.json")))
                if any(_covers(meta, face) for face in faces):
                    yield lane
        except (DamageError, KeyError):  # damage must not stop a takedown, nor hide anything from it
            yield from (lane for lane, _ in tracks.values())


def _covers(meta: Mapping[str, Any], face: Sequence[float]) -> bool:
    """Whether a crop of the sample, or of the clips that are exported of it, has any of ``face``, in shares of the frame."""
    width, height = meta["source_wh"]
    x0, y0, x1, y1 = (share * side for share, side in zip(face, (width, height) * 2, strict=True))
    windows = meta, meta.get("longer", {})
    crops = (each["crop_xywh"] for window in windows for each in (window, window.get("framed")) if each)
    return any(x < x1 and x0 < x + w and y < y1 and y0 < y + h for x, y, w, h in crops)
