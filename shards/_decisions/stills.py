"""``stills.parquet``: the frames and photos that were tried as stills. Those that were kept have a file in ``stills/``.

Which of them an export gets is computed from the people and the decisions, so it is never outdated.
"""

import hashlib
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.id_index import is_among
from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision, list_active_decisions, read_decisions
from faceloom.shards._decisions.left_out import DROPPED_REASON, OTHER_PERSON_REASON, REPLACED_REASON
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._decisions.verdicts import PEOPLE_SPAN_COLUMNS, DecisionResolver, ReviewVerdicts
from faceloom.shards._format.inventory import add_to_inventory, open_dataset_file
from faceloom.shards._side_tables.people import make_lane_keys, read_people
from faceloom.storage._whole_files import file_names, read_bytes, remove_files, remove_temporaries, write_table

STILLS_NAME = "stills.parquet"
STILLS_FOLDER = "stills"
STILLS_ADVICE = "give `build` its --stills again, or "
STILL_FILE = re.compile(r"[0-9a-f]{16}\.(png|jpg|txt)")
SPARE = "is not needed, because its person has enough stills"
_UNDONE = "is no longer kept by a reviewer"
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
"""In the order of the tries. ``time_s`` is null for a photo. ``face`` is x0, y0, x1, y1 as shares of the picture, and
``crop`` the same in pixels. ``outcome`` is kept, rejected, failed or unused. ``file`` is a name in :data:`STILLS_FOLDER`.
A kept photo has a ``rule`` if a reviewer has overruled it."""
STILL_LANE_COLUMNS = ["lane_id", "clip_id", "chosen", *PEOPLE_SPAN_COLUMNS]
"""What this needs of ``people.parquet``."""
STILLS_PER_PERSON_KEY = b"wanted"
"""In the metadata: the number of stills of each person."""
UNUSED_OUTCOME = "unused"
"""The outcome of a photo that was not tried. Until then, it has the id of its lane."""

StillRow = dict[str, Any]


def read_stills(root: Path) -> pa.Table:
    """The table of the dataset ``root``; empty if it has none. Raises :class:`UserError` if it is lost or damaged."""
    try:
        source = open_dataset_file(root, STILLS_NAME, advice=STILLS_ADVICE)
        return SCHEMA.empty_table() if source is None else pq.read_table(source, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{root / STILLS_NAME} cannot be read ({error}); delete it, and give `build` its --stills again"
        ) from None


def write_stills(root: Path, stills: pa.Table, wanted: int | None = None) -> None:
    """Replace the table, whole or not at all. Without ``wanted``, its metadata has that number."""
    notes = (stills.schema.metadata or {}) | ({} if wanted is None else {STILLS_PER_PERSON_KEY: str(wanted)})
    write_table(root / STILLS_NAME, stills.replace_schema_metadata(notes))
    add_to_inventory(root, [STILLS_NAME])


def get_stills_per_person(stills: pa.Table) -> int:
    """The ``--stills`` that the table was written with."""
    return int((stills.schema.metadata or {}).get(STILLS_PER_PERSON_KEY, 0))


def read_still_image(root: Path, still: Mapping[str, Any]) -> bytes:
    """The file of a kept still. Raises :class:`UserError` if it is lost or damaged, and ``OSError``."""
    path = root / STILLS_FOLDER / still["file"]
    again = "run `build` again, which cuts it anew"
    try:
        data = read_bytes(path)
    except FileNotFoundError:
        raise UserError(f"{path} is missing; {again}") from None
    if hashlib.sha256(data).hexdigest() != still["sha256"]:
        raise UserError(f"{path} is damaged; delete it, and {again}")
    return data


def remove_unlisted_images(root: Path, stills: pa.Table) -> None:
    """Delete the pictures that the table ``stills`` does not name. Nobody may be writing any."""
    if names := file_names(folder := root / STILLS_FOLDER) - set(stills["file"].to_pylist()):
        remove_temporaries(folder)
        remove_files([folder / name for name in names if STILL_FILE.fullmatch(name)])


def remap_still_lanes(stills: pa.Table, before: pa.Table, after: pa.Table) -> pa.Table:
    """The ``stills`` whose lanes stay if the table of people changes, also under another id."""
    if pc.all(is_among(stills["lane_id"], after["lane_id"]), min_count=0).as_py():
        return stills
    names = make_lane_keys(before).take(pc.index_in(stills["lane_id"], before["lane_id"]))
    at = pc.coalesce(pc.index_in(stills["lane_id"], after["lane_id"]), pc.index_in(names, make_lane_keys(after)))
    return with_columns(stills.filter(at.is_valid()), lane_id=after["lane_id"].take(at.drop_null()))


def get_still_span(still: Mapping[str, Any]) -> FaceSpan:
    """For a decision ``of`` a still. It has no time, so it concerns no clip."""
    return FaceSpan(dataset=still["dataset"], source=still["source_key"], sample=still["still_id"])


def reject_still(still: StillRow, rule: str, reason: str, outcome: str = "rejected") -> StillRow:
    """The row without its picture."""
    blank = dict.fromkeys(("look", "crop", "width", "height", "file", "sha256"))
    return still | blank | {"outcome": outcome, "rule": rule, "reason": reason}


def list_approved_stills(decisions: Sequence[ReviewDecision]) -> frozenset[str]:
    """The ids of the stills that these ``decisions`` in force keep. No rule holds for the photos among them."""
    keeps = (each for each in decisions if (each.of, each.action) == ("still", "keep"))
    return frozenset(place.sample for each in keeps for place in each.places if place.sample)


def resolve_still_decisions(
    root: Path,
    decisions: Sequence[ReviewDecision] | None = None,
    people: pa.Table | None = None,
    stills: pa.Table | None = None,
) -> list[StillRow]:
    """The kept rows, photos first, with a reviewer's ``caption`` and with four more keys.

    These are ``person``; ``left_out``, a reason or None; the decisions that are its ``drops``; and whether a reviewer has
    found it ``fine``. What is not given is read: the ``decisions`` in force, and :data:`STILL_LANE_COLUMNS` of the ``people``.
    """
    stills = read_stills(root) if stills is None else stills
    if not len(kept := stills.filter(pc.equal(stills["outcome"], "kept"))):
        return []
    people = read_people(root, STILL_LANE_COLUMNS) if people is None else people
    own = people.filter(pc.is_in(people["lane_id"], kept["lane_id"]))  # so that no hash table has all lanes
    kept = kept.filter(pc.is_in(kept["lane_id"], own["lane_id"]))
    lanes = own.take(pc.index_in(kept["lane_id"], own["lane_id"]))
    decisions = list_active_decisions(read_decisions(root)) if decisions is None else decisions
    verdicts = resolve_lane_decisions(with_columns(lanes, clip_id=kept["still_id"]), people, decisions)
    replaced = read_replaced(root).is_replaced(lanes)
    wanted = get_stills_per_person(stills)
    taken = Counter[str]()
    rows = kept.append_column("person", lanes["person"]).to_pylist()
    order = sorted(range(len(rows)), key=lambda at: (rows[at]["time_s"] is not None, not rows[at]["rule"]))
    approved = list_approved_stills(decisions)
    for at in order:
        row = rows[at]
        reasons = {
            REPLACED_REASON: replaced[at],
            DROPPED_REASON: at in verdicts.drops,
            OTHER_PERSON_REASON: not lanes["chosen"][at].as_py(),
            _UNDONE: row["rule"] and row["still_id"] not in approved,
            SPARE: taken[row["person"]] >= wanted and not row["rule"],
        }
        row["left_out"] = next((reason for reason, holds in reasons.items() if holds), None)
        row |= {"drops": verdicts.drops.get(at, []), "fine": at in verdicts.kept}
        if at in verdicts.captions:
            row |= {"caption": verdicts.captions[at], "caption_source": "review"}
        taken[row["person"]] += row["left_out"] is None
    return [rows[at] for at in order]


def resolve_lane_decisions(lanes: pa.Table, people: pa.Table, decisions: Sequence[ReviewDecision]) -> ReviewVerdicts:
    """What ``decisions`` about shots and people mean for these ``lanes``, and those about a still for its ``clip_id``."""
    decisions = [
        each.model_copy(update={"of": "clip"}) if each.of == "still" else each
        for each in decisions
        if each.of in ("still", "shot", "person")
    ]
    if not decisions:
        return ReviewVerdicts(lanes)
    # To the judge, each lane is a track with one sample.
    samples, tracks = (with_columns(each, track=each["lane_id"]) for each in (lanes, people))
    return DecisionResolver(samples, tracks).resolve(decisions)
