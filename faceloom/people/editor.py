"""Replay reviewers' decisions to name, merge and split people, one after the other.

A place that serves to find a person is also called an *anchor*.

The action ``name`` gives the person at the decision's ``places`` its ``text`` as a name, or takes the name back if the
text is empty. ``merge`` joins the person at ``others`` to the one at ``places``. ``split`` moves the face tracks at
``places`` to a new person.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.people.ids import make_person_id
from faceloom.people.names import normalise_person_name
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.places import FaceSpanIndex, RowIndices
from faceloom.shards.side_tables.people import get_chosen_split_ids, has_person_choice

_NO_FACE_TRACKS: RowIndices = np.zeros(0, np.intp)


@dataclass
class PersonMark:
    """A reference to a person that follows them through later merges and splits.

    After a split, it stays with the person who keeps the id, unless none of the marked face tracks has stayed.

    Attributes:
        person: The person whom the mark refers to now.
        face_tracks: The face tracks that the person had when the mark was made.
    """

    person: int
    face_tracks: RowIndices


class PeopleEditor:
    """The people of a dataset while decisions are applied to them. A person is a number, which indexes ``ids``.

    Args:
        unreviewed: ``people.parquet`` as the automatic clustering has made it.

    Attributes:
        ids: The id of each person. A split appends one.
        found_person: The person of each face track before any decision.
        person: The present person of each face track.
        reviewed: A mask of the face tracks whose person a decision concerns.
        split_off: A mask of the face tracks that a split has moved to a new person.
    """

    def __init__(self, unreviewed: pa.Table) -> None:
        self._unreviewed = unreviewed
        self._places = FaceSpanIndex(unreviewed)
        encoded = pc.dictionary_encode(unreviewed["person"].combine_chunks())
        self.ids: list[str] = encoded.dictionary.to_pylist()
        self.found_person = np.asarray(encoded.indices, np.intp)
        self.person = self.found_person.copy()
        self.reviewed, self.split_off = np.zeros((2, len(unreviewed)), bool)
        first_rows = unreviewed.select(["person_name", "chosen"]).take(np.unique(self.person, return_index=True)[1])
        self.listed_names: list[str | None] = first_rows["person_name"].to_pylist()
        """The name that each person has in the manifest, or None."""
        self.splits: list[tuple[int, int]] = []
        """For each split, the person who lost face tracks and the new person."""
        self._given: dict[int, str] = {}
        """The names that reviewers have given, by person."""
        self._chosen: list[bool] = first_rows["chosen"].to_pylist()
        self._has_choice = has_person_choice(unreviewed)
        self._chosen_splits = get_chosen_split_ids(unreviewed)
        """The ids of the people who exist only through a split, and whom the user has chosen. The unreviewed rows
        cannot say so, so the table's metadata does.
        """
        self._merged_choices: list[PersonMark] = []
        """Marks of the chosen people who were merged into another person, who then counts as chosen too."""
        self._marks: defaultdict[int, list[PersonMark]] = defaultdict(list)
        self._face_tracks: dict[int, RowIndices] = {}
        """A cache for :meth:`get_person_face_tracks`."""
        self._taken_ids = set(self.ids)

    def list_names(self) -> list[str | None]:
        """Return the name of each person: a reviewer's, or else the one from the manifest, or None."""
        return [self._given.get(person, listed_name) for person, listed_name in enumerate(self.listed_names)]

    def list_chosen_flags(self) -> list[bool]:
        """Return for each person whether they are chosen, or have been merged with somebody who is."""
        merged_people = {mark.person for mark in self._merged_choices}
        return [is_chosen or person in merged_people for person, is_chosen in enumerate(self._chosen)]

    def get_person_face_tracks(self, person: int | None) -> RowIndices:
        """Return the indices of the face tracks that ``person`` has now. None has no face tracks."""
        if person is None:
            return _NO_FACE_TRACKS
        if person not in self._face_tracks:
            self._face_tracks[person] = np.flatnonzero(self.person == person)
        return self._face_tracks[person]

    def find_face_tracks_at(self, place: FaceSpan) -> RowIndices:
        """Return the indices of the face tracks that equal ``place`` or, failing that, lie mostly within it."""
        return self._places.match_face_tracks(place)

    def find_person_at(self, anchors: Iterable[FaceSpan]) -> int | None:
        """Return the person who appears at most of the ``anchors``, or None if this dataset has none of them. The first
        one wins a tie.
        """
        votes = Counter(
            person
            for place in anchors
            for person in np.unique(self.person[self._find_anchor_face_tracks(place)]).tolist()
        )
        return max(votes, key=votes.__getitem__, default=None)

    def mark(self, person: int) -> PersonMark:
        """Return a mark that follows ``person`` through the later decisions."""
        self._marks[person].append(mark := PersonMark(person, self.get_person_face_tracks(person)))
        return mark

    def apply(self, decision: ReviewDecision) -> None:
        """Apply a decision to name, merge or split, as far as this dataset has its face tracks."""
        if decision.action == "split":
            self._split(self.find_all_face_tracks_at(decision.places), decision.id)
        elif (person := self.find_person_at(decision.places)) is None:
            return
        elif decision.action == "name":
            self.reviewed[self.get_person_face_tracks(person)] = True
            self._given.pop(person, None)
            if name := normalise_person_name(decision.text or ""):
                self._given[person] = name
        elif (other := self.find_person_at(decision.others)) is not None:
            self._merge(person, other)

    def find_all_face_tracks_at(self, places: Sequence[FaceSpan]) -> RowIndices:
        """Return the sorted indices of the face tracks at any of ``places``."""
        return np.unique(np.concatenate([_NO_FACE_TRACKS, *map(self.find_face_tracks_at, places)]))

    def _find_anchor_face_tracks(self, anchor: FaceSpan) -> RowIndices:
        """Return the face tracks at ``anchor`` or, failing that, those that cover its middle.

        Another analysis may have made one longer face track of the anchor and its neighbours.
        """
        if len(rows := self.find_face_tracks_at(anchor)) or anchor.t0_s is None or anchor.t1_s is None:
            return rows
        rows = self._places.find_overlapping(anchor)
        middle_s = (anchor.t0_s + anchor.t1_s) / 2
        return rows[(self._places.t0_s[rows] <= middle_s) & (middle_s < self._places.t1_s[rows])]

    def _merge(self, person: int, other: int) -> None:
        """Move all face tracks and marks of ``other`` to ``person``, who also takes over the name if they have none."""
        self.reviewed[self.get_person_face_tracks(person)] = self.reviewed[self.get_person_face_tracks(other)] = True
        if other == person:
            return
        if self._chosen[other] and self._has_choice:
            self._merged_choices.append(self.mark(other))
        if person not in self._given and self.listed_names[person] is None:
            self.listed_names[person] = self.listed_names[other]
            if other in self._given:
                self._given[person] = self._given[other]
        self.person[self.get_person_face_tracks(other)] = person
        del self._face_tracks[person], self._face_tracks[other]
        for mark in self._marks.pop(other, ()):
            mark.person = person
            self._marks[person].append(mark)

    def _split(self, face_tracks: RowIndices, decision_id: str) -> None:
        """Move ``face_tracks`` to a new person, whose id is derived from ``decision_id``."""
        if not len(face_tracks):
            return
        new_person = len(self.ids)
        former_people = np.unique(self.person[face_tracks]).tolist()
        self.ids.append(make_person_id(decision_id, self._taken_ids))
        self._taken_ids.add(self.ids[new_person])
        self._chosen.append(not self._has_choice or self.ids[new_person] in self._chosen_splits)
        self.person[face_tracks] = new_person
        self.split_off[face_tracks] = True
        self.reviewed[face_tracks] = True
        # The new person gets a name from the manifest only if the moved face tracks had it, and the people whom they
        # leave do not. For example, if Bob was wrongly merged into Alice and is split off again, he gets his name back.
        names = self._collect_listed_names(face_tracks)
        for person in former_people:
            self._face_tracks.pop(person, None)
            self.reviewed[self.get_person_face_tracks(person)] = True
            self.splits.append((person, new_person))
            if names:
                names -= {self.listed_names[person], *self._collect_listed_names(self.get_person_face_tracks(person))}

            # A mark moves to the new person only if none of its face tracks has stayed, and some have gone there.
            for mark in self._marks.pop(person, ()):
                current_people = self.person[mark.face_tracks]
                if not (current_people == person).any() and (current_people == new_person).any():
                    mark.person = new_person
                self._marks[mark.person].append(mark)
        self.listed_names.append(min(names, default=None))

    def _collect_listed_names(self, face_tracks: RowIndices) -> set[str]:
        """Return the names that ``face_tracks`` had before any decision, which come from the manifest."""
        return set(self._unreviewed["person_name"].take(face_tracks).unique().drop_null().to_pylist())
