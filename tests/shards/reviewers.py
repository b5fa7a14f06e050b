"""Decides about a dataset as the review page does."""

import pyarrow.compute as pc

from faceloom.people.step import find_people
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.shards.side_tables.worse_copies import get_base_checksum


class Reviewer:
    """A face track is given as source, second and number, such as ``talk 6 0``. Any of a person's tracks names them."""

    def __init__(self, root):
        self.root = root

    def rows(self):
        rows = read_people(self.root).to_pylist()
        return {f"{row['source_key']} {row['t0_s']:.0f} {row['lane']}": row for row in rows}

    def of_face_tracks(self, column="person"):
        return {face_track: row[column] for face_track, row in self.rows().items()}

    def with_(self, face_track):
        """All face tracks of this face track's person."""
        people = self.of_face_tracks()
        return {each for each, person in people.items() if person == people[face_track]}

    def chosen(self):
        return {face_track for face_track, chosen in self.of_face_tracks("chosen").items() if chosen}

    def dropped(self):
        verdicts = read_verdicts(self.root)
        tracks = {verdicts.samples["track"][row].as_py() for row in verdicts.drops}
        return {face_track for face_track, track in self.of_face_tracks("track").items() if track in tracks}

    def choose(self, face_track):
        people = read_people(self.root)
        ids = people["person"].filter(pc.equal(people["person"], self.of_face_tracks()[face_track]))
        write_people(self.root, mark_chosen_people(people, ids), get_base_checksum(people))

    def decide(self, action, of=None, **fields):
        append_decisions(self.root, [decision := ReviewDecision(action=action, of=of, **fields)])
        if action in ("name", "merge", "split", "undo"):
            find_people(self.root, "review")
        return decision

    def place(self, face_track):
        row = self.rows()[face_track]
        return get_face_span(row, row["track"])

    def name(self, face_track, text):
        return self.decide("name", "person", places=self._anchors(self.with_(face_track)), text=text)

    def drop(self, face_track):
        return self.decide("drop", "person", places=self._anchors(self.with_(face_track)))

    def merge(self, face_track, other):
        return self.decide(
            "merge", "person", places=self._anchors(self.with_(face_track)), others=self._anchors(self.with_(other))
        )

    def split(self, *face_tracks):
        rows, rest = self.rows(), self.with_(face_tracks[0]) - set(face_tracks)
        return self.decide(
            "split", "person", places=[get_face_span(rows[each]) for each in face_tracks], others=self._anchors(rest)
        )

    def undo(self, decision):
        return self.decide("undo", undoes=decision.id)

    def _anchors(self, face_tracks):
        return choose_anchor_spans(
            read_people(self.root).filter([face_track in face_tracks for face_track in self.rows()])
        )
