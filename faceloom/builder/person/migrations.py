"""Resolve the ids of people that an earlier release has given, and that users may still pass to ``--person``."""

from collections.abc import Collection

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.people.former_ids import find_split_off_people
from faceloom.shards.side_tables.people import has_person_choice


def find_split_people(
    people: pa.Table, passed_ids: Collection[str], id_or_name: str, ids: Collection[str]
) -> tuple[set[str], list[str]]:
    """Return the people into whom an id of an earlier release was split, and notes on the doubtful ones.

    Args:
        people: The dataset's table of people.
        passed_ids: All ids that the user has passed to ``--person``.
        ids: The people who have the id or name now.
    """
    # An earlier release clustered faces less strictly, so face tracks may have left the id that the user knows.
    # ``whole_ids`` are the people who consist only of such face tracks, and ``mixed_ids`` those who have others
    # too.
    whole_ids, mixed_ids = find_split_off_people(people, {id_or_name, *ids})
    if not (split_ids := (whole_ids | mixed_ids).difference(ids)):
        return set(), []
    face_tracks = people.filter(pc.is_in(people["person"], pa.array([*ids, *split_ids], pa.string())))
    rows = face_tracks.group_by(["person", "person_name", "chosen"]).aggregate([]).to_pylist()

    # A name does not choose somebody who has another name now.
    if id_or_name not in passed_ids:
        split_ids -= {row["person"] for row in rows if row["person_name"]}

    # A person of ``mixed_ids`` may be a stranger, and is normally not accepted. The exception is one who is already
    # chosen together with all of ``ids``, such as a person of ``whole_ids`` who has since gained new footage.
    # Repeating the command must not remove that person from the export.
    chosen_ids = {row["person"] for row in rows if row["chosen"]} if has_person_choice(people) else set()
    accepted_ids = split_ids & (whole_ids | chosen_ids if chosen_ids.issuperset(ids) else whole_ids)
    notes = [
        f"note: {person} has some footage that belonged to {id_or_name}, but was excluded; if it is the same "
        f"person, add --person {person}"
        for person in sorted(split_ids - accepted_ids - set(passed_ids))
    ]
    return accepted_ids, notes
