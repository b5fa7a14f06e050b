"""Set up the trim editor, and turn the reviewer's choice into decisions.

A trim starts from an existing sample or from a stretch. Its sample is only made by the next update of the dataset. Until
then, or if it was refused, the trim is *pending*.

A trim has its new time span in ``places``, and the sample that it replaces, if any, in ``others``. Its *bounds* are the
time for which that face was tracked in the shot.

Times are in seconds from the first frame of the source video.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict

from faceloom.curation.crop.config import MAX_TAKE_S
from faceloom.curation.selection.trim_bounds import TrimBounds, find_trim_bounds, snap_trim
from faceloom.errors import UserError
from faceloom.review.media.jobs import MediaItem
from faceloom.review.state import ReviewState
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.origins import make_new_origin
from faceloom.shards.decisions.places import OVERLAP_TOLERANCE_S, get_face_span, is_same_face

_CONTEXT_S = 4.0
"""How many seconds of footage the editor shows on each side of the longest possible sample."""
_MARGIN_BEYOND_BOUNDS_S = 0.7
"""How many seconds the editor may show beyond the time range that is available to the trim."""


class TrimRequest(BaseModel):
    """The time span and crop that the reviewer chose in the editor.

    Attributes:
        crop: x0, y0, x1 and y1 in fractions of the frame, or None to let the build choose the crop.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    t0_s: float
    t1_s: float
    crop: tuple[float, float, float, float] | None = None


@dataclass(frozen=True)
class TrimTarget:
    """A sample or stretch from which a new sample can be trimmed.

    Attributes:
        is_clip: True for a sample, and False for a stretch.
        row: Its row in the table of samples or of stretches.
        bounds: The time range, lengths (in frames, ascending) and sizes that are available to the trim. Its ``fit``
            returns the start and length of the longest sample that fits into a place, or else of the shortest sample.
        step_s: The interval in seconds between the times at which a sample can start.
        pending_trim: Its pending trim, if it has one.
        other_spans: The ``(start, end)`` times of the other samples of the same face, as they will be after the update.
        replaces: The place of the sample, with its origin (its span before any trim), or None for a stretch.
        decisions: All decisions so far, including those that were undone.
    """

    is_clip: bool
    row: Mapping[str, Any]
    bounds: TrimBounds
    step_s: float
    pending_trim: ReviewDecision | None
    other_spans: list[tuple[float, float]]
    replaces: FaceSpan | None
    decisions: Sequence[ReviewDecision]

    @classmethod
    def find(cls, state: ReviewState, of: str, name: str) -> "TrimTarget":
        """Look up a sample or stretch, with its bounds and its neighbours. Raise :class:`UserError` if it cannot be trimmed.

        Args:
            of: ``"clip"`` or ``"stretch"``.
            name: The id under which the page shows it.
        """
        samples = state.samples.spans
        config = state.samples.config
        is_clip = of == "clip"
        row = state.get_sample(state.find_sample_row(name)) if is_clip else state.rejected.find(name)
        bounds = find_trim_bounds(state.dataset, get_face_span(row, row["clip_id"]), config, row["part"])

        # Find the other samples of this face. A trim that waits for the update counts instead of the sample that it will
        # replace.
        is_near = pc.field("part") == row["part"]
        is_near &= (pc.field("dataset") == row["dataset"]) & (pc.field("source_key") == row["source_key"])
        is_near &= (pc.field("t1_s") > bounds.t0_s) & (pc.field("t0_s") < bounds.t1_s)
        is_near &= pc.field("clip_id") != (row["clip_id"] if is_clip else "")
        pending_trim = state.trims.find_pending_trim(of, row)
        other_waiting_trims = [trim for trim in state.trims.waiting if trim is not pending_trim]
        replaced_ids = {place.sample for trim in other_waiting_trims for place in trim.others}
        nearby_places = [
            get_face_span(sample)
            for sample in samples.filter(is_near).to_pylist()
            if sample["clip_id"] not in replaced_ids
        ]
        nearby_places += [
            place
            for trim in other_waiting_trims
            for place in trim.places
            if (place.dataset, place.source) == (row["dataset"], row["source_key"])
        ]
        other_spans = [place.span_s for place in nearby_places if is_same_face(place.face, row["face"])]
        replaced_place = state.get_place(row) if is_clip else None
        return cls(
            is_clip, row, bounds, 1 / config.video.fps, pending_trim, other_spans, replaced_place, state.decisions
        )

    def get_surrounding_footage(self, at_s: float | None) -> MediaItem:
        """Return the time span of the source that the editor plays.

        Args:
            at_s: The time around which to show footage, which is clamped to the trim's bounds. If None, it is the middle
                of the proposed trim.
        """
        bounds = self.bounds
        (start_s, num_frames) = self._propose_trim()
        at_s = start_s + num_frames / bounds.fps / 2 if at_s is None else min(max(at_s, bounds.t0_s), bounds.t1_s)
        half_duration_s = min(bounds.lengths[-1] / bounds.fps, MAX_TAKE_S) / 2 + _CONTEXT_S
        t0_s = max(0.0, bounds.t0_s - _MARGIN_BEYOND_BOUNDS_S, at_s - half_duration_s)
        t1_s = min(bounds.t1_s + _MARGIN_BEYOND_BOUNDS_S, at_s + half_duration_s)
        return MediaItem(self.row["part"], self.row["clip_id"], t0_s, t1_s)

    def describe(self, scene: Mapping[str, Any]) -> dict[str, Any]:
        """Return the JSON that sets up the editor: the scene, the times and sizes that it snaps to, and the initial ``cut``.

        The initial trim is the pending one if there is one, and otherwise the sample itself or a proposal for the
        stretch. Its ``crop`` is x, y, width and height in source pixels, or None.

        Args:
            scene: The result of ``MediaService.get_scene`` for the footage that the editor plays. ``frame_s`` is the
                duration of a source frame. For a sample, ``clip`` has the ``start`` of its clip, its ``crop``, and the
                ``seconds`` from its start to the last frame that it may have.
        """
        bounds = self.bounds
        (start_s, num_frames) = self._propose_trim()
        crop = None
        if self.pending_trim is None and self.is_clip:
            start_s = scene["clip"]["start"]
            crop = scene["clip"]["crop"]

            # Allow half a source frame for rounding, and add 1 because ``seconds`` ends where the last frame begins.
            max_frames = (scene["clip"]["seconds"] + scene["frame_s"] / 2) * bounds.fps + 1
            num_frames = max((length for length in bounds.lengths if length <= max_frames), default=bounds.lengths[0])
        elif self.pending_trim and self.pending_trim.crop:
            x0, y0, x1, y1 = self.pending_trim.crop
            width, height = scene["source_wh"]
            crop = [x0 * width, y0 * height, (x1 - x0) * width, (y1 - y0) * height]
        return {
            **scene,
            "room_s": [bounds.t0_s, bounds.t1_s],
            "step_s": max(self.step_s, scene["frame_s"]),
            "fps": bounds.fps,
            "lengths": bounds.lengths,
            "sizes": bounds.sizes,
            "face": self.row["face"],
            "others": self.other_spans,
            "cut": {"start": start_s, "frames": num_frames, "crop": crop},
        }

    def make_decisions(self, trim: TrimRequest | None) -> Iterator[ReviewDecision]:
        """Yield the decision for a trim, snapped to the bounds, and then an undo of the pending trim if there is one.

        Args:
            trim: The reviewer's choice, or None to take the proposed time span.

        Raises:
            UserError: If ``trim`` is None and the proposed sample would replace a neighbouring one.
        """
        if trim is None:
            start_s, num_frames = self._propose_trim()
            trim = TrimRequest(t0_s=start_s, t1_s=start_s + num_frames / self.bounds.fps)
            if any(min(t1_s, trim.t1_s) - max(t0_s, start_s) > OVERLAP_TOLERANCE_S for t0_s, t1_s in self.other_spans):
                raise UserError(
                    "even the shortest sample here would replace a neighbouring one; press C to cut it anyway"
                )

        # A sample keeps its origin (its time span before any trim), by which earlier decisions about it find it after
        # the trim. A sample that is trimmed from a stretch gets a new origin.
        source = self.row["source_key"]
        origin_s = self.replaces.origin_s if self.replaces else make_new_origin(trim.t0_s, source, self.decisions)
        decision = ReviewDecision(
            action="cut",
            of="clip" if self.is_clip else "stretch",
            rule=self.row.get("rule"),
            places=(self._make_face_span(trim.t0_s, trim.t1_s).model_copy(update={"origin_s": origin_s}),),
            others=(self.replaces,) if self.replaces else (),
            crop=trim.crop,
        )
        yield snap_trim(decision, self.bounds)
        if self.pending_trim:
            yield ReviewDecision(action="undo", undoes=self.pending_trim.id)

    def _propose_trim(self) -> tuple[float, int]:
        """Return the start time and the number of frames of the default trim.

        This is the pending trim if there is one. Otherwise it is the longest sample that fits into the sample or
        stretch, or the shortest if none fits. It is placed in the middle, because the page has played that part.
        """
        if self.pending_trim:
            return self.bounds.fit(self.pending_trim.places[0])
        t0_s = self.row["t0_s"]
        t1_s = self.row["t1_s"]
        middle_s = (t0_s + t1_s) / 2

        # Find the gap between the neighbouring samples, and choose the length from the part of the span that lies in
        # it.
        free_start_s = max((end_s for _, end_s in self.other_spans if end_s <= middle_s), default=self.bounds.t0_s)
        free_end_s = min((start_s for start_s, _ in self.other_spans if start_s >= middle_s), default=self.bounds.t1_s)
        half_duration_s = (
            self.bounds.fit(self._make_face_span(max(t0_s, free_start_s), min(t1_s, free_end_s)))[1]
            / self.bounds.fps
            / 2
        )
        # If the sample is longer than the stretch, let it extend away from the neighbours.
        middle_s = max(free_start_s + half_duration_s, min(middle_s, free_end_s - half_duration_s))
        return self.bounds.fit(self._make_face_span(middle_s - half_duration_s, middle_s + half_duration_s))

    def _make_face_span(self, t0_s: float, t1_s: float) -> FaceSpan:
        """Return the place of this sample's or stretch's face during another time span."""
        return get_face_span({**self.row, "t0_s": t0_s, "t1_s": t1_s})


def mark_stretch(state: ReviewState, card_id: str, keep: bool) -> Iterator[ReviewDecision]:
    """Yield the decisions for keeping or dropping a stretch.

    Keeping it trims a sample from it unless a trim is pending, and dropping it undoes a pending trim. A stretch that a
    filter rejected also gets a *mark*, which says whether the rejection was right, and from which
    ``faceloom calibrate`` learns thresholds. If no sample can be trimmed from such a stretch, the mark has the reason as
    its text.

    Args:
        card_id: The id under which the page shows the stretch.
        keep: True to keep the stretch, and False to drop it.

    Raises:
        UserError: If the stretch is unknown. Also when keeping one that no filter rejected, if it cannot be trimmed or
            already has a pending trim.
    """
    stretch = state.rejected.find(card_id)
    failure_reason = None
    pending_trim = state.trims.find_pending_trim("stretch", stretch)
    if keep and not pending_trim:
        try:
            yield from TrimTarget.find(state, "stretch", card_id).make_decisions(None)
        except UserError as error:
            if stretch["outcome"] != "rejected":
                raise
            failure_reason = str(error)

    # The outcome ``rejected`` means that a filter rejected the stretch. With any other outcome, there is no threshold
    # to learn.
    places = (get_face_span(stretch, stretch["clip_id"]),)
    if stretch["outcome"] == "rejected":
        yield ReviewDecision(
            action="keep" if keep else "drop", of="stretch", places=places, rule=stretch["rule"], text=failure_reason
        )
    elif pending_trim and keep:
        raise UserError("this time span already has a manual cut; press C to change it")
    if pending_trim and not keep:
        yield ReviewDecision(action="undo", undoes=pending_trim.id)
