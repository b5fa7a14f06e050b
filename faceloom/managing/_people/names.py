"""The names that reviewers give, and whom a name or an id means."""

import unicodedata

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.managing._people.ids import is_person_id
from faceloom.shards._side_tables.reviewed_people import SPLIT_OFF_COLUMN, is_reviewed, revert_review

ALL_PEOPLE = "all"
_MOST_CHARACTERS = 200
_JOINERS = "\u200c\u200d"
"""Invisible, but part of the spelling in Persian, in Indic scripts and in emoji."""


def validate_person_name(text: str) -> str:
    """``text`` as it is stored as a person's name; empty if it is blank. Raises :class:`UserError` if it can be no name."""
    for each in text:
        if unicodedata.category(each) in ("Cc", "Cs") and not each.isspace():
            raise UserError(f"the name has the character U+{ord(each):04X}, which cannot be shown; type it again")
    name = normalise_person_name(text)
    if len(name) > _MOST_CHARACTERS:
        raise UserError(f"the name has {len(name):,} characters; shorten it to {_MOST_CHARACTERS}")
    if name == ALL_PEOPLE:
        raise UserError(f"--person {ALL_PEOPLE} means everybody; choose another name")
    if is_person_id(name.lower()):
        raise UserError(f"{name} looks like the id of a person; choose another name")
    return name


def normalise_person_name(text: str) -> str:
    """``text`` in one line, with single spaces and nothing invisible. So names that look the same are the same."""
    hidden = ("Cc", "Cf", "Cs")
    shown = (each for each in text if each.isspace() or each in _JOINERS or unicodedata.category(each) not in hidden)
    return " ".join(unicodedata.normalize("NFC", "".join(shown)).split()).strip(f" {_JOINERS}")


def find_people_by_name(people: pa.Table, who: str, *, formerly: bool = True) -> list[str]:
    """The ids of those in the whole table ``people`` who have this id or name. A list's name may lack its dataset.

    If nobody has it now, it means the person who ``formerly`` had it, before a reviewer merged or renamed them.
    """
    found = revert_review(people)
    listed = [each for each in found["person_name"].unique().drop_null().to_pylist() if each.partition("/")[2] == who]
    names = pa.array([who, normalise_person_name(who), *listed], pa.string())

    def has_it(table: pa.Table) -> pa.ChunkedArray:
        return pc.or_(pc.equal(table["person"], who), pc.is_in(table["person_name"], names))

    ids = people["person"].filter(has_it(people)).unique().to_pylist()
    if not ids and formerly and is_reviewed(people):
        ids = people["person"].filter(pc.and_not(has_it(found), people[SPLIT_OFF_COLUMN])).unique().to_pylist()
    return sorted(ids)
