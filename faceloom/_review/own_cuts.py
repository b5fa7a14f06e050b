"""The cuts of reviewers, by the clip or stretch on whose card they are shown."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from faceloom.curation._time.words import format_video_time
from faceloom.shards._decisions.cuts import list_cuts, read_cuts
from faceloom.shards._decisions.decisions import ReviewDecision
from faceloom.shards._decisions.places import get_face_span, is_same_face


class ReviewerCuts:
    """``behind`` counts the cuts that wait to be made or undone. Raises :class:`UserError` if the ledger is damaged."""

    def __init__(self, dataset: Path, decisions: Sequence[ReviewDecision]) -> None:
        self.in_force = list_cuts(decisions)
        self._cuts = read_cuts(dataset, decisions)
        self.behind = len(self._cuts.waiting) + len(self._cuts.undone)
        self.waiting = [cut for cut in self.in_force if cut.id in self._cuts.waiting]
        self._unmade = [cut for cut in self.in_force if cut.id in self._cuts.waiting or cut.id in self._cuts.refused]

    def find_pending_cut(self, of: str, row: Mapping[str, Any]) -> ReviewDecision | None:
        """The newest cut of the clip or stretch ``row`` that waits, or was refused."""
        own = get_face_span(row, row["clip_id"])
        for cut in reversed(self._unmade):
            # By time, because ids change when a neighbour is cut.
            for place in (cut.others or cut.places) if cut.of == of else ():
                (start_s, end_s), (t0_s, t1_s) = place.span_s, own.span_s
                is_there = t0_s <= (start_s + end_s) / 2 < t1_s or start_s <= (t0_s + t1_s) / 2 < end_s
                is_same = (place.dataset, place.source) == (own.dataset, own.source)
                if is_there and is_same and is_same_face(place.face, own.face):
                    return cut
        return None

    def describe(self, of: str, row: Mapping[str, Any]) -> dict[str, str] | None:
        """The ``id``, the ``state`` and a ``note`` of the cut of the clip or stretch ``row``, if it has one."""
        unmade = self.find_pending_cut(of, row)
        made = self._cuts.samples.get(row["clip_id"]) if of == "clip" else None
        if (name := unmade.id if unmade else made) is None:
            return None
        if name in self._cuts.refused:
            return {"id": name, "state": "refused", "note": self._cuts.refused[name]}
        if unmade:
            return {
                "id": name,
                "state": "waiting",
                "note": " to ".join(map(format_video_time, unmade.places[0].span_s)),
            }
        return {"id": name, "state": "undone" if name in self._cuts.undone else "made", "note": ""}
