"""Rewrites the decisions about people for a takedown, so that whoever stays is still who the reviewers said.

A decision gives a person by a few lanes. If it loses one, it gets others of that person. If a merge or split loses a whole
side, it goes, and the lanes that stay are stored as if they had been found that way.
"""

from collections.abc import Callable, Collection, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.nulls import null_where
from faceloom._takedown.lanes import LostLanes
from faceloom.fingerprint import fingerprint
from faceloom.managing._people.names import normalise_person_name
from faceloom.managing._people.reviewing import apply_people_decisions, list_active_people_edits, remap_may_be
from faceloom.managing._people.sorting import PeopleEditor, PersonMark
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import RowIndices, choose_anchor_spans
from faceloom.shards._side_tables.people import has_person_choice, mark_chosen_people


class PeopleDecisionRewriter:
    """Those of the table ``found``, which loses the ``lost`` lanes, after all ``decisions``.

    ``stays`` judges a place at which the table has no lane. ``names`` are those that the takedown was given.
    """

    def __init__(
        self,
        found: pa.Table,
        lost: LostLanes,
        decisions: Sequence[ReviewDecision],
        stays: Callable[[FaceSpan], bool],
        names: Collection[str],
    ) -> None:
        self._found = found
        self._stays_unknown = stays
        self._sorting = PeopleEditor(found)
        left = lost.filter_people(found.append_column("row", [np.arange(len(found))]))
        self.left = left.drop_columns("row")
        self._stay = np.isin(np.arange(len(found)), left["row"].to_numpy())
        self._marks: dict[str, PersonMark] = {}
        self._rewritten: dict[str, ReviewDecision | None] = {}
        self._stands_for: dict[int, int] = {}
        """For a person whose merge or split goes, the one who takes their place from then on."""
        self._becomes: dict[int, tuple[str, str | None]] = {}
        """The id and the list's name that such a one gets."""
        self._splits: dict[int, str] = {}
        """The id of the decision that made each person, from which their own id comes."""
        in_force = list_active_people_edits(decisions)
        for each in decisions:
            if each.action == "merge":
                self._merge(each, applied=each.id in in_force)
            elif each.action == "split":
                self._split(each, applied=each.id in in_force)
            elif each.of == "person":
                if (person := self._sorting.find_person_at(each.places)) is not None:
                    self._marks[each.id] = self._sorting.mark(person)
                if each.id in in_force:
                    self._sorting.apply(each)
        now = self._sorting.list_names()
        person_of = self._sorting.person
        had, have = ({now[each] for each in np.unique(some).tolist()} for some in (person_of, person_of[self._stay]))
        self._gone_names = {*had, *map(normalise_person_name, names)} - have

    def rewrite_decision(self, decision: ReviewDecision) -> ReviewDecision | None:
        """A ``decision`` about a person as it stays; None if it goes."""
        if decision.id in self._rewritten:
            return self._rewritten[decision.id]
        if decision.text and normalise_person_name(decision.text) in self._gone_names:
            return None
        if (mark := self._marks.get(decision.id)) is None:
            return _with_places(decision, places=tuple(filter(self._is_remaining, decision.places)))
        theirs = self._sorting.get_person_lanes(mark.person)
        if self._stay[mark.lanes].all() and all(map(self._is_remaining, decision.places)):
            return decision
        meant = self._filter_remaining(np.intersect1d(mark.lanes, theirs))
        return _with_places(decision, places=self._choose_anchors(decision.places, meant if len(meant) else theirs))

    def restore_names(self, decisions: Sequence[ReviewDecision]) -> tuple[list[ReviewDecision], pa.Table]:
        """All ``decisions`` that stay and the table after them, with any name or choice that came from one who goes."""
        person = self._sorting.person[self._stay]
        names = self._sorting.list_names()
        found = self._renamed()
        decisions = list(decisions)
        people = apply_people_decisions(found, decisions)
        # A name of the list that came to somebody who had none is that of a person whom they were taken for.
        unnamed = np.array([name is None for name in names], bool)[person]
        if len(stray := people["person_name"].filter(unnamed).drop_null().unique()):
            listed = null_where(pc.is_in(found["person_name"], stray), found["person_name"])
            people = apply_people_decisions(with_columns(found, person_name=listed), decisions)
        shown = people["person_name"].to_pylist()
        for each, first in np.column_stack(np.unique(person, return_index=True)).tolist():
            if shown[first] != names[each]:
                places = choose_anchor_spans(people.filter(person == each))
                made = fingerprint(after=[one.id for one in decisions], person=self._sorting.ids[each])[:16]
                time = decisions[-1].time if decisions else ""
                decisions.append(
                    ReviewDecision(time=time, action="name", of="person", text=names[each], places=places, id=made)
                )
        chosen = np.array(self._sorting.list_chosen_flags(), bool)[person]
        if has_person_choice(self._found) and not np.array_equal(chosen, people["chosen"].to_numpy()):
            people = mark_chosen_people(people, people["person"].filter(chosen).unique())
        return decisions, apply_people_decisions(people, decisions)

    def _merge(self, decision: ReviewDecision, *, applied: bool) -> None:
        sorting = self._sorting
        person = sorting.find_person_at(decision.places)
        other = sorting.find_person_at(decision.others)
        places = self._choose_anchors(decision.places, sorting.get_person_lanes(person))
        others = self._choose_anchors(decision.others, sorting.get_person_lanes(other))
        self._rewritten[decision.id] = _with_places(decision, places=places, others=others)
        if applied:
            sorting.apply(decision)
            if others and not places and person is not None and other is not None:
                self._replace(person, other)

    def _split(self, decision: ReviewDecision, *, applied: bool) -> None:
        sorting = self._sorting
        lanes = sorting.find_all_lanes_at(decision.places)
        person = int(sorting.person[lanes[0]]) if len(lanes) else sorting.find_person_at(decision.others)
        places = tuple(filter(self._is_remaining, decision.places))
        others = self._choose_anchors(decision.others, np.setdiff1d(sorting.get_person_lanes(person), lanes))
        self._rewritten[decision.id] = _with_places(decision, places=places, others=others)
        if applied:
            sorting.apply(decision)
            if len(lanes) and person is not None:
                self._splits[new := int(sorting.person[lanes[0]])] = decision.id
                if not others and self._stay[lanes].any():
                    self._replace(new, person)

    def _replace(self, person: int, by: int) -> None:
        by = self._stands_for[person] = self._stands_for.get(by, by)
        if by not in self._splits:
            self._becomes[by] = self._sorting.ids[person], self._sorting.listed[person]
        elif person in self._splits and (split := self._rewritten[self._splits[by]]) is not None:
            self._rewritten[self._splits[by]] = split.model_copy(update={"id": self._splits[person]})

    def _renamed(self) -> pa.Table:
        """The lanes that stay, as found, but for those whose merge or split goes."""
        if not self._becomes:
            return self.left
        ids = self._sorting.ids
        count = len(self._sorting.ids)
        heirs = np.arange(count)
        names = self.left["person_name"].to_pylist()
        for person, (name, _) in self._becomes.items():
            heirs[person] = ids.index(name)
        found = self._sorting.found_person[self._stay]
        known = pa.array(ids, pa.string())
        for lane in np.flatnonzero(np.isin(found, list(self._becomes))).tolist():
            names[lane] = self._becomes[found[lane]][1]
        may_be = remap_may_be(self.left["may_be"].combine_chunks(), known, heirs, heirs[found])
        return with_columns(
            self.left, person=known.take(heirs[found]), person_name=pa.array(names, pa.string()), may_be=may_be
        )

    def _choose_anchors(self, places: Sequence[FaceSpan], lanes: RowIndices) -> tuple[FaceSpan, ...]:
        """What gives the person of ``lanes`` from now on: their ``places``, if those can. Nothing if the person goes."""
        if not len(lanes):  # this dataset does not have them
            return tuple(filter(self._is_remaining, places))
        staying = self._filter_remaining(lanes)
        if (
            len(staying)
            and all(map(self._is_remaining, places))
            and np.isin(self._sorting.find_all_lanes_at(places), lanes).all()
        ):
            return tuple(places)
        return choose_anchor_spans(self._found.take(staying))

    def _filter_remaining(self, lanes: RowIndices) -> RowIndices:
        return lanes[self._stay[lanes]]

    def _is_remaining(self, place: FaceSpan) -> bool:
        lanes = self._sorting.find_lanes_at(place)
        return bool(self._stay[lanes].all()) if len(lanes) else self._stays_unknown(place)


def _with_places(decision: ReviewDecision, **places: tuple[FaceSpan, ...]) -> ReviewDecision | None:
    return decision.model_copy(update=places) if all(places.values()) else None
