"""Keep people recognisable whose ids come from an earlier release, which clustered faces less strictly.

When such a dataset grows or is reused, its faces are clustered again, and one earlier person may become two. Only one
of them keeps the id that the user knows, and the face tracks of the other have *left* that id. The metadata of
``people.parquet`` then lists them under that *former id*, so that a takedown of it still removes them. A person whose
face tracks have all left one id gets that id's name if they have none, and is chosen with that id. A person whom a
reviewer has dropped or named is not split.
"""

from collections import defaultdict
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.curation.stored_settings import has_former_analysis
from faceloom.people.former_ids import filter_whole_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import list_active_decisions, read_decisions
from faceloom.shards.decisions.places import FaceSpanIndex
from faceloom.shards.decisions.verdicts import people_of
from faceloom.shards.side_tables.people import get_former_face_tracks, with_former_face_tracks
from faceloom.shards.side_tables.reviewed_people import SPLIT_OFF_COLUMN, revert_review

FORMER_IDS_COLUMN = "former_ids"
"""The column of the inherited rows that has the result of :func:`list_ids_to_remember`."""
_ID_LISTS = pa.list_(pa.string())


def has_former_ids(root: Path, people: pa.Table) -> bool:
    """Return whether the ids in the table ``people`` of a dataset may go back to an earlier release."""
    return bool(len(people)) and (
        get_former_face_tracks(people) is not None or has_former_analysis(DatasetRecord.load(root).config)
    )


def list_ids_to_remember(people: pa.Table, *, has_former: bool) -> pa.Array:
    """Return each face track's former ids followed by its present one, or nulls if the table has no ids to remember.

    Args:
        has_former: The result of :func:`has_former_ids`.
    """
    if not has_former:
        return pa.nulls(len(people), _ID_LISTS)
    former_ids = defaultdict(list)
    for former_id, face_track_ids in (get_former_face_tracks(people) or {}).items():
        for lane_id in face_track_ids:
            former_ids[lane_id].append(former_id)
    face_tracks = zip(people["lane_id"].to_pylist(), revert_review(people)["person"].to_pylist(), strict=True)
    return pa.array([[*former_ids.get(lane_id, ()), person] for lane_id, person in face_tracks], _ID_LISTS)


def mask_dropped_people(root: Path, people: pa.Table) -> pa.ChunkedArray:
    """Return a mask of the face tracks of the people whom a reviewer has dropped.

    A drop names only a few face tracks, so after a split it would apply to just one of the resulting people.
    """
    drops = [
        decision
        for decision in list_active_decisions(read_decisions(root))
        if (decision.action, decision.of) == ("drop", "person")
    ]
    index = FaceSpanIndex(people)
    dropped_ids = [person for drop in drops for person in people_of(drop, index, people)]
    return pc.is_in(people["person"], pa.array(dropped_ids, pa.string()))


def remember_former_ids(people: pa.Table, earlier: pa.Table) -> pa.Table:
    """Return the newly clustered table ``people``, with metadata that lists for each former id the face tracks that
    have left it. A person without a name gets that of a former id, if all their face tracks have left that id.

    Args:
        earlier: The rows from which the ids were inherited, with :data:`FORMER_IDS_COLUMN`.
    """
    if earlier[FORMER_IDS_COLUMN].null_count == len(earlier):
        return people

    # A face track that a reviewer has split off is known to show somebody else.
    earlier = earlier.filter(pc.invert(earlier[SPLIT_OFF_COLUMN]))
    id_lists = earlier[FORMER_IDS_COLUMN].take(pc.index_in(people["lane_id"], earlier["lane_id"])).combine_chunks()
    moves = people.select(["lane_id", "person"]).take(pc.list_parent_indices(id_lists))
    moves = moves.append_column("former", pc.list_flatten(id_lists)).filter(pc.field("former") != pc.field("person"))
    face_tracks_by_id: defaultdict[str, set[str]] = defaultdict(set)
    for move in moves.to_pylist():
        face_tracks_by_id[move["former"]].add(move["lane_id"])

    # Somebody without a name of their own gets that of the id which all their face tracks have left. Any other face
    # track may show a stranger, whom a takedown of the name must not remove.
    moves = moves.append_column("name", people["person_name"].take(pc.index_in(moves["former"], people["person"])))
    heirs = filter_whole_people(people, moves.filter(moves["name"].is_valid()), "name").sort_by("name")
    former_names = heirs["name"].take(pc.index_in(people["person"], heirs["person"]))
    named_people = with_columns(people, person_name=pc.coalesce(people["person_name"], former_names))
    return with_former_face_tracks(named_people.replace_schema_metadata(people.schema.metadata), face_tracks_by_id)
