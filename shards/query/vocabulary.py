"""Collect the people and the joined columns that a condition may name, in one dataset or in a mix.

A name from a list of videos is stored as ``dataset/name``. Its *bare name* is the part after the first slash.
"""

import difflib
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from logging import getLogger
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.side_tables import people
from faceloom.shards.side_tables.measures import list_sql_words, mentions_columns
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys
from faceloom.shards.side_tables.reviewed_people import SPLIT_OFF_COLUMN, is_reviewed, revert_review
from faceloom.shards.side_tables.table_uses import TableUse, find_table_use

logger = getLogger(__name__)

_NO_PEOPLE = pa.schema(dict.fromkeys(people.COLUMNS, pa.string())).empty_table()


class RefusedCondition(UserError):
    """Raised for a valid condition that would not do what it says. An export may replace such a condition."""


@dataclass(frozen=True)
class Vocabulary:
    """What a condition may name besides the columns of the table on which it runs.

    Attributes:
        people: The ``person`` and ``person_name`` of everybody. One who is only listed has no id.
        former_people: The ids and names from before the review, each with the id of who has their face tracks now.
        taken_down: Recognises the names of the people who were taken down.
        joined_fields: The columns of the user's tables that the condition mentions, by name.
        partial_tables: For each of these whose table had skipped rows, which may name other datasets' videos, how it
            was joined.
    """

    people: pa.Table = field(default_factory=lambda: _NO_PEOPLE)
    former_people: pa.Table = field(default_factory=lambda: _NO_PEOPLE)
    taken_down: TakedownKeys = field(default_factory=lambda: TakedownKeys(frozenset()))
    joined_fields: Mapping[str, pa.Field] = field(default_factory=dict)
    partial_tables: Mapping[str, TableUse] = field(default_factory=dict)

    @classmethod
    def join(cls, parts: Iterable["Vocabulary"]) -> "Vocabulary":
        """Return what any of several datasets knows."""
        parts = [cls(), *parts]
        return cls(
            pa.concat_tables(part.people for part in parts),
            pa.concat_tables(part.former_people for part in parts),
            TakedownKeys.join(part.taken_down for part in parts),
            {name: column for part in parts for name, column in part.joined_fields.items()},
            {name: use for part in parts for name, use in part.partial_tables.items()},
        )

    def refuse_unjoined_tables(self, root: Path, columns: Collection[str], *, is_dataset: bool = True) -> None:
        """Raise :class:`UserError` if a member of a mix lacks a table whose skipped rows may name its videos.

        Args:
            columns: The columns that the member has.
            is_dataset: False for an export outside of a build, to which no table can be joined.
        """
        for name, use in self.partial_tables.items():
            # A labelled list that names nothing in a dataset may be read as a bare list there, without the labels.
            if name in columns or (name == f"{use.name}_label" and use.name in columns):
                continue
            options = (*use.options, *(flag for flag in ("--skip-unknown", "--allow-empty") if flag not in use.options))
            remedy = (
                f"to join it there too, run: {use.model_copy(update={'options': options}).format_command(root)}"
                if is_dataset
                else "no table can be joined to an export, so open the dataset from which it was made instead"
            )
            raise UserError(
                f"{root} has no column {name}, and may have videos that the table {use.name} lists, because it was joined "
                f"to another dataset of the mix with --skip-unknown; {remedy}"
            )

    def find_people(self, names: Collection[str], *, is_saved: bool = False) -> dict[str, set[str]]:
        """Return the ids of the people whom each id, name or bare name means.

        What nobody is called now means those who were called so before the review, as it does for ``--person``.

        Args:
            is_saved: Whether the condition was accepted earlier. A person may have left the dataset since, so an unknown
                name is then only reported.

        Raises:
            RefusedCondition: If a bare name stands for several names, or if a name is unknown and was not taken down.
        """
        matches = _match_names(self.former_people, names) | _match_names(self.people, names)
        for name in sorted(names):
            if len(ids_by_name := matches.get(name, {})) > 1:
                # A reviewer's name has no prefix, so only ids can tell it from a listed one.
                choices = sorted(
                    choice for full, ids in ids_by_name.items() for choice in (ids if full == name else [full])
                )
                raise RefusedCondition(
                    f"the name {quote_text(name)} in the condition is ambiguous; write one of these instead, or list "
                    f"several with IN or NOT IN: {', '.join(map(quote_text, choices))}"
                )
            if not ids_by_name and not any(map(self.taken_down.has_name, (name, name.partition("/")[2]))):
                if not is_saved:
                    raise RefusedCondition(self._describe_unknown(name))
                logger.warning("%s", self._describe_unknown(name))
        return {name: set().union(*matches.get(name, {}).values()) for name in names}

    def _describe_unknown(self, name: str) -> str:
        """Return a message that nobody has a name, with the most similar names and ids."""
        spellings: dict[str, set[str]] = defaultdict(set)
        for full in pc.unique(pa.chunked_array([*self.people[0].chunks, *self.people[1].chunks], pa.string())):
            if text := full.as_py():
                spellings[text.casefold()].add(text)
                spellings[text.split("/", 1)[-1].casefold()].add(text)
        similar = difflib.get_close_matches(name.casefold(), spellings)
        similar += difflib.get_close_matches(name.split("/", 1)[-1].casefold(), spellings)
        choices = dict.fromkeys(full for spelling in similar for full in sorted(spellings[spelling]))
        remedy = (
            f"write {' or '.join(map(quote_text, choices))} instead" if choices else "`faceloom people` lists them all"
        )
        return (
            f"nobody has the name or id {quote_text(name)} that the condition uses; {remedy}; if this person is not in "
            "the data, remove them from the condition"
        )


def read_vocabulary(table: SampleTable, where: str) -> Vocabulary:
    """Read as much of a dataset's vocabulary as a condition needs."""
    joined_fields = {}
    partial_tables = {}
    for measure in table.sources.measures:
        # A measure without a declaration is a user's table. The first field of its schema is `clip_id`.
        for column in list(measure.arrow_schema)[1:] if measure.declaration is None else ():
            if column.name.lower() in list_sql_words(where.lower()):
                joined_fields[column.name] = column
                use = find_table_use(table.root, measure.name)
                if measure.has_skipped_rows or (measure.has_skipped_rows is None and "--skip-unknown" in use.options):
                    partial_tables[column.name] = use
    if not mentions_columns(where, people.COLUMNS):
        return Vocabulary(joined_fields=joined_fields, partial_tables=partial_tables)

    face_tracks = people.read_people(table.root)
    former_people = _NO_PEOPLE
    if is_reviewed(face_tracks):
        # Face tracks that a reviewer has split off show somebody else.
        remaining = face_tracks.filter(pc.invert(face_tracks[SPLIT_OFF_COLUMN]))
        former_people = pa.concat_tables(
            list_people(remaining["person"], revert_review(remaining)[column]) for column in people.COLUMNS
        )

    # A listed person in whose videos no face was tracked has no row in the table of people, but is no typo.
    known = [list_people(face_tracks["person"], face_tracks["person_name"])]
    if {"dataset", "person_id"} <= {*table.schema.names}:
        rows = table.read(["dataset", "person_id", "outcome"], None)
        names = pc.binary_join_element_wise(rows["dataset"].cast(pa.string()), rows["person_id"].cast(pa.string()), "/")
        with_samples = names.filter(pc.equal(rows["outcome"], "kept"))
        listed = names.filter(pc.invert(pc.is_in(names, with_samples))).drop_null().unique()
        listed = listed.filter(pc.invert(pc.is_in(listed, former_people["person_name"])))
        known.append(list_people(pa.nulls(len(listed), pa.string()), listed))
    return Vocabulary(
        pa.concat_tables(known), former_people, read_takedown_keys(table.root), joined_fields, partial_tables
    )


def list_people(ids: pa.Array | pa.ChunkedArray, names: pa.Array | pa.ChunkedArray) -> pa.Table:
    """Return the distinct pairs of an id and a name, in the form of :attr:`Vocabulary.people`."""
    return pa.table([ids, names], schema=_NO_PEOPLE.schema).group_by(list(people.COLUMNS)).aggregate([])


def quote_text(text: str) -> str:
    """Return a text as an SQL string."""
    return "'" + text.replace("'", "''") + "'"


def _match_names(everybody: pa.Table, names: Collection[str]) -> dict[str, dict[str, set[str]]]:
    """Map each known id, name or bare name to the full names that it stands for, and these to their people's ids."""
    ids, full_names = everybody.columns
    wanted = pa.array(list(names), pa.string())
    bare_names = pc.replace_substring_regex(full_names, "^[^/]*/", "")
    matches: dict[str, dict[str, set[str]]] = {}
    for spellings in (full_names, bare_names):
        rows = pa.table({"name": spellings, "full": full_names, "id": ids}).filter(pc.is_in(spellings, wanted))
        for row in rows.to_pylist():
            matches.setdefault(row["name"], {}).setdefault(row["full"], set()).update(filter(None, [row["id"]]))

    # An id is never ambiguous.
    return matches | {person: {person: {person}} for person in ids.filter(pc.is_in(ids, wanted)).to_pylist()}
