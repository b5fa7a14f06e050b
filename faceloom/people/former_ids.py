"""Look up and report the face tracks that have left a *former id*, under which the user still knows them.

``migrations.py`` records them in the metadata of ``people.parquet`` when a stricter clustering splits a person.
"""

from collections.abc import Collection

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.side_tables.people import get_former_face_tracks
from faceloom.shards.side_tables.reviewed_people import SPLIT_OFF_COLUMN, is_reviewed

_MAX_NAMED_IDS = 10


def find_split_off_people(people: pa.Table, former_ids: Collection[str]) -> tuple[set[str], set[str]]:
    """Return the ids of the people who have face tracks that have left some ids. Face tracks that a reviewer has split
    off do not count.

    Returns:
        The people who consist of such face tracks, and those who also have other face tracks.
    """
    former_face_tracks = get_former_face_tracks(people) or {}
    face_track_ids = [lane_id for former_id in former_ids for lane_id in former_face_tracks.get(former_id, ())]
    if not face_track_ids:
        return set(), set()
    has_left = pc.is_in(people["lane_id"], pa.array(face_track_ids, pa.string()))
    if is_reviewed(people):
        has_left = pc.and_not(has_left, people[SPLIT_OFF_COLUMN])
    moves = people.select(["lane_id", "person"]).filter(has_left)
    whole_ids = set(filter_whole_people(people, moves)["person"].to_pylist())
    return whole_ids, set(moves["person"].to_pylist()) - whole_ids


def filter_whole_people(people: pa.Table, moves: pa.Table, *columns: str) -> pa.Table:
    """Group some face tracks by ``person`` and further columns, and return the groups that have all face tracks of
    their person.
    """
    groups = moves.group_by(["person", *columns]).aggregate([("lane_id", "count_distinct")])
    totals = pc.value_counts(people["person"])
    num_face_tracks = totals.field("counts").take(pc.index_in(groups["person"], totals.field("values")))
    return groups.filter(pc.equal(groups["lane_id_count_distinct"], num_face_tracks))


def describe_changed_ids(people: pa.Table, previous: pa.Table) -> str | None:
    """Return a note on the ids that have lost face tracks since the table ``previous``, or None if there are none."""
    known_face_tracks = get_former_face_tracks(previous) or {}
    changes = {
        former_id: face_track_ids
        for former_id, face_track_ids in (get_former_face_tracks(people) or {}).items()
        if not set(face_track_ids) <= set(known_face_tracks.get(former_id, ()))
    }
    if not changes:
        return None
    descriptions = []
    for former_id in sorted(changes)[:_MAX_NAMED_IDS]:
        has_left = pc.is_in(people["lane_id"], pa.array(changes[former_id], pa.string()))
        present_ids = people["person"].filter(pc.or_(has_left, pc.equal(people["person"], former_id))).unique()
        descriptions.append(f"{former_id} is now {' + '.join(sorted(present_ids.to_pylist()))}")
    total_text = f", … {len(changes):,} in all" if len(changes) > _MAX_NAMED_IDS else ""
    return (
        f"the ids of some people have changed: {', '.join(descriptions)}{total_text}; a takedown of a former id still "
        "removes everything that it stood for"
    )
