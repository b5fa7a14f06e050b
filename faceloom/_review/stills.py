"""The stills of a dataset, and the photos and frames that gave none."""

from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.clips import ReviewClips
from faceloom._review.media.jobs import MediaItem
from faceloom._review.people import ReviewPeople
from faceloom.curation._time.words import label_outcome
from faceloom.errors import UserError
from faceloom.exports._stills import list_stills
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._decisions.decisions import ReviewDecision
from faceloom.shards._decisions.left_out import DROPPED_REASON, OTHER_PERSON_REASON
from faceloom.shards._decisions.stills import (
    UNUSED_OUTCOME,
    StillRow,
    get_stills_per_person,
    list_approved_stills,
    read_stills,
    resolve_lane_decisions,
    resolve_still_decisions,
)
from faceloom.shards._format.photos import PHOTO_RULE, are_photos
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE
from faceloom.shards._side_tables.prompts import read_prompts
from faceloom.shards._side_tables.trigger import add_trigger_word

_OF_LEDGER = ["clip_id", "of_clip", "dataset", "source_key", "path", "outcome", "rule", "message"]


class ReviewStills:
    """Rows count the ``kept`` stills, and then the photos and frames that are ``rejected``. Each has a ``status``.

    ``kept`` is what :func:`resolve_still_decisions` gives. ``used`` counts by person the stills that are trained on, and ``found`` all.
    ``behind`` has the ids that must enter the ``export``, leave it, or get another prompt.
    """

    def __init__(self, dataset: Path, export: Path | None, clips: ReviewClips, people: ReviewPeople) -> None:
        self._dataset = dataset
        self._clips = clips
        self._people = people
        self._table = read_stills(dataset)
        self.wanted = get_stills_per_person(self._table)
        self.prompts = None if export is None else {each.still_id: each.prompt for each in list_stills(export)}
        self._trigger = prompts.trigger if self.wanted and (prompts := read_prompts(dataset)) else None
        self._applied: list[ReviewDecision] | None = None

    def apply(self, in_force: Sequence[ReviewDecision]) -> None:
        """Follow the decisions. No row gets another number."""
        decisions = [each for each in in_force if each.of in ("still", "shot", "person")]
        if decisions == self._applied:
            return
        self.kept = resolve_still_decisions(self._dataset, decisions, self._people.stored, self._table)
        for still in self.kept:
            statuses = {None: "kept" if still["fine"] else "new", DROPPED_REASON: "dropped"}
            still["status"] = statuses.get(still["left_out"], "left out")
        used = [still for still in self.kept if not still["left_out"]]
        self.used, self.found = (Counter(still["person"] for still in stills) for stills in (used, self.kept))
        due = {still["still_id"]: add_trigger_word(still["caption"] or "", self._trigger) for still in used}
        self.behind = set[str]() if self.prompts is None else {name for name, _ in due.items() ^ self.prompts.items()}
        self._faces, approved = self._list_rejected_faces(decisions), list_approved_stills(decisions)
        self.behind |= {face["clip_id"] for face in self._faces if face["still_id"] in approved}
        self._applied = decisions

    def find_face(self, photo: StillRow) -> StillRow:
        """The row of the table by which a rejected ``photo`` is kept: its largest face. Raises :class:`UserError`."""
        if not (faces := [face for face in self._faces if face["clip_id"] == photo["clip_id"]]):
            raise UserError(
                "a photo can be kept only if a rule has rejected it, and its person is chosen and not dropped"
            )
        return max(faces, key=lambda row: row["face"][3] - row["face"][1])

    def _list_rejected_faces(self, decisions: Sequence[ReviewDecision]) -> list[StillRow]:
        """Those in photos of people who are trained on, with the ``clip_id`` of the photo."""
        if not len(rows := self._table.filter(pc.field("time_s").is_null() & (pc.field("outcome") == "rejected"))):
            return []
        people = self._people.stored
        lanes = people.filter(pc.and_(people["chosen"], pc.is_in(people["lane_id"], rows["lane_id"])))
        drops = resolve_lane_decisions(lanes, people, decisions).drops
        clips = {lane["lane_id"]: lane["clip_id"] for at, lane in enumerate(lanes.to_pylist()) if at not in drops}
        return [row | {"clip_id": clips[row["lane_id"]]} for row in rows.to_pylist() if row["lane_id"] in clips]

    @cached_property
    def rejected(self) -> list[StillRow]:
        """Rows of the ledger with their ``reason``, by name, and then frames. They are read when they are first needed."""
        if not self.wanted:
            return []
        lanes: dict[str, list[StillRow]] = {}
        for lane in self._people.lanes.filter(are_photos(self._people.lanes["source_key"])).to_pylist():
            lanes.setdefault(lane["clip_id"], []).append(lane)
        photos = self._table.filter(pc.field("time_s").is_null() & (pc.field("outcome") != UNUSED_OUTCOME))
        tries = {row["lane_id"]: row for row in photos.to_pylist()}
        found = []
        for part, rows in ClipTable(self._dataset).iter_blocks(_OF_LEDGER):
            for row in rows.filter(are_photos(rows["source_key"])).to_pylist():
                faces = sorted(lanes.get(row["clip_id"], ()), key=lambda lane: not lane["chosen"])
                tried = [tries[lane["lane_id"]] for lane in faces if lane["lane_id"] in tries]
                if row["rule"] != TAKEN_DOWN_RULE and all(each["outcome"] != "kept" for each in tried):
                    row |= {name: faces[0][name] if faces else None for name in ("person", "lane_id")}
                    row |= {"still_id": row["clip_id"], "part": part, "time_s": None, "caption": None}
                    found.append(row | {"status": "rejected", "reason": _explain(row, faces, tried)})
        return sorted(found, key=lambda row: row["source_key"]) + self._list_rejected_frames()

    def _list_rejected_frames(self) -> list[StillRow]:
        """Only those of people with too few stills, because rejected frames are the usual way to good ones."""
        served = pa.array([person for person, number in self.found.items() if number >= self.wanted], pa.string())
        lanes = self._people.lanes.filter(pc.field("chosen") & ~pc.field("person").isin(served))
        rows = self._table.filter(pc.field("time_s").is_valid() & (pc.field("outcome") == "rejected"))
        rows = rows.select(["still_id", "lane_id", "source_key", "time_s", "reason", "caption"])
        rows = rows.join(lanes.select(["lane_id", "person", "part", "clip_id"]), "lane_id", join_type="inner")
        rows = rows.sort_by([(name, "ascending") for name in ("source_key", "time_s", "still_id")])
        return [row | {"status": "rejected"} for row in rows.to_pylist()]

    @cached_property
    def ids(self) -> pa.Array:
        """For each row."""
        return pa.array([still["still_id"] for still in self.kept + self.rejected], pa.string())

    def get_row(self, number: int) -> StillRow:
        """That still, or rejected photo or frame."""
        return self.kept[number] if number < len(self.kept) else self.rejected[number - len(self.kept)]

    def find(self, still_id: str) -> StillRow:
        """Raises :class:`UserError` if no row has this id."""
        if (number := pc.index(self.ids, still_id).as_py()) < 0:
            raise UserError("this still is no longer in the dataset; reload the page")
        return self.get_row(number)

    def find_item(self, still_id: str) -> MediaItem:
        """What shows that row. Raises like :meth:`find`."""
        still = self.find(still_id)
        if still["status"] == "rejected":
            return MediaItem(still["part"], still["clip_id"], still["time_s"], still["time_s"])
        lanes = self._people.stored
        at = pc.index(lanes["lane_id"], still["lane_id"]).as_py()
        return MediaItem(lanes["part"][at].as_py(), lanes["clip_id"][at].as_py(), file=still["file"])


def _explain(photo: StillRow, faces: Sequence[StillRow], tried: Sequence[StillRow]) -> str:
    """Why a row of the ledger gave no still. The ``faces`` of chosen people come first."""
    if photo["rule"] != PHOTO_RULE:
        return str(photo.get("message") or label_outcome(photo["outcome"], photo["rule"])).removeprefix(
            f"{photo['path']} "
        )
    if not faces:
        return "no face was found"
    if not faces[0]["chosen"]:
        return OTHER_PERSON_REASON
    if not tried:
        return "was not tried: its person had enough stills, or was dropped"
    return "; ".join(dict.fromkeys(each["reason"] for each in tried))
