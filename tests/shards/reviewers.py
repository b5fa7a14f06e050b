"""Decides about a dataset as the review page does."""

import pyarrow.compute as pc

from faceloom.people.step import find_people
from faceloom.shards.decisions.decisions import ReviewDecision, append_decisions
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.side_tables.people import mark_chosen_people, read_people, write_people
from faceloom.shards.side_tables.worse_copies import get_base_checksum


class Reviewer:
    """A lane is given as source, second and number, such as ``talk 6 0``. A person is given by any of their lanes."""

    def __init__(self, root):
        self.root = root

    def rows(self):
        rows = read_people(self.root).to_pylist()
        return {f"{row['source_key']} {row['t0_s']:.0f} {row['lane']}": row for row in rows}

    def of_lanes(self, column="person"):
        return {lane: row[column] for lane, row in self.rows().items()}

    def with_(self, lane):
        """All lanes of this lane's person."""
        people = self.of_lanes()
        return {each for each, person in people.items() if person == people[lane]}

    def chosen(self):
        return {lane for lane, chosen in self.of_lanes("chosen").items() if chosen}

    def dropped(self):
        verdicts = read_verdicts(self.root)
        tracks = {verdicts.samples["track"][row].as_py() for row in verdicts.drops}
        return {lane for lane, track in self.of_lanes("track").items() if track in tracks}

    def choose(self, lane):
        people = read_people(self.root)
        ids = people["person"].filter(pc.equal(people["person"], self.of_lanes()[lane]))
        write_people(self.root, mark_chosen_people(people, ids), get_base_checksum(people))

    def decide(self, action, of=None, **fields):
        append_decisions(self.root, [decision := ReviewDecision(action=action, of=of, **fields)])
        if action in ("name", "merge", "split", "undo"):
            find_people(self.root, "review")
        return decision

    def place(self, lane):
        row = self.rows()[lane]
        return get_face_span(row, row["track"])

    def name(self, lane, text):
        return self.decide("name", "person", places=self._anchors(self.with_(lane)), text=text)

    def drop(self, lane):
        return self.decide("drop", "person", places=self._anchors(self.with_(lane)))

    def merge(self, lane, other):
        return self.decide(
            "merge", "person", places=self._anchors(self.with_(lane)), others=self._anchors(self.with_(other))
        )

    def split(self, *lanes):
        rows, rest = self.rows(), self.with_(lanes[0]) - set(lanes)
        return self.decide(
            "split", "person", places=[get_face_span(rows[each]) for each in lanes], others=self._anchors(rest)
        )

    def undo(self, decision):
        return self.decide("undo", undoes=decision.id)

    def _anchors(self, lanes):
        return choose_anchor_spans(read_people(self.root).filter([lane in lanes for lane in self.rows()]))
