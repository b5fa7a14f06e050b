"""Rewrite the reviewers' decisions about people, so that everybody who stays is still who the reviewers said.

``people.parquet`` clusters the face tracks into people. Reviewers can name, merge, split and drop these people. A
decision identifies a person by *anchors*, which are the places of a few of their face tracks.

The decisions are replayed in order, to learn whom each one meant. A decision that loses an anchor gets other face
tracks of the same person instead. A merge or split that loses one whole side is removed, and the remaining face tracks
are stored as if the clustering had found them that way.

Within this module, a person is an index into ``PeopleEditor.ids``, and a face track is a row index of the table of
people. The editor's ``person`` is the person of each face track after the decisions so far, ``found_person`` the one
before any decision, and ``listed_names`` each person's name in the user's list of videos. A *mark* follows a person
through later merges and splits: its ``person`` is whom it means now, and its ``face_tracks`` are those that they had
when it was made.

A decision's ``places`` and ``others`` are its two sides. In a merge, the person at ``places`` absorbs the one at
``others``. A split moves the face tracks at ``places`` from the person at ``others`` to a new person. ``text`` is the
name that a ``name`` decision gives.
"""

from collections.abc import Callable, Collection, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_where
from faceloom.fingerprint import fingerprint
from faceloom.people.decisions import apply_people_decisions, list_active_people_edits, remap_may_be
from faceloom.people.editor import PeopleEditor, PersonMark
from faceloom.people.names import normalise_person_name
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.places import RowIndices, choose_anchor_spans
from faceloom.shards.side_tables.people import has_person_choice, mark_chosen_people
from faceloom.takedown.erasure.face_tracks import LostFaceTracks


class PeopleDecisionRewriter:
    """Replays the decisions about people, and works out what is left of them and of the table of people after a takedown.

    Args:
        unreviewed_people: The contents of ``people.parquet``, without the effects of any decision.
        lost: The face tracks that the takedown removes.
        decisions: All decisions of the dataset, oldest first.
        stays: Returns whether a place stays. It is asked about the places at which the table has no face track.
        names: The names of the people that the takedown was asked to remove.

    Attributes:
        left: The rows of the table that stay, still without the effects of any decision.
    """

    def __init__(
        self,
        unreviewed_people: pa.Table,
        lost: LostFaceTracks,
        decisions: Sequence[ReviewDecision],
        stays: Callable[[FaceSpan], bool],
        names: Collection[str],
    ) -> None:
        self._unreviewed_people = unreviewed_people
        self._unknown_place_stays = stays
        self._editor = PeopleEditor(unreviewed_people)
        remaining_people = lost.filter_people(
            unreviewed_people.append_column("row", [np.arange(len(unreviewed_people))])
        )
        self.left = remaining_people.drop_columns("row")
        self._face_track_stays = np.isin(np.arange(len(unreviewed_people)), remaining_people["row"].to_numpy())
        self._mark_by_decision: dict[str, PersonMark] = {}
        """For each decision that is not a merge or split, the person and the face tracks that it meant when it was made."""
        self._rewritten: dict[str, ReviewDecision | None] = {}
        """The new form of each merge and split by its id, or None if it is removed."""
        self._substitutes: dict[int, int] = {}
        """Maps a person whose merge or split is removed to the person who takes their place from then on."""
        self._inherited_identities: dict[int, tuple[str, str | None]] = {}
        """The person id and the name from the user's list that each such substitute takes over."""
        self._split_id_by_person: dict[int, str] = {}
        """For each person whom a split has created, the id of that decision. The person's own id is derived from it."""
        # Replay the decisions. One that was undone is still rewritten, but has no effect on the people.
        active_ids = list_active_people_edits(decisions)
        for decision in decisions:
            if decision.action == "merge":
                self._replay_merge(decision, is_active=decision.id in active_ids)
            elif decision.action == "split":
                self._replay_split(decision, is_active=decision.id in active_ids)
            elif decision.of == "person":
                if (person := self._editor.find_person_at(decision.places)) is not None:
                    self._mark_by_decision[decision.id] = self._editor.mark(person)
                if decision.id in active_ids:
                    self._editor.apply(decision)

        # A name disappears if it was requested or somebody had it, and nobody who stays has it.
        final_names = self._editor.list_names()
        person_by_face_track = self._editor.person
        all_names, remaining_names = (
            {final_names[person_index] for person_index in np.unique(persons).tolist()}
            for persons in (person_by_face_track, person_by_face_track[self._face_track_stays])
        )
        self._removed_names = {*all_names, *map(normalise_person_name, names)} - remaining_names

    def rewrite_decision(self, decision: ReviewDecision) -> ReviewDecision | None:
        """Return a decision about a person as it will be after the takedown, or None if it is removed."""
        if decision.id in self._rewritten:
            return self._rewritten[decision.id]
        if decision.text and normalise_person_name(decision.text) in self._removed_names:
            return None

        # A decision has no mark if the table had nobody at its places. It then just keeps the places that stay.
        if (mark := self._mark_by_decision.get(decision.id)) is None:
            return _replace_places(decision, places=tuple(filter(self._is_remaining, decision.places)))
        person_face_tracks = self._editor.get_person_face_tracks(mark.person)
        if self._face_track_stays[mark.face_tracks].all() and all(map(self._is_remaining, decision.places)):
            return decision

        # Anchor the decision in the remaining face tracks that it meant and that still belong to its person, or else in
        # any remaining face tracks of that person.
        meant_face_tracks = self._filter_remaining(np.intersect1d(mark.face_tracks, person_face_tracks))
        return _replace_places(
            decision,
            places=self._choose_anchors(
                decision.places, meant_face_tracks if len(meant_face_tracks) else person_face_tracks
            ),
        )

    def restore_names(self, decisions: Sequence[ReviewDecision]) -> tuple[list[ReviewDecision], pa.Table]:
        """Apply the remaining decisions to the remaining face tracks, and make everybody keep the name and choice that
        they had.

        A name may have come from a decision or a person that is removed. It is then restored by a new ``name``
        decision. The *choice* is the table's column ``chosen``, which marks the people that ``--person`` has selected.
        It is corrected directly.

        Args:
            decisions: All decisions that stay, already rewritten.

        Returns:
            These decisions followed by the new ones, and the table of people with all of them applied.
        """
        person_by_face_track = self._editor.person[self._face_track_stays]
        expected_names = self._editor.list_names()
        unreviewed_people = self._apply_inherited_identities()
        decisions = list(decisions)
        people = apply_people_decisions(unreviewed_people, decisions)

        # If somebody who had no name now gets one from the user's list, it belongs to a person for whom they were
        # mistaken. Clear it.
        is_unnamed = np.array([name is None for name in expected_names], bool)[person_by_face_track]
        if len(stray_names := people["person_name"].filter(is_unnamed).drop_null().unique()):
            listed_names = null_where(
                pc.is_in(unreviewed_people["person_name"], stray_names), unreviewed_people["person_name"]
            )
            people = apply_people_decisions(with_columns(unreviewed_people, person_name=listed_names), decisions)

        # Add a decision for each person whose name would otherwise change.
        actual_names = people["person_name"].to_pylist()
        for person, first_face_track in np.column_stack(np.unique(person_by_face_track, return_index=True)).tolist():
            if actual_names[first_face_track] != expected_names[person]:
                places = choose_anchor_spans(people.filter(person_by_face_track == person))
                decision_id = fingerprint(
                    after=[decision.id for decision in decisions], person=self._editor.ids[person]
                )[:16]
                time = decisions[-1].time if decisions else ""
                decisions.append(
                    ReviewDecision(
                        time=time,
                        action="name",
                        of="person",
                        text=expected_names[person],
                        places=places,
                        id=decision_id,
                    )
                )

        # ``chosen`` says whose samples may reach exports and training. Correct it if the remaining decisions give
        # another result than all decisions did.
        is_chosen = np.array(self._editor.list_chosen_flags(), bool)[person_by_face_track]
        if has_person_choice(self._unreviewed_people) and not np.array_equal(is_chosen, people["chosen"].to_numpy()):
            people = mark_chosen_people(people, people["person"].filter(is_chosen).unique())
        return decisions, apply_people_decisions(people, decisions)

    def _replay_merge(self, decision: ReviewDecision, *, is_active: bool) -> None:
        """Rewrite the anchors of a merge, and apply it to the editor if it is active (not undone).

        If the person who absorbs the other is removed, the other takes their place.
        """
        editor = self._editor
        person = editor.find_person_at(decision.places)
        other_person = editor.find_person_at(decision.others)
        places = self._choose_anchors(decision.places, editor.get_person_face_tracks(person))
        others = self._choose_anchors(decision.others, editor.get_person_face_tracks(other_person))
        self._rewritten[decision.id] = _replace_places(decision, places=places, others=others)
        if is_active:
            editor.apply(decision)
            if others and not places and person is not None and other_person is not None:
                self._replace(person, other_person)

    def _replay_split(self, decision: ReviewDecision, *, is_active: bool) -> None:
        """Rewrite the places of a split, and apply it to the editor if it is active (not undone).

        If nothing stays of the original person but face tracks that were split off, these keep the id that the split
        gave them.
        """
        editor = self._editor
        split_face_tracks = editor.find_all_face_tracks_at(decision.places)
        person = (
            int(editor.person[split_face_tracks[0]])
            if len(split_face_tracks)
            else editor.find_person_at(decision.others)
        )
        places = tuple(filter(self._is_remaining, decision.places))
        others = self._choose_anchors(
            decision.others, np.setdiff1d(editor.get_person_face_tracks(person), split_face_tracks)
        )
        self._rewritten[decision.id] = _replace_places(decision, places=places, others=others)
        if is_active:
            editor.apply(decision)
            if len(split_face_tracks) and person is not None:
                self._split_id_by_person[new_person := int(editor.person[split_face_tracks[0]])] = decision.id
                if not others and self._face_track_stays[split_face_tracks].any():
                    self._replace(new_person, person)

    def _replace(self, person: int, substitute: int) -> None:
        """Let ``substitute`` take over the identity of ``person``, because the merge or split between them is removed.

        A substitute whom the clustering has found inherits the id and the listed name. If splits have created both
        people, the substitute's split gets the id of the other split, from which the person's id is derived.
        """
        substitute = self._substitutes[person] = self._substitutes.get(substitute, substitute)
        if substitute not in self._split_id_by_person:
            self._inherited_identities[substitute] = self._editor.ids[person], self._editor.listed_names[person]
        elif (
            person in self._split_id_by_person
            and (split := self._rewritten[self._split_id_by_person[substitute]]) is not None
        ):
            self._rewritten[self._split_id_by_person[substitute]] = split.model_copy(
                update={"id": self._split_id_by_person[person]}
            )

    def _apply_inherited_identities(self) -> pa.Table:
        """Return the remaining face tracks without the effects of decisions, except that substitutes have their
        inherited ids and names.
        """
        if not self._inherited_identities:
            return self.left
        person_ids = self._editor.ids
        num_people = len(self._editor.ids)
        new_person_of = np.arange(num_people)
        names = self.left["person_name"].to_pylist()
        for person, (inherited_id, _) in self._inherited_identities.items():
            new_person_of[person] = person_ids.index(inherited_id)
        person_by_face_track = self._editor.found_person[self._face_track_stays]
        id_array = pa.array(person_ids, pa.string())
        for face_track in np.flatnonzero(np.isin(person_by_face_track, list(self._inherited_identities))).tolist():
            names[face_track] = self._inherited_identities[person_by_face_track[face_track]][1]
        may_be = remap_may_be(
            self.left["may_be"].combine_chunks(), id_array, new_person_of, new_person_of[person_by_face_track]
        )
        return with_columns(
            self.left,
            person=id_array.take(new_person_of[person_by_face_track]),
            person_name=pa.array(names, pa.string()),
            may_be=may_be,
        )

    def _choose_anchors(self, places: Sequence[FaceSpan], face_tracks: RowIndices) -> tuple[FaceSpan, ...]:
        """Return the places that identify a person after the takedown, or an empty tuple if the person is removed.

        The old anchors are kept if they all stay and show only this person. Otherwise new ones are chosen from the
        remaining face tracks.

        Args:
            places: The old anchors.
            face_tracks: The person's face tracks. If there are none, the old anchors that stay are returned.
        """
        if not len(face_tracks):  # This dataset does not have the person.
            return tuple(filter(self._is_remaining, places))
        remaining_face_tracks = self._filter_remaining(face_tracks)
        if (
            len(remaining_face_tracks)
            and all(map(self._is_remaining, places))
            and np.isin(self._editor.find_all_face_tracks_at(places), face_tracks).all()
        ):
            return tuple(places)
        return choose_anchor_spans(self._unreviewed_people.take(remaining_face_tracks))

    def _filter_remaining(self, face_tracks: RowIndices) -> RowIndices:
        """Return those of the face track indices ``face_tracks`` that stay."""
        return face_tracks[self._face_track_stays[face_tracks]]

    def _is_remaining(self, place: FaceSpan) -> bool:
        """Return whether all face tracks at ``place`` stay. If the table has no face track there, ask the constructor's
        ``stays``.
        """
        face_tracks = self._editor.find_face_tracks_at(place)
        return bool(self._face_track_stays[face_tracks].all()) if len(face_tracks) else self._unknown_place_stays(place)


def _replace_places(decision: ReviewDecision, **places: tuple[FaceSpan, ...]) -> ReviewDecision | None:
    """Return a copy of ``decision`` with new ``places`` or ``others``, or None if one of the passed tuples is empty."""
    return decision.model_copy(update=places) if all(places.values()) else None
