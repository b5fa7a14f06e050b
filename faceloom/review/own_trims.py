"""Match the reviewers' trims to the samples and stretches on which the review page shows them.

A trim starts from an existing sample or from a stretch, and has its chosen time span in ``places``. It *waits* until the
next update of the dataset, which either makes its sample or refuses it.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.origins import get_sample_place, is_at_origin
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, is_same_face
from faceloom.shards.decisions.trims import list_trims, read_trims
from faceloom.shards.format.source_identity import format_video_time


class ReviewerTrims:
    """The state of the reviewers' trims in a dataset.

    Creating it raises :class:`UserError` if the ledger is damaged.

    Args:
        made_trims: The trim that has made each sample, by sample id.

    Attributes:
        in_force: The active trims, oldest first.
        waiting: The active trims that have not been tried yet.
        num_pending: The number of trims that wait to be made, or that were undone but are still in the dataset.
    """

    def __init__(
        self, dataset: Path, decisions: Sequence[ReviewDecision], made_trims: Mapping[str, ReviewDecision]
    ) -> None:
        self._made_trims = made_trims
        self.in_force = list_trims(decisions)
        self._trim_states = read_trims(dataset, decisions)
        self.num_pending = len(self._trim_states.waiting) + len(self._trim_states.undone)
        self.waiting = [trim for trim in self.in_force if trim.id in self._trim_states.waiting]
        self._pending_trims = [
            trim
            for trim in self.in_force
            if trim.id in self._trim_states.waiting or trim.id in self._trim_states.refused
        ]

    def find_pending_trim(self, kind: str, row: Mapping[str, Any]) -> ReviewDecision | None:
        """Return the newest trim of a sample or stretch that is waiting or was refused, or None.

        Args:
            kind: ``"clip"`` or ``"stretch"``.
            row: Its row in the table of samples or of stretches.
        """
        row_place = get_sample_place(row, self._made_trims)
        for trim in reversed(self._pending_trims):
            # Match by time, because ids change when a neighbour is trimmed. The trim of a sample names that sample in
            # `others`.
            for place in (trim.others or trim.places) if trim.of == kind else ():
                start_s, end_s = place.span_s
                t0_s, t1_s = row_place.span_s

                # Two spans match if either contains the middle of the other. A sample may have been moved since, so its
                # origin (its span before any trim) is compared if that is known.
                is_same_time = t0_s <= (start_s + end_s) / 2 < t1_s or start_s <= (t0_s + t1_s) / 2 < end_s
                if place.origin_s and row_place.origin_s and kind == "clip":
                    is_same_time = is_at_origin(place.origin_s, row_place.origin_s)
                is_same_source = (place.dataset, place.source) == (row_place.dataset, row_place.source)
                if is_same_time and is_same_source and is_same_face(place.face, row_place.face):
                    return trim
        return None

    def find_displacing_cut(self, sample: Mapping[str, Any]) -> ReviewDecision | None:
        """Return a waiting trim of other footage that overlaps a sample, so that the next update removes it, or None."""
        place = get_sample_place(sample, self._made_trims)
        trims = self.waiting

        # Trims are applied in order. If the sample's own trim is waiting, only the later ones can remove it.
        own_cut = self.find_pending_trim("clip", sample)
        if own_cut and own_cut in trims:
            place = own_cut.places[0]
            trims = trims[trims.index(own_cut) + 1 :]
        return next((trim for trim in trims if any(_is_overlapping(place, other) for other in trim.places)), None)

    def describe(self, kind: str, row: Mapping[str, Any]) -> dict[str, str] | None:
        """Describe the pending trim of a sample or stretch, or else the trim that made the sample. Return None if there
        is neither.

        Args:
            kind: ``"clip"`` or ``"stretch"``.
            row: Its row in the table of samples or of stretches.

        Returns:
            The trim's ``id``, its ``state`` (``refused``, ``waiting``, ``undone`` or ``made``), and a ``note``. The note
            has the reason for a refusal or the time span of a waiting trim, and is otherwise empty.
        """
        pending_trim = self.find_pending_trim(kind, row)

        # ``samples`` maps the id of each sample that a trim has made to the id of that trim.
        made_trim_id = self._trim_states.samples.get(row["clip_id"]) if kind == "clip" else None
        if (trim_id := pending_trim.id if pending_trim else made_trim_id) is None:
            return None
        if trim_id in self._trim_states.refused:
            return {"id": trim_id, "state": "refused", "note": self._trim_states.refused[trim_id]}
        if pending_trim:
            return {
                "id": trim_id,
                "state": "waiting",
                "note": " to ".join(map(format_video_time, pending_trim.places[0].span_s)),
            }
        return {"id": trim_id, "state": "undone" if trim_id in self._trim_states.undone else "made", "note": ""}


def _is_overlapping(place: FaceSpan, other: FaceSpan) -> bool:
    """Return whether two places show the same face at the same time, for longer than if they merely touched."""
    overlap_s = min(place.span_s[1], other.span_s[1]) - max(place.span_s[0], other.span_s[0])
    is_same_source = (place.dataset, place.source) == (other.dataset, other.source)
    return is_same_source and overlap_s > OVERLAP_TOLERANCE_S and is_same_face(place.face, other.face)
