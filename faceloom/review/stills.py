"""List the stills of a dataset for the review page, together with the photos and video frames that gave none.

A still is cropped from a photo or a frame. ``stills.parquet`` has a row for each candidate, in which ``time_s`` is null for
a photo. Each belongs to a face track, which may also be one face in one photo. A face track is *chosen* unless the
user's choice of people excludes it. Each photo also has a row in the ledger.
"""

from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.words import label_outcome
from faceloom.errors import UserError
from faceloom.exports.stills import list_stills
from faceloom.review.media.jobs import MediaItem
from faceloom.review.people import ReviewPeople
from faceloom.review.samples import ReviewSamples
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.decisions.left_out import DROPPED_REASON, OTHER_PERSON_REASON
from faceloom.shards.decisions.stills import (
    UNUSED_OUTCOME,
    StillRow,
    get_stills_per_person,
    list_approved_stills,
    read_stills,
    resolve_face_track_decisions,
    resolve_still_decisions,
)
from faceloom.shards.decisions.verdicts import get_withheld_reason
from faceloom.shards.format.photos import PHOTO_RULE, are_photos
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE
from faceloom.shards.side_tables.prompts import read_prompts
from faceloom.shards.side_tables.trigger import add_trigger_word

_LEDGER_COLUMNS = ["clip_id", "of_clip", "dataset", "source_key", "path", "outcome", "rule", "message"]


class ReviewStills:
    """The rows of the page's view of stills: first :attr:`kept`, and then :attr:`rejected`. Each row has a ``status``.

    Call :meth:`apply` before using it.

    Attributes:
        num_wanted: The number of stills per person that the build was asked for, or 0.
        prompts: The prompt of each still in the export by id, or None if there is no export.
        kept: The stills that curation kept, as :func:`resolve_still_decisions` returns them. Dropped ones are included.
            Each says whether a reviewer has approved it (``fine``), and why it is not used (``left_out``, or None).
        used: The number of stills that are trained on, by person id.
        found: The number of all rows of ``kept``, by person id.
        outdated_ids: The ids of the stills that must enter the export, leave it, or get another prompt. It also has the ids
            of rejected photos that a reviewer has kept.
    """

    def __init__(self, dataset: Path, export: Path | None, samples: ReviewSamples, people: ReviewPeople) -> None:
        self._dataset = dataset
        self._samples = samples
        self._people = people
        self._table = read_stills(dataset)
        self.num_wanted = get_stills_per_person(self._table)
        self.prompts = None if export is None else {still.still_id: still.prompt for still in list_stills(export)}
        self._trigger = prompts.trigger if self.num_wanted and (prompts := read_prompts(dataset)) else None
        self._applied_decisions: list[ReviewDecision] | None = None

    def apply(self, in_force: Sequence[ReviewDecision]) -> None:
        """Update the statuses, the counts and :attr:`outdated_ids` for the reviewers' decisions. No row gets another number.

        Args:
            in_force: The active decisions, oldest first.
        """
        decisions = [decision for decision in in_force if decision.of in ("still", "shot", "person")]
        if decisions == self._applied_decisions:
            return

        self.kept = resolve_still_decisions(self._dataset, decisions, self._people.stored, self._table)
        for still in self.kept:
            statuses = {None: "kept" if still["fine"] else "new", DROPPED_REASON: "dropped"}
            still["status"] = statuses.get(still["left_out"], "left out")
        used_stills = [still for still in self.kept if not still["left_out"]]
        self.used, self.found = (Counter(still["person"] for still in stills) for stills in (used_stills, self.kept))

        # Compare the pairs of id and prompt that the export should have with those that it has.
        expected_prompts = {
            still["still_id"]: add_trigger_word(still["caption"] or "", self._trigger) for still in used_stills
        }
        self.outdated_ids = (
            set[str]()
            if self.prompts is None
            else {still_id for still_id, _ in expected_prompts.items() ^ self.prompts.items()}
        )

        # A rejected photo that a reviewer has kept is exempt from the filters, but has not become a still yet.
        self._faces = self._list_rejected_faces(decisions)
        approved_ids = list_approved_stills(decisions)
        self.outdated_ids |= {face["clip_id"] for face in self._faces if face["still_id"] in approved_ids}
        self._applied_decisions = decisions

    def list_ids(self, status: str) -> list[str]:
        """Return the ids of the stills that are ``exported``, ``not exported`` although in use, or ``doubtful`` after a
        takedown.
        """
        if status == "doubtful":
            return [still["still_id"] for still in self.kept if get_withheld_reason(still["drops"])]
        if self.prompts is None:
            return []
        if status == "exported":
            return list(self.prompts)
        return list({still["still_id"] for still in self.kept if not still["left_out"]} - self.prompts.keys())

    def find_face(self, photo: StillRow) -> StillRow:
        """Return the row of ``stills.parquet`` that a decision to keep a rejected photo refers to: that of its tallest
        eligible face.

        Raises:
            UserError: If the photo has no rejected face of a person who is chosen and not dropped.
        """
        if not (faces := [face for face in self._faces if face["clip_id"] == photo["clip_id"]]):
            raise UserError(
                "a photo can be kept only if a filter rejected it, and its person is selected for training and not "
                "dropped"
            )
        return max(faces, key=lambda row: row["face"][3] - row["face"][1])

    def _list_rejected_faces(self, decisions: Sequence[ReviewDecision]) -> list[StillRow]:
        """Return the rows of the rejected faces in photos whose face tracks are chosen and not dropped, each with its
        photo's ``clip_id``.
        """
        if not len(
            rejected_rows := self._table.filter(pc.field("time_s").is_null() & (pc.field("outcome") == "rejected"))
        ):
            return []
        people = self._people.stored
        face_tracks = people.filter(pc.and_(people["chosen"], pc.is_in(people["lane_id"], rejected_rows["lane_id"])))
        drops = resolve_face_track_decisions(face_tracks, people, decisions).drops
        photo_id_by_face_track = {
            face_track["lane_id"]: face_track["clip_id"]
            for index, face_track in enumerate(face_tracks.to_pylist())
            if index not in drops
        }
        return [
            row | {"clip_id": photo_id_by_face_track[row["lane_id"]]}
            for row in rejected_rows.to_pylist()
            if row["lane_id"] in photo_id_by_face_track
        ]

    @cached_property
    def rejected(self) -> list[StillRow]:
        """The photos that gave no still, sorted by source, followed by rejected video frames. They are read on first use.

        Each row has a ``reason``. Photos that were taken down are omitted, and the list is empty if no stills were
        asked for.
        """
        if not self.num_wanted:
            return []

        face_tracks_by_photo: dict[str, list[StillRow]] = {}
        for face_track in self._people.face_tracks.filter(
            are_photos(self._people.face_tracks["source_key"])
        ).to_pylist():
            face_tracks_by_photo.setdefault(face_track["clip_id"], []).append(face_track)

        # The outcome ``unused`` means that a face was never tried as a still.
        tried_photos = self._table.filter(pc.field("time_s").is_null() & (pc.field("outcome") != UNUSED_OUTCOME))
        attempt_by_face_track = {row["lane_id"]: row for row in tried_photos.to_pylist()}

        # Go through the photos in the ledger, and give each that has no kept face the keys of a still.
        rejected_photos = []
        for block, rows in LedgerTable(self._dataset).iter_blocks(_LEDGER_COLUMNS):
            for row in rows.filter(are_photos(rows["source_key"])).to_pylist():
                faces = sorted(
                    face_tracks_by_photo.get(row["clip_id"], ()), key=lambda face_track: not face_track["chosen"]
                )
                attempts = [
                    attempt_by_face_track[face_track["lane_id"]]
                    for face_track in faces
                    if face_track["lane_id"] in attempt_by_face_track
                ]
                if row["rule"] != TAKEN_DOWN_RULE and all(attempt["outcome"] != "kept" for attempt in attempts):
                    row |= {name: faces[0][name] if faces else None for name in ("person", "lane_id")}
                    row |= {"still_id": row["clip_id"], "part": block, "time_s": None, "caption": None}
                    rejected_photos.append(
                        row | {"status": "rejected", "reason": _explain_rejected_photo(row, faces, attempts)}
                    )
        return sorted(rejected_photos, key=lambda row: row["source_key"]) + self._list_rejected_frames()

    def _list_rejected_frames(self) -> list[StillRow]:
        """Return the rejected video frames of the chosen people who have too few stills, sorted by source and time.

        Other people's frames are omitted, because it is normal for some frames to be rejected before good ones are found.
        """
        people_with_enough = pa.array(
            [person for person, num_stills in self.found.items() if num_stills >= self.num_wanted], pa.string()
        )
        face_tracks = self._people.face_tracks.filter(pc.field("chosen") & ~pc.field("person").isin(people_with_enough))
        rows = self._table.filter(pc.field("time_s").is_valid() & (pc.field("outcome") == "rejected"))
        rows = rows.select(["still_id", "lane_id", "dataset", "source_key", "time_s", "reason", "caption"])
        rows = rows.join(face_tracks.select(["lane_id", "person", "part", "clip_id"]), "lane_id", join_type="inner")
        rows = rows.sort_by([(name, "ascending") for name in ("source_key", "time_s", "still_id")])
        return [row | {"status": "rejected"} for row in rows.to_pylist()]

    @cached_property
    def ids(self) -> pa.Array:
        """The ``still_id`` of each row, for :attr:`kept` followed by :attr:`rejected`."""
        return pa.array([still["still_id"] for still in self.kept + self.rejected], pa.string())

    def get_row(self, row: int) -> StillRow:
        """Return the still, rejected photo or rejected frame with this row number."""
        return self.kept[row] if row < len(self.kept) else self.rejected[row - len(self.kept)]

    def find(self, still_id: str) -> StillRow:
        """Return the still, rejected photo or rejected frame with this id. Raise :class:`UserError` if there is none."""
        if (row := pc.index(self.ids, still_id).as_py()) < 0:
            raise UserError("this still is no longer in the dataset; reload the page")
        return self.get_row(row)

    def find_item(self, still_id: str) -> MediaItem:
        """Return the media item that shows the row with this id: a still's file, or else the source of a rejected photo
        or frame.

        Raises:
            UserError: If no row has this id.
        """
        still = self.find(still_id)
        if still["status"] == "rejected":
            return MediaItem(still["part"], still["clip_id"], still["time_s"], still["time_s"])

        # A media item names a ledger row by its block and its id. A still gets these from its face track.
        face_tracks = self._people.stored
        face_track_row = pc.index(face_tracks["lane_id"], still["lane_id"]).as_py()
        return MediaItem(
            face_tracks["part"][face_track_row].as_py(),
            face_tracks["clip_id"][face_track_row].as_py(),
            file=still["file"],
        )


def _explain_rejected_photo(photo: StillRow, faces: Sequence[StillRow], attempts: Sequence[StillRow]) -> str:
    """Return the reason why a photo gave no still.

    Args:
        photo: The photo's row of the ledger.
        faces: The face tracks in the photo, with the chosen ones first.
        attempts: The rows of ``stills.parquet`` for those face tracks that were tried.
    """
    # The ledger gives a photo that shows a face the rule ``photo``, unless it is a duplicate. Any other entry is itself
    # the reason.
    if photo["rule"] != PHOTO_RULE:
        return str(photo.get("message") or label_outcome(photo["outcome"], photo["rule"])).removeprefix(
            f"{photo['path']} "
        )
    if not faces:
        return "no face was found"
    if not faces[0]["chosen"]:
        return OTHER_PERSON_REASON
    if not attempts:
        return "not processed, because the person already had enough stills or was dropped"
    return "; ".join(dict.fromkeys(attempt["reason"] for attempt in attempts))
