"""What the editor of a cut begins with, and the decisions that come of it."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict

from faceloom._review.media.jobs import MAX_STRETCH_VIDEO_S, MediaItem
from faceloom._review.state import ReviewState
from faceloom.curation._select.snapping import CutBounds, find_cut_bounds, snap_cut
from faceloom.errors import UserError
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import OVERLAP_TOLERANCE_S, get_face_span, is_same_face

_AROUND_S, _BEYOND_S = 4.0, 0.7
"""How much is shown on each side of a clip, and outside the room that it has."""


class CutRequest(BaseModel):
    """What the editor sends. ``crop`` is as in a decision."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    t0_s: float
    t1_s: float
    crop: tuple[float, float, float, float] | None = None


@dataclass(frozen=True)
class CutTarget:
    """A clip or stretch that can be cut, with its ``unmade`` cut. Clips can begin every ``step_s``.

    ``others`` are the times of the other clips of its face, as they will be after the update.
    """

    is_clip: bool
    row: Mapping[str, Any]
    room: CutBounds
    step_s: float
    unmade: ReviewDecision | None
    others: list[tuple[float, float]]

    @classmethod
    def find(cls, state: ReviewState, of: str, name: str) -> "CutTarget":
        """Raises :class:`UserError` with the reason why it cannot be cut."""
        samples = state.clips.samples
        config = state.clips.config
        is_clip = of == "clip"
        row = samples.slice(state.clips.find_row(name), 1).to_pylist()[0] if is_clip else state.rejected.find(name)
        room = find_cut_bounds(state.dataset, get_face_span(row, row["clip_id"]), config, row["part"])
        is_near = (pc.field("part") == row["part"]) & (pc.field("source_key") == row["source_key"])
        is_near &= (pc.field("t1_s") > room.t0_s) & (pc.field("t0_s") < room.t1_s) & (pc.field("clip_id") != name)
        unmade = state.cuts.find_pending_cut(of, row)
        waiting = [cut for cut in state.cuts.waiting if cut is not unmade]
        moved = {place.sample for cut in waiting for place in cut.others}
        near = [get_face_span(each) for each in samples.filter(is_near).to_pylist() if each["clip_id"] not in moved]
        near += [place for cut in waiting for place in cut.places if place.source == row["source_key"]]
        others = [place.span_s for place in near if is_same_face(place.face, row["face"])]
        return cls(is_clip, row, room, 1 / config.video.fps, unmade, others)

    def get_surrounding_footage(self, at_s: float | None) -> MediaItem:
        """The footage around the second ``at_s``, or around the cut that the editor begins with."""
        room = self.room
        (start_s, frames) = self._propose()
        at_s = start_s + frames / room.fps / 2 if at_s is None else min(max(at_s, room.t0_s), room.t1_s)
        half_s = min(room.lengths[-1] / room.fps / 2 + _AROUND_S, MAX_STRETCH_VIDEO_S / 2)
        t0_s = max(0.0, room.t0_s - _BEYOND_S, at_s - half_s)
        t1_s = min(room.t1_s + _BEYOND_S, at_s + half_s)
        return MediaItem(self.row["part"], self.row["clip_id"], t0_s, t1_s)

    def describe(self, scene: Mapping[str, Any]) -> dict[str, Any]:
        """``scene`` (see ``Media.scene``) with what the editor snaps to, and the ``cut`` that it begins with."""
        room = self.room
        (start_s, frames) = self._propose()
        crop = None
        if self.unmade is None and self.is_clip:
            start_s = scene["clip"]["start"]
            crop = scene["clip"]["crop"]
            most = (scene["clip"]["seconds"] + scene["frame_s"] / 2) * room.fps + 1
            frames = max((each for each in room.lengths if each <= most), default=room.lengths[0])
        elif self.unmade and self.unmade.crop:
            (x0, y0, x1, y1), (width, height) = self.unmade.crop, scene["source_wh"]
            crop = [x0 * width, y0 * height, (x1 - x0) * width, (y1 - y0) * height]
        return {
            **scene,
            "room_s": [room.t0_s, room.t1_s],
            "step_s": max(self.step_s, scene["frame_s"]),
            "fps": room.fps,
            "lengths": room.lengths,
            "sizes": room.sizes,
            "face": self.row["face"],
            "others": self.others,
            "cut": {"start": start_s, "frames": frames, "crop": crop},
        }

    def make_decisions(self, cut: CutRequest | None) -> Iterator[ReviewDecision]:
        """The decision for ``cut``, which takes the place of an unmade one.

        Without ``cut``, it is for the proposed clip. Raises :class:`UserError` if that would cost another.
        """
        if cut is None:
            start_s, frames = self._propose()
            cut = CutRequest(t0_s=start_s, t1_s=start_s + frames / self.room.fps)
            if any(min(t1_s, cut.t1_s) - max(t0_s, start_s) > OVERLAP_TOLERANCE_S for t0_s, t1_s in self.others):
                raise UserError("the shortest clip would replace a neighbour here; press C to cut it anyway")
        decision = ReviewDecision(
            action="cut",
            of="clip" if self.is_clip else "stretch",
            rule=self.row.get("rule"),
            places=(self._make_face_span(cut.t0_s, cut.t1_s),),
            others=(get_face_span(self.row, self.row["clip_id"]),) if self.is_clip else (),
            crop=cut.crop,
        )
        yield snap_cut(decision, self.room)
        if self.unmade:
            yield ReviewDecision(action="undo", undoes=self.unmade.id)

    def _propose(self) -> tuple[float, int]:
        """Start and frames of the unmade cut, or of the longest clip in the middle, which the page has played."""
        if self.unmade:
            return self.room.fit(self.unmade.places[0])
        t0_s = self.row["t0_s"]
        t1_s = self.row["t1_s"]
        middle_s = (t0_s + t1_s) / 2
        low_s = max((end_s for _, end_s in self.others if end_s <= middle_s), default=self.room.t0_s)
        high_s = min((start_s for start_s, _ in self.others if start_s >= middle_s), default=self.room.t1_s)
        half_s = self.room.fit(self._make_face_span(max(t0_s, low_s), min(t1_s, high_s)))[1] / self.room.fps / 2
        middle_s = max(low_s + half_s, min(middle_s, high_s - half_s))  # a short stretch grows away from its neighbours
        return self.room.fit(self._make_face_span(middle_s - half_s, middle_s + half_s))

    def _make_face_span(self, t0_s: float, t1_s: float) -> FaceSpan:
        return get_face_span({**self.row, "t0_s": t0_s, "t1_s": t1_s})


def mark_stretch(state: ReviewState, name: str, keep: bool) -> Iterator[ReviewDecision]:
    """Keeping the stretch ``name`` cuts a clip from it, and dropping takes that back. The mark is for ``calibrate``.

    If a rejected stretch can give no clip, its mark has the reason as its text. Any other raises :class:`UserError`.
    """
    row = state.rejected.find(name)
    why = None
    unmade = state.cuts.find_pending_cut("stretch", row)
    if keep and not unmade:
        try:
            yield from CutTarget.find(state, "stretch", name).make_decisions(None)
        except UserError as error:
            if row["outcome"] != "rejected":
                raise
            why = str(error)
    places = (get_face_span(row, row["clip_id"]),)
    if row["outcome"] == "rejected":
        yield ReviewDecision(action="keep" if keep else "drop", of="stretch", places=places, rule=row["rule"], text=why)
    elif unmade and keep:
        raise UserError("this stretch has a cut already; press C to change it")
    if unmade and not keep:
        yield ReviewDecision(action="undo", undoes=unmade.id)
