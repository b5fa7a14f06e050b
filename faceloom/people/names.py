"""Validate the names that reviewers give to people, and look people up by name or id."""

import unicodedata

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.people.ids import is_person_id
from faceloom.shards.side_tables.reviewed_people import SPLIT_OFF_COLUMN, is_reviewed, revert_review

ALL_PEOPLE = "all"
"""The value of ``--person`` that means everybody."""
_MAX_NAME_CHARACTERS = 200
_JOINERS = "\u200c\u200d"
"""The zero-width non-joiner and joiner. They are invisible, but are part of the spelling in Persian, in Indic scripts
and in emoji.
"""


def validate_person_name(text: str) -> str:
    """Return ``text`` as it is stored as a person's name, which is empty if the text is blank.

    Raises:
        UserError: If the name has an unprintable character, is too long, is ``all``, or looks like a person's id.
    """
    for character in text:
        if unicodedata.category(character) in ("Cc", "Cs") and not character.isspace():
            raise UserError(f"the name contains the unprintable character U+{ord(character):04X}; type it again")
    name = normalise_person_name(text)
    if len(name) > _MAX_NAME_CHARACTERS:
        raise UserError(f"the name has {len(name):,} characters; shorten it to {_MAX_NAME_CHARACTERS}")
    if name == ALL_PEOPLE:
        raise UserError(f"this name is reserved, because --person {ALL_PEOPLE} means everybody; choose another name")
    if is_person_id(name.lower()):
        raise UserError(f"{name} looks like the id of a person; choose another name")
    return name


def normalise_person_name(text: str) -> str:
    """Return ``text`` in Unicode NFC, on one line, with single spaces, and without invisible characters other than
    inner joiners.

    Names that look the same are then equal.
    """
    invisible_categories = ("Cc", "Cf", "Cs")
    visible_characters = (
        character
        for character in text
        if character.isspace() or character in _JOINERS or unicodedata.category(character) not in invisible_categories
    )
    return " ".join(unicodedata.normalize("NFC", "".join(visible_characters)).split()).strip(f" {_JOINERS}")


def find_people_by_name(people: pa.Table, who: str, *, include_former: bool = True) -> list[str]:
    """Return the sorted ids of the people whose id or name is ``who``.

    Args:
        people: ``people.parquet``, with all its columns. Each row has the id of its ``person`` and the ``person_name``.
        who: An id or a name. A name from the manifest may be given without its prefix ``dataset/``.
        include_former: If nobody has this id or name now, return the people who had it before a reviewer merged or renamed
            them.
    """
    # This is the table as it was before any reviewer's decision, so its names all come from the manifest.
    unreviewed = revert_review(people)
    listed_names = [
        person_name
        for person_name in unreviewed["person_name"].unique().drop_null().to_pylist()
        if person_name.partition("/")[2] == who
    ]
    names = pa.array([who, normalise_person_name(who), *listed_names], pa.string())

    def is_match(table: pa.Table) -> pa.ChunkedArray:
        return pc.or_(pc.equal(table["person"], who), pc.is_in(table["person_name"], names))

    ids = people["person"].filter(is_match(people)).unique().to_pylist()

    # Find who now has the face tracks that matched before the review. Skip those that a reviewer has split off, because
    # they show somebody else.
    if not ids and include_former and is_reviewed(people):
        ids = people["person"].filter(pc.and_not(is_match(unreviewed), people[SPLIT_OFF_COLUMN])).unique().to_pylist()
    return sorted(ids)
