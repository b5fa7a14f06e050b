"""Makes a window of each cut of a reviewer, whatever the rules say. The other windows stay, unless they are in its way."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import fields, replace

import numpy as np

from faceloom.curation._analyse.followed import FollowedClip
from faceloom.curation._analyse.lanes import AnalysedLane, SegmentAnalyser, ShotAnalysis
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._select.candidates import Candidate, _build_candidate
from faceloom.curation._select.clip_lengths import _TIMESTAMP_ERROR_S
from faceloom.curation._select.every_second import TiledLane
from faceloom.curation._select.judging import WindowJudge
from faceloom.curation._select.snapping import UNCUTTABLE_REASONS, CutBounds, fit_crop
from faceloom.curation._select.tiles import FrameRejection, Tiling
from faceloom.curation._select.trial import WindowTrial
from faceloom.curation.character._likeness import signature
from faceloom.curation.config import CurationConfig
from faceloom.curation.measure.view import Shot
from faceloom.errors import UserError
from faceloom.landmarks.record import interpolate_missing
from faceloom.shards._decisions.cuts import FACE_NOT_FOUND_MESSAGE
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import OVERLAP_TOLERANCE_S, is_same_face
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards.schema import FRAMES

_JudgeOf = Callable[[AnalysedLane, Iterable[Shot]], WindowJudge]
_LEAST_FOUND = 3
"""The frames of a sample that must have landmarks."""


class _Unbroken(FollowedClip):
    """To a reviewer's window, neither an edit nor a lost face ends the shot."""

    def shots(self, max_gap: int) -> list[Span]:  # noqa: ARG002
        return [(0, len(self.clear))]


class ReviewerCutApplier:
    """Makes the ``cuts`` of one clip, which have one place each. ``refusals`` says why each was not made; None if it was."""

    def __init__(self, cuts: Sequence[ReviewDecision], config: CurationConfig) -> None:
        self._cuts = cuts
        self._config = config
        self.refusals: dict[str, str | None] = {cut.id: FACE_NOT_FOUND_MESSAGE for cut in cuts}

    def touches(self, lane: AnalysedLane) -> bool:
        """Whether a cut lies in the time of ``lane``."""
        first_s = lane.frame_time_s(0)
        end_s = lane.frame_time_s(len(lane.sampling.indices))
        return any(first_s <= sum(cut.places[0].span_s) / 2 < end_s for cut in self._cuts)

    def apply(
        self, shot: ShotAnalysis, lanes: list[TiledLane], analyst: SegmentAnalyser, judge_of: _JudgeOf
    ) -> list[TiledLane]:
        """The ``lanes`` of ``shot`` with the cuts that lie in it."""
        for cut in self._cuts:
            if _find_lane(lanes, cut) is None:
                continue
            try:
                for _ in range(2):  # time that is nobody's first gets its lanes
                    if (at := _find_lane(lanes, cut)) is not None and lanes[at].lane.followed is None:
                        lanes = [*lanes[:at], *_follow(lanes[at].lane, analyst), *lanes[at + 1 :]]
                if (at := _find_lane(lanes, cut)) is None or lanes[at].lane.followed is None:
                    raise UserError(FACE_NOT_FOUND_MESSAGE)
                lane = lanes[at].lane
                window = _make_window(lane, cut, self._config, judge_of, shot.list_others(lane))
            except UserError as error:
                self.refusals[cut.id] = str(error)
            except (ArithmeticError, IndexError, ValueError) as error:  # it must not cost the other clips of the piece
                self.refusals[cut.id] = f"it could not be measured ({error})"
            else:
                lanes[at] = _with_window(lanes[at], window, cut)
                self.refusals[cut.id] = None
        return lanes


def _find_lane(lanes: Sequence[TiledLane], cut: ReviewDecision) -> int | None:
    """If the cut names no face, it means the largest in its crop that is there throughout."""
    place = cut.places[0]
    (left, top, right, bottom) = cut.crop or (0, 0, 1, 1)
    ranks = {}
    for at, lane in enumerate(each.lane for each in lanes):
        first_s = lane.frame_time_s(0)
        end_s = lane.frame_time_s(len(lane.sampling.indices))
        if first_s <= sum(place.span_s) / 2 < end_s and is_same_face(lane.face, place.face):
            x0, y0, x1, y1 = lane.face or (0, 0, 0, 0)
            stays = first_s - OVERLAP_TOLERANCE_S <= place.span_s[0] and place.span_s[1] <= end_s + OVERLAP_TOLERANCE_S
            ranks[at] = left < (x0 + x1) / 2 < right and top < (y0 + y1) / 2 < bottom, stays, y1 - y0
    return max(ranks, key=ranks.__getitem__, default=None)


def _follow(lane: AnalysedLane, analyst: SegmentAnalyser) -> Iterator[TiledLane]:
    """What takes the place of a ``lane`` whose analysis a rule has ended. The rule still costs all its time."""
    assert lane.ended is not None
    if lane.number is None and lane.ended.rule in UNCUTTABLE_REASONS:
        raise UserError(UNCUTTABLE_REASONS[lane.ended.rule])
    for each in analyst.force_tracking(lane):
        yield TiledLane(each, Tiling([FrameRejection(lane.ended, lane.cause)] * len(each.sampling.indices)))


def _make_window(
    lane: AnalysedLane, cut: ReviewDecision, config: CurationConfig, judge_of: _JudgeOf, others: Iterable[Shot]
) -> Candidate:
    """It is measured like any other. Raises :class:`UserError` if there can be none."""
    assert lane.followed is not None
    clip, record = lane.followed, lane.followed.track.record
    room = CutBounds.from_span(lane.frame_time_s(0), lane.frame_time_s(len(record)), config)
    start, stop = _find_frames(lane, room, cut.places[0], config)
    if record.found[start:stop][:FRAMES].sum() < _LEAST_FOUND:
        raise UserError(FACE_NOT_FOUND_MESSAGE)
    shot = next((each for each in clip.shots(config.character.max_gap) if each[0] <= start and stop <= each[1]), None)
    if shot is None:
        clip, shot = _Unbroken(**{each.name: getattr(clip, each.name) for each in fields(clip)}), (0, len(record))
    crop = None if cut.crop is None else fit_crop(cut.crop, (record.width, record.height), room.sizes)
    window = _build_candidate(clip, WindowTrial(clip, shot, (start, stop), config, crop), config)
    window = replace(window, record=interpolate_missing(window.record, stop - start))
    window = judge_of(replace(lane, followed=clip), others).measure_and_reframe(window)
    return replace(window, texts={**window.texts, CUT_COLUMN: cut.id})


def _find_frames(lane: AnalysedLane, room: CutBounds, place: FaceSpan, config: CurationConfig) -> Span:
    """The fewest analysed frames that hold the clip."""
    (t0_s, frames), sampling = room.fit(place), lane.sampling
    count = len(sampling.indices)
    least_s = (frames - 1) / room.fps - _TIMESTAMP_ERROR_S

    def holds(start: int, stop: int) -> bool:
        if not config.export.frames:
            return stop - start >= frames
        return sampling._span_s(start, stop, lane.statistics["source_fps"]) >= least_s

    nearest = int(np.abs(sampling.times_s - lane.part.probed.pts_s[0] - t0_s).argmin())
    spans = ((start, stop) for start in range(nearest, -1, -1) for stop in range(start + 2, count + 1))
    if (found := next((span for span in spans if holds(*span)), None)) is None and frames == room.lengths[0]:
        raise UserError("this shot ends just before the shortest clip would")
    return found or (0, count)


def _with_window(tiled: TiledLane, window: Candidate, cut: ReviewDecision) -> TiledLane:
    lane = tiled.lane
    assert lane.followed is not None
    # A window is a little longer than its clip, which must not cost a neighbour.
    start_s = lane.frame_time_s(window.start)
    (t0_s, t1_s) = cut.places[0].span_s
    own_s = start_s, min(lane.frame_time_s(window.stop), max(start_s + t1_s - t0_s, lane.frame_time_s(window.stop - 2)))

    def is_in_way(other: Candidate) -> bool:
        first_s = lane.frame_time_s(other.start)
        end_s = lane.frame_time_s(other.stop)
        own, *replaced = (min(end_s, b) - max(first_s, a) for a, b in (own_s, *(each.span_s for each in cut.others)))
        return own > OVERLAP_TOLERANCE_S or max(replaced, default=0.0) > (end_s - first_s) / 2

    track = lane.followed.track
    return replace(
        tiled,
        cuts=[*(each for each in tiled.cuts if not is_in_way(each)), window],
        displaced=tiled.displaced | {each.start for each in tiled.tiling.windows if is_in_way(each)},
        signature=tiled.signature or signature(track.hashes, track.record, lane.sampling.times_s, track.embeddings),
    )
