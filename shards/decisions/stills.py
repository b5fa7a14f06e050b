"""Read and write ``stills.parquet``, and determine which stills an export gets.

A still is taken from a video frame or a photo. The table lists every frame and photo that was tried, and those that
were kept have an image file in ``stills/``. Each belongs to a face track, which in a photo is one face.

Which stills an export gets is computed from the people and the reviewers' decisions, so it is never outdated. The table
of people, ``people.parquet``, has one row per face track, with its ``person`` and ``chosen``, which is False if
``--person`` excludes the face track.
"""

import hashlib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.id_index import is_among
from faceloom.errors import UserError
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision, list_active_decisions, read_decisions
from faceloom.shards.decisions.left_out import DROPPED_REASON, OTHER_PERSON_REASON, REPLACED_REASON, TAKEN_DOWN_REASON
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.verdicts import PEOPLE_SPAN_COLUMNS, DecisionResolver, ReviewVerdicts
from faceloom.shards.format.inventory import add_to_inventory, read_dataset_table
from faceloom.shards.side_tables.people import make_face_track_keys, read_people
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.storage.whole_files import file_names, read_bytes, remove_files, remove_temporaries, write_table

STILLS_NAME = "stills.parquet"
STILLS_FOLDER = "stills"
STILLS_ADVICE = "run `build` again with the same --stills, or "
"""The advice in the error message about a lost ``stills.parquet``."""
STILL_FILE = re.compile(r"[0-9a-f]{16}\.(png|jpg|txt)")
"""Matches the name of a still's image or text file."""
SPARE = "is not needed, because its person has enough stills"
"""The reason for leaving out a still whose person already has the requested number."""
_NO_LONGER_KEPT_REASON = "is no longer kept by a reviewer"
"""The reason for leaving out a photo that failed a filter, once the reviewer's decision to keep it is undone."""
SCHEMA = pa.schema(
    [
        pa.field("still_id", pa.string(), nullable=False),
        pa.field("lane_id", pa.string(), nullable=False),
        pa.field("dataset", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        ("time_s", pa.float64()),
        ("face", pa.list_(pa.float64())),
        pa.field("outcome", pa.string(), nullable=False),
        ("rule", pa.string()),
        ("reason", pa.string()),
        ("statistics", pa.map_(pa.string(), pa.float64())),
        ("look", pa.binary()),
        ("crop", pa.list_(pa.int32())),
        ("width", pa.int32()),
        ("height", pa.int32()),
        ("file", pa.string()),
        ("sha256", pa.string()),
        ("caption", pa.string()),
        ("caption_source", pa.string()),
    ]
)
"""The columns of the table, whose rows are in the order in which they were tried.

- ``time_s`` is null for a photo.
- ``face`` is x0, y0, x1, y1 as fractions of the image, and ``crop`` is such a box in pixels.
- ``outcome`` is ``kept``, ``rejected``, ``failed`` or ``unused``.
- ``rule`` is the filter that failed. A kept photo has one if a reviewer has overruled that filter.
- ``look`` is a thumbnail of the scene, for comparing stills.
- ``file`` is a name in :data:`STILLS_FOLDER`.
"""
STILL_FACE_TRACK_COLUMNS = ["lane_id", "clip_id", "chosen", *PEOPLE_SPAN_COLUMNS]
"""The columns of ``people.parquet`` that :func:`resolve_still_decisions` needs."""
STILLS_PER_PERSON_KEY = b"wanted"
"""The metadata key of the number of stills that each person should get."""
UNUSED_OUTCOME = "unused"
"""The outcome of a photo that has not been tried. Until it is, its ``still_id`` is the id of its face track."""

StillRow = dict[str, Any]


def read_stills(root: Path) -> pa.Table:
    """Read the table, or return an empty one if the dataset has none. Raise :class:`UserError` if it is lost or damaged."""
    remedy = "delete it, and run `build` again with the same --stills"
    stills = read_dataset_table(root, STILLS_NAME, remedy=remedy, advice=STILLS_ADVICE)
    return SCHEMA.empty_table() if stills is None else stills


def write_stills(root: Path, stills: pa.Table) -> None:
    """Replace ``stills.parquet`` atomically, and add it to the dataset's inventory."""
    write_table(root / STILLS_NAME, stills)
    add_to_inventory(root, [STILLS_NAME])


def get_stills_per_person(stills: pa.Table) -> int:
    """Return the value of ``--stills`` with which the table was written, or 0 if it has none."""
    return int((stills.schema.metadata or {}).get(STILLS_PER_PERSON_KEY, 0))


def read_still_image(root: Path, still: Mapping[str, Any]) -> bytes:
    """Return the bytes of a kept still's image file, given its row.

    Raises:
        UserError: If the file is missing, or differs from the row's sha256.
        OSError: If it cannot be read.
    """
    path = root / STILLS_FOLDER / still["file"]
    remedy = "run `build` again to recreate it"
    try:
        data = read_bytes(path)
    except FileNotFoundError:
        raise UserError(f"{path} is missing; {remedy}") from None
    if hashlib.sha256(data).hexdigest() != still["sha256"]:
        raise UserError(f"{path} is damaged; delete it, and {remedy}")
    return data


def remove_unlisted_images(root: Path, stills: pa.Table) -> None:
    """Delete the files of stills that the table does not name. No other process may be writing stills at the same time."""
    if names := file_names(folder := root / STILLS_FOLDER) - set(stills["file"].to_pylist()):
        remove_temporaries(folder)
        remove_files([folder / name for name in names if STILL_FILE.fullmatch(name)])


def remap_still_face_tracks(stills: pa.Table, before: pa.Table, after: pa.Table) -> pa.Table:
    """Return the stills whose face tracks survive a change to the table of people, each with its face track's new id.

    A face track whose id is gone is matched by its source, start time and face box.

    Args:
        before: The table of people before the change.
        after: The table of people after it.
    """
    if pc.all(is_among(stills["lane_id"], after["lane_id"]), min_count=0).as_py():
        return stills

    # Find each still's row in `after`, by its face track's id or else by the key that the face track had in `before`.
    face_track_keys = make_face_track_keys(before).take(pc.index_in(stills["lane_id"], before["lane_id"]))
    face_track_indices = pc.coalesce(
        pc.index_in(stills["lane_id"], after["lane_id"]), pc.index_in(face_track_keys, make_face_track_keys(after))
    )
    return with_columns(
        stills.filter(face_track_indices.is_valid()), lane_id=after["lane_id"].take(face_track_indices.drop_null())
    )


def get_still_span(still: Mapping[str, Any]) -> FaceSpan:
    """Return the place by which a decision names a still. It has the still's id and no time, so it matches no sample."""
    return FaceSpan(dataset=still["dataset"], source=still["source_key"], sample=still["still_id"])


def reject_still(still: StillRow, rule: str, reason: str, outcome: str = "rejected") -> StillRow:
    """Return a copy of a still's row with the given outcome, rule and reason, and with the fields of its image cleared."""
    cleared_fields = dict.fromkeys(("look", "crop", "width", "height", "file", "sha256"))
    return still | cleared_fields | {"outcome": outcome, "rule": rule, "reason": reason}


def list_approved_stills(decisions: Sequence[ReviewDecision]) -> frozenset[str]:
    """Return the ids of the stills that the active ``decisions`` keep. The photos among them are exempt from all filters."""
    keep_decisions = (decision for decision in decisions if (decision.of, decision.action) == ("still", "keep"))
    return frozenset(place.sample for decision in keep_decisions for place in decision.places if place.sample)


def resolve_still_decisions(
    root: Path,
    decisions: Sequence[ReviewDecision] | None = None,
    people: pa.Table | None = None,
    stills: pa.Table | None = None,
) -> list[StillRow]:
    """Return the rows of the kept stills, photos first, with the reviewers' decisions applied.

    A still whose face track is not in ``people`` is omitted. A reviewer's caption replaces the stored one, and each row
    gets four more keys:

    - ``person``: the id of the person whom it shows.
    - ``left_out``: the reason why an export leaves it out, or None.
    - ``drops``: the decisions that drop it.
    - ``fine``: whether a reviewer has approved it.

    Args:
        decisions: The active decisions. If None, they are read.
        people: The :data:`STILL_FACE_TRACK_COLUMNS` of ``people.parquet``. If None, they are read.
        stills: The table of stills. If None, it is read.
    """
    stills = read_stills(root) if stills is None else stills
    if not len(kept_stills := stills.filter(pc.equal(stills["outcome"], "kept"))):
        return []
    people = read_people(root, STILL_FACE_TRACK_COLUMNS) if people is None else people

    # Filter the face tracks first, so that no hash table of all face tracks is built.
    still_face_tracks = people.filter(pc.is_in(people["lane_id"], kept_stills["lane_id"]))
    kept_stills = kept_stills.filter(pc.is_in(kept_stills["lane_id"], still_face_tracks["lane_id"]))
    face_tracks = still_face_tracks.take(pc.index_in(kept_stills["lane_id"], still_face_tracks["lane_id"]))

    # `face_tracks` has one row per still. With the still's id as `clip_id`, the decisions about a still find that row,
    # and the verdicts are keyed by the still's index.
    decisions = list_active_decisions(read_decisions(root)) if decisions is None else decisions
    verdicts = resolve_face_track_decisions(
        with_columns(face_tracks, clip_id=kept_stills["still_id"]), people, decisions
    )
    is_replaced = read_replaced(root).is_replaced(face_tracks)
    stills_per_person = get_stills_per_person(stills)
    taken_down = read_takedown_keys(root)
    num_taken = Counter[str]()
    rows = kept_stills.append_column("person", face_tracks["person"]).to_pylist()

    # Fill each person's quota with photos first, starting with those for which a reviewer has overruled a filter.
    order = sorted(range(len(rows)), key=lambda index: (rows[index]["time_s"] is not None, not rows[index]["rule"]))
    approved_ids = list_approved_stills(decisions)
    for index in order:
        row = rows[index]

        # The first reason that applies is reported. A kept still has a `rule` only if a reviewer has overruled that
        # filter. It then needs that approval, and is exported even beyond the quota.
        reasons = {
            TAKEN_DOWN_REASON: taken_down and taken_down.has(row),
            REPLACED_REASON: is_replaced[index],
            DROPPED_REASON: index in verdicts.drops,
            OTHER_PERSON_REASON: not face_tracks["chosen"][index].as_py(),
            _NO_LONGER_KEPT_REASON: row["rule"] and row["still_id"] not in approved_ids,
            SPARE: num_taken[row["person"]] >= stills_per_person and not row["rule"],
        }
        row["left_out"] = next((reason for reason, applies in reasons.items() if applies), None)
        row |= {"drops": verdicts.drops.get(index, []), "fine": index in verdicts.kept}
        if index in verdicts.captions:
            row |= {"caption": verdicts.captions[index], "caption_source": "review"}
        num_taken[row["person"]] += row["left_out"] is None
    return [rows[index] for index in order]


def resolve_face_track_decisions(
    face_tracks: pa.Table, people: pa.Table, decisions: Sequence[ReviewDecision]
) -> ReviewVerdicts:
    """Apply the decisions about shots, people and stills to ``face_tracks``, and return the verdicts by row of that table.

    Args:
        face_tracks: Rows of ``people.parquet``. A decision about a still applies to the row that has the still's id as its
            ``clip_id``.
        people: All face tracks of the dataset, in which the people that decisions name are looked up.
    """
    # The resolver knows no stills, so they are passed as samples. Decisions about real samples do not apply to stills.
    decisions = [
        decision.model_copy(update={"of": "clip"}) if decision.of == "still" else decision
        for decision in decisions
        if decision.of in ("still", "shot", "person")
    ]
    if not decisions:
        return ReviewVerdicts(face_tracks)
    # Present each face track to the resolver as a track with one sample.
    samples, tracks = (with_columns(table, track=table["lane_id"]) for table in (face_tracks, people))
    return DecisionResolver(samples, tracks).resolve(decisions)
