"""People as reviewers sort them, one decision after the other."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.managing._people.ids import make_person_id
from faceloom.managing._people.names import normalise_person_name
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import FaceSpanIndex, RowIndices
from faceloom.shards._side_tables.people import get_chosen_split_ids, has_person_choice

_NO_LANES: RowIndices = np.zeros(0, np.intp)


@dataclass
class PersonMark:
    """Something that was said of some ``lanes``, and the ``person`` whom it is about now.

    After a split, that is the one who keeps the id, unless all those lanes have left.
    """

    person: int
    lanes: RowIndices


class PeopleEditor:
    """Begins with the table ``found``. A person is a number, which indexes ``ids``; ``person`` has that of each lane."""

    def __init__(self, found: pa.Table) -> None:
        self._found = found
        self._places = FaceSpanIndex(found)
        coded = pc.dictionary_encode(found["person"].combine_chunks())
        self.ids: list[str] = coded.dictionary.to_pylist()
        self.found_person = np.asarray(coded.indices, np.intp)
        self.person = self.found_person.copy()
        self.reviewed, self.split_off = np.zeros((2, len(found)), bool)
        firsts = found.select(["person_name", "chosen"]).take(np.unique(self.person, return_index=True)[1])
        self.listed: list[str | None] = firsts["person_name"].to_pylist()
        """The name that each person has from the user's list."""
        self.parted: list[tuple[int, int]] = []
        """The two people of each split."""
        self._given: dict[int, str] = {}
        self._chosen: list[bool] = firsts["chosen"].to_pylist()
        self._has_choice = has_person_choice(found)
        self._chosen_splits = get_chosen_split_ids(found)
        self._merged_choices: list[PersonMark] = []
        self._marks: defaultdict[int, list[PersonMark]] = defaultdict(list)
        self._lanes: dict[int, RowIndices] = {}
        self._taken = set(self.ids)

    def list_names(self) -> list[str | None]:
        """That of each person."""
        return [self._given.get(person, listed) for person, listed in enumerate(self.listed)]

    def list_chosen_flags(self) -> list[bool]:
        """Whether each person is chosen, or has been merged with somebody who is."""
        merged = {mark.person for mark in self._merged_choices}
        return [chosen or person in merged for person, chosen in enumerate(self._chosen)]

    def get_person_lanes(self, person: int | None) -> RowIndices:
        """Those that ``person`` has now."""
        if person is None:
            return _NO_LANES
        if person not in self._lanes:
            self._lanes[person] = np.flatnonzero(self.person == person)
        return self._lanes[person]

    def find_lanes_at(self, place: FaceSpan) -> RowIndices:
        """See :meth:`Places.match_lanes`."""
        return self._places.match_lanes(place)

    def find_person_at(self, anchors: Iterable[FaceSpan]) -> int | None:
        """Who has most of the ``anchors``; in a tie, the first of them. None if this dataset has none."""
        votes = Counter(each for place in anchors for each in np.unique(self.person[self._showing(place)]).tolist())
        return max(votes, key=votes.__getitem__, default=None)

    def mark(self, person: int) -> PersonMark:
        """Follow ``person`` through the decisions to come."""
        self._marks[person].append(mark := PersonMark(person, self.get_person_lanes(person)))
        return mark

    def apply(self, decision: ReviewDecision) -> None:
        """Carry out a name, merge or split, as far as this dataset has its lanes."""
        if decision.action == "split":
            self._split(self.find_all_lanes_at(decision.places), decision.id)
        elif (person := self.find_person_at(decision.places)) is None:
            return
        elif decision.action == "name":
            self.reviewed[self.get_person_lanes(person)] = True
            self._given.pop(person, None)
            if name := normalise_person_name(decision.text or ""):
                self._given[person] = name
        elif (other := self.find_person_at(decision.others)) is not None:
            self._merge(person, other)

    def find_all_lanes_at(self, places: Sequence[FaceSpan]) -> RowIndices:
        """The lanes at all ``places``."""
        return np.unique(np.concatenate([_NO_LANES, *map(self.find_lanes_at, places)]))

    def _showing(self, anchor: FaceSpan) -> RowIndices:
        """The lanes at ``anchor``, or the longer one that another analysis has made of it and its neighbours."""
        if len(rows := self.find_lanes_at(anchor)) or anchor.t0_s is None or anchor.t1_s is None:
            return rows
        rows = self._places.find_overlapping(anchor)
        middle_s = (anchor.t0_s + anchor.t1_s) / 2
        return rows[(self._places.t0_s[rows] <= middle_s) & (middle_s < self._places.t1_s[rows])]

    def _merge(self, person: int, other: int) -> None:
        self.reviewed[self.get_person_lanes(person)] = self.reviewed[self.get_person_lanes(other)] = True
        if other == person:
            return
        if self._chosen[other] and self._has_choice:
            self._merged_choices.append(self.mark(other))
        if person not in self._given and self.listed[person] is None:
            self.listed[person] = self.listed[other]
            if other in self._given:
                self._given[person] = self._given[other]
        self.person[self.get_person_lanes(other)] = person
        del self._lanes[person], self._lanes[other]
        for mark in self._marks.pop(other, ()):
            mark.person = person
            self._marks[person].append(mark)

    def _split(self, lanes: RowIndices, decision: str) -> None:
        if not len(lanes):
            return
        new = len(self.ids)
        left = np.unique(self.person[lanes]).tolist()
        self.ids.append(make_person_id(decision, self._taken))
        self._taken.add(self.ids[new])
        self._chosen.append(not self._has_choice or self.ids[new] in self._chosen_splits)
        self.person[lanes] = new
        self.split_off[lanes] = True
        self.reviewed[lanes] = True
        # A name of the list comes along only if it is that of these lanes alone, as after a wrong merge.
        names = self._listed_names(lanes)
        for person in left:
            self._lanes.pop(person, None)
            self.reviewed[self.get_person_lanes(person)] = True
            self.parted.append((person, new))
            if names:
                names -= {self.listed[person], *self._listed_names(self.get_person_lanes(person))}
            for mark in self._marks.pop(person, ()):
                now = self.person[mark.lanes]
                if not (now == person).any() and (now == new).any():
                    mark.person = new
                self._marks[mark.person].append(mark)
        self.listed.append(min(names, default=None))

    def _listed_names(self, lanes: RowIndices) -> set[str]:
        return set(self._found["person_name"].take(lanes).unique().drop_null().to_pylist())
