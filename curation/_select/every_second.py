"""Selects every usable second of every lane, and says what became of the others."""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from faceloom.curation._analyse.lanes import AnalysedLane, ShotAnalysis
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._select.judging import WindowJudge
from faceloom.curation._select.measures import UnmeasuredSpan
from faceloom.curation._select.selection import ChosenWindow, WindowSelection, narrow_clip_to_window
from faceloom.curation._select.tiles import FrameRejection, Tiling, tile_lane
from faceloom.curation._stretches import LEFTOVER_REASON, LIMIT_REASON, Stretch
from faceloom.curation.character._likeness import signature
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.shards._side_tables.signatures import Signature

_SAME_S = 1e-3


@dataclass(frozen=True, eq=False)
class TiledLane:
    """A ``lane`` with its windows and losses."""

    lane: AnalysedLane
    tiling: Tiling
    signature: Signature | None = None
    unseen: Sequence[UnmeasuredSpan] = ()
    cuts: Sequence[Candidate] = ()
    """The windows of reviewers."""
    displaced: frozenset[int] = frozenset()
    """The first frames of the other windows that were in their way."""


def tile_shot(
    shot: ShotAnalysis, judge_of: Callable[[AnalysedLane, Iterable[Shot]], WindowJudge], brief: bool = False
) -> Iterator[TiledLane]:
    """Fill the lanes of ``shot`` with windows. ``judge_of`` takes a lane and the other people in the picture.

    ``brief`` is faster, and gives the same windows and stretches, but not all statistics of what is lost.
    """
    for lane in shot.lanes:
        if lane.ended is not None:
            losses: list[FrameRejection | None] = [FrameRejection(*fault) for fault in lane.faults]
            yield TiledLane(
                lane, Tiling(losses or [FrameRejection(lane.ended, lane.cause)] * len(lane.sampling.indices))
            )
            continue
        judge = judge_of(lane, shot.list_others(lane))
        with judge.clock.step("motion"):
            tiling = tile_lane(judge, brief)
            tiling.windows = [judge.attach_longer_window(window) for window in tiling.windows]
        track = judge.clip.track
        likeness = None
        if tiling.windows and not brief:
            likeness = signature(track.hashes, track.record, lane.sampling.times_s, track.embeddings)
        yield TiledLane(lane, tiling, likeness, judge.unmeasured_spans)


def select_every_second(clip: Clip, lanes: Sequence[TiledLane], config: CurationConfig) -> WindowSelection:
    """The selection of ``clip``, from all its ``lanes`` in the order of time."""
    unseen = [each for tiled in lanes for each in tiled.unseen]
    taken = _within_limits(lanes, config)
    if not taken:
        lane, loss = _costliest(lanes)
        statistics = {**lane.statistics, **loss.statistics}
        return WindowSelection(statistics, loss.rule, lane, loss.window, stretches=_stretches(lanes, {}), unseen=unseen)
    several = sum(tiled.lane.is_person for tiled in lanes) > 1 and clip.box is None
    if several and clip.person_id is not None and clip.may_show is None:
        clip = replace(clip, person_id=None, may_show=clip.person_id)
    chosen: list[ChosenWindow] = []
    tracks: dict[AnalysedLane, str] = {}
    for tiled, window in taken:
        lane = tiled.lane
        own = _clip_of(clip, lane, window) if chosen else clip
        whole = replace(window, statistics={**lane.statistics, **window.statistics})
        track = tracks.setdefault(lane, own.clip_id)
        chosen.append(ChosenWindow(own, lane, whole, tiled.signature, track, _unseen_by(tiled, window)))
    stretches = _stretches(lanes, {(each.lane, each.window.start): each.clip.clip_id for each in chosen})
    first = chosen[0]
    return WindowSelection(
        first.window.statistics, None, first.lane, first.window, chosen, stretches, several, unseen=unseen
    )


def _clip_of(clip: Clip, lane: AnalysedLane, window: Candidate) -> Clip:
    if clip.box is None and (lane.number or lane.statistics["people"] > 1):
        clip = replace(clip, box=lane.face)  # two people's windows may have one span
    return narrow_clip_to_window(clip, window, lane.sampling, lane.part.probed.pts_s[0])


def _unseen_by(tiled: TiledLane, window: Candidate) -> frozenset[str]:
    first_s, last_s = tiled.lane.sampling.times_s[[window.start, window.stop - 1]]
    return frozenset(each.measure for each in tiled.unseen if each.t0_s - _SAME_S < first_s and last_s < each.t1_s)


def _within_limits(lanes: Sequence[TiledLane], config: CurationConfig) -> list[tuple[TiledLane, Candidate]]:
    """The windows that become samples, in the order of time. Where the user limits them, those that move most."""
    passed = [(tiled, window) for tiled in lanes for window in tiled.tiling.windows]
    per_minute: Counter[int] = Counter()
    taken: list[tuple[TiledLane, Candidate]] = []
    for tiled, window in sorted(passed, key=lambda each: -each[1].statistics["motion_score"]):
        minute = int((tiled.lane.frame_time_s(window.start) - lanes[0].lane.frame_time_s(0)) // 60)
        if len(taken) < config.window.most and per_minute[minute] < (config.window.per_minute or len(passed)):
            per_minute[minute] += 1
            taken.append((tiled, window))
    taken = [(tiled, window) for tiled, window in taken if window.start not in tiled.displaced]
    taken += [(tiled, window) for tiled in lanes for window in tiled.cuts]
    return sorted(taken, key=lambda each: (each[0].lane.frame_time_s(each[1].start), each[0].lane.number))


def _costliest(lanes: Sequence[TiledLane]) -> tuple[AnalysedLane, FrameRejection]:
    """A loss to the rule that cost most frames. Time with somebody in it counts first, and then time of a whole window."""
    losses = [(tiled.lane, loss) for tiled in lanes for loss in tiled.tiling.losses if loss is not None]
    losses = [each for each in losses if each[1].window] or [each for each in losses if each[0].face] or losses
    ((rule, _),) = Counter(loss.rule.rule for _, loss in losses).most_common(1)
    of_rule = [each for each in losses if each[1].rule.rule == rule]
    return min(of_rule, key=lambda each: abs(each[1].rule.value - each[1].rule.threshold))


def _stretches(lanes: Sequence[TiledLane], samples: Mapping[tuple[AnalysedLane, int], str]) -> list[Stretch]:
    """The stretches of all lanes. ``samples`` has the clip id of each chosen window, by its lane and its first frame."""
    found: list[Stretch] = []
    for tiled in lanes:
        lane = tiled.lane
        causes: list[Candidate | FrameRejection | str | None] = list(tiled.tiling.losses)
        for window in tiled.tiling.windows:
            fate = window if (lane, window.start) in samples else LIMIT_REASON
            causes[window.start : window.stop] = [None if window.start in tiled.displaced else fate] * (
                window.stop - window.start
            )
        for window in tiled.cuts:  # a neighbour keeps the frames that both have
            own = slice(window.start, window.stop)
            causes[own] = [each if isinstance(each, Candidate) else window for each in causes[own]]
        at = 0
        for _, run in itertools.groupby(
            causes, lambda each: each.rule.rule if isinstance(each, FrameRejection) else id(each)
        ):
            frames = list(run)
            cause = frames[len(frames) // 2]
            when = (lane.number, lane.frame_time_s(at), lane.frame_time_s(at + len(frames)))
            at += len(frames)
            if isinstance(cause, Candidate):
                stretch = Stretch(*when, "kept", sample=samples[lane, cause.start], face=lane.face)
            elif isinstance(cause, FrameRejection):
                stretch = Stretch(*when, "rejected", **vars(cause.rule), face=lane.face)
            else:
                stretch = Stretch(*when, "unused", cause or LEFTOVER_REASON, face=lane.face)
            if found and stretch.lane is None and (found[-1].lane, found[-1].rule) == (None, stretch.rule):
                stretch = replace(stretch, t0_s=found.pop().t0_s)  # a dissolve is many shots of one frame
            found.append(stretch)
    return found
