"""Match the reviewers' cuts to the samples and stretches on which the review page shows them.

A cut starts from an existing sample or from a stretch, and has its chosen time span in ``places``. It *waits* until the
next update of the dataset, which either makes its sample or refuses it.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from faceloom.shards.decisions.cuts import list_cuts, read_cuts
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.origins import get_sample_place, is_at_origin
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, is_same_face
from faceloom.shards.format.source_identity import format_video_time


class ReviewerCuts:
    """The state of the reviewers' cuts in a dataset.

    Creating it raises :class:`UserError` if the ledger is damaged.

    Args:
        made_cuts: The cut that has made each sample, by sample id.

    Attributes:
        in_force: The active cuts, oldest first.
        waiting: The active cuts that have not been tried yet.
        num_pending: The number of cuts that wait to be made, or that were undone but are still in the dataset.
    """

    def __init__(
        self, dataset: Path, decisions: Sequence[ReviewDecision], made_cuts: Mapping[str, ReviewDecision]
    ) -> None:
        self._made_cuts = made_cuts
        self.in_force = list_cuts(decisions)
        self._cut_states = read_cuts(dataset, decisions)
        self.num_pending = len(self._cut_states.waiting) + len(self._cut_states.undone)
        self.waiting = [cut for cut in self.in_force if cut.id in self._cut_states.waiting]
        self._pending_cuts = [
            cut for cut in self.in_force if cut.id in self._cut_states.waiting or cut.id in self._cut_states.refused
        ]

    def find_pending_cut(self, kind: str, row: Mapping[str, Any]) -> ReviewDecision | None:
        """Return the newest cut of a sample or stretch that is waiting or was refused, or None.

        Args:
            kind: ``"clip"`` or ``"stretch"``.
            row: Its row in the table of samples or of stretches.
        """
        row_place = get_sample_place(row, self._made_cuts)
        for cut in reversed(self._pending_cuts):
            # Match by time, because ids change when a neighbour is cut. The cut of a sample names that sample in
            # `others`.
            for place in (cut.others or cut.places) if cut.of == kind else ():
                start_s, end_s = place.span_s
                t0_s, t1_s = row_place.span_s

                # Two spans match if either contains the middle of the other. A sample may have been moved since, so its
                # origin (its span before any cut) is compared if that is known.
                is_same_time = t0_s <= (start_s + end_s) / 2 < t1_s or start_s <= (t0_s + t1_s) / 2 < end_s
                if place.origin_s and row_place.origin_s and kind == "clip":
                    is_same_time = is_at_origin(place.origin_s, row_place.origin_s)
                is_same_source = (place.dataset, place.source) == (row_place.dataset, row_place.source)
                if is_same_time and is_same_source and is_same_face(place.face, row_place.face):
                    return cut
        return None

    def find_displacing_cut(self, sample: Mapping[str, Any]) -> ReviewDecision | None:
        """Return a waiting cut of other footage that overlaps a sample, so that the next update removes it, or None."""
        place = get_sample_place(sample, self._made_cuts)
        cuts = self.waiting

        # Cuts are applied in order. If the sample's own cut is waiting, only the later ones can remove it.
        own_cut = self.find_pending_cut("clip", sample)
        if own_cut and own_cut in cuts:
            place = own_cut.places[0]
            cuts = cuts[cuts.index(own_cut) + 1 :]
        return next((cut for cut in cuts if any(_is_overlapping(place, other) for other in cut.places)), None)

    def describe(self, kind: str, row: Mapping[str, Any]) -> dict[str, str] | None:
        """Describe the pending cut of a sample or stretch, or else the cut that made the sample. Return None if there
        is neither.

        Args:
            kind: ``"clip"`` or ``"stretch"``.
            row: Its row in the table of samples or of stretches.

        Returns:
            The cut's ``id``, its ``state`` (``refused``, ``waiting``, ``undone`` or ``made``), and a ``note``. The note
            has the reason for a refusal or the time span of a waiting cut, and is otherwise empty.
        """
        pending_cut = self.find_pending_cut(kind, row)

        # ``samples`` maps the id of each sample that a cut has made to the id of that cut.
        made_cut_id = self._cut_states.samples.get(row["clip_id"]) if kind == "clip" else None
        if (cut_id := pending_cut.id if pending_cut else made_cut_id) is None:
            return None
        if cut_id in self._cut_states.refused:
            return {"id": cut_id, "state": "refused", "note": self._cut_states.refused[cut_id]}
        if pending_cut:
            return {
                "id": cut_id,
                "state": "waiting",
                "note": " to ".join(map(format_video_time, pending_cut.places[0].span_s)),
            }
        return {"id": cut_id, "state": "undone" if cut_id in self._cut_states.undone else "made", "note": ""}


def _is_overlapping(place: FaceSpan, other: FaceSpan) -> bool:
    """Return whether two places show the same face at the same time, for longer than if they merely touched."""
    overlap_s = min(place.span_s[1], other.span_s[1]) - max(place.span_s[0], other.span_s[0])
    is_same_source = (place.dataset, place.source) == (other.dataset, other.source)
    return is_same_source and overlap_s > OVERLAP_TOLERANCE_S and is_same_face(place.face, other.face)
