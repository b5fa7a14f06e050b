"""Takes every usable second of a clip, of every person: shot by shot, person by person, window by window."""

import itertools
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import cv2
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation._analyse.census import Census, census_statistics, census_times, clear_of_others
from faceloom.curation._analyse.onlookers import onlookers
from faceloom.curation._analyse.people import Looks, Person, look_at, people_of
from faceloom.curation._analyse.sampling import Sampling, probe_statistics, sample
from faceloom.curation._analyse.track import _reader_for, follow
from faceloom.curation._clock import StepClock
from faceloom.curation._framing.neighbours import corners
from faceloom.curation._select.candidates import Candidate, FollowedClip, Span, track_statistics
from faceloom.curation._select.judging import Judge
from faceloom.curation._select.tiles import Loss, Tiling, tile, too_short
from faceloom.curation._stretches import LEFTOVER, LIMIT, Stretch
from faceloom.curation._vision.character import face_height_px
from faceloom.curation._vision.likeness import signature
from faceloom.curation._vision.quality import thumbnail
from faceloom.curation._vision.shots import CutFinder, DissolveFinder
from faceloom.curation._vision.spans import runs_of
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import FrameReader, Probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.view import Shot
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.landmarker import Region
from faceloom.shards._format.signatures import Signature

if TYPE_CHECKING:
    from faceloom._compat.steps.examine import FaceTools


@dataclass(eq=False)
class Lane:
    """One person in one shot, or a time without anybody. ``sampling`` has its frames, and ``end_s`` is when it ends."""

    number: int | None
    probed: Probe
    sampling: Sampling
    end_s: float
    statistics: dict[str, float]
    tiling: Tiling
    face: tuple[float, ...] | None = None
    """Where the face usually is, as shares of the frame."""
    census: Census | None = None
    followed: FollowedClip | None = None
    signature: Signature | None = None
    panel: Region | None = None
    is_person: bool = False

    def time_s(self, frame: int) -> float:
        """When a frame of the lane begins, counted from the source's first."""
        times_s = self.sampling.times_s
        return round(float((times_s[frame] if frame < len(times_s) else self.end_s) - self.probed.pts_s[0]), 6)


def is_surveyed(clip: Clip, config: CurationConfig) -> bool:
    """Whether ``clip`` is decided here, and not by its best windows."""
    return config.window.tile or config.character.each or clip.box is not None


def survey(
    clip: Clip,
    probed: Probe,
    span: Clip,
    tools: "FaceTools",
    config: CurationConfig,
    clock: StepClock,
    lanes: list[Lane],
) -> FrameReader:
    """Add the lanes of a ``span`` of ``clip`` that has one size to ``lanes``. Returns the reader of its frames."""
    with clock.step("probe"):
        sampling = sample(probed, span, config.video)
        known = probe_statistics(probed, clip, sampling)
        del known["repeated_share"]  # a recording of a screen may stall in one shot only
        reader = _reader_for(probed, len(sampling.indices), config)
    whole = _Part(probed, sampling, known)
    if broken := first_failure(known, config):
        lanes.append(whole.lost((0, len(sampling.indices)), Loss(broken, {})))
        return reader
    with clock.step("shots"):
        shots = [(0, len(sampling.indices))] if clip.single_shot else _shots(reader, sampling, config)
    for start, stop in shots:
        if stop - start < config.window.min_frames:
            loss = too_short("shot_too_short", "shot_run_s", stop - start, sampling.fps, config.window.min_frames)
            lanes.append(whole.lost((start, stop), loss))
            continue
        repeats = {"repeated_share": float(np.mean(np.diff(sampling.indices[start:stop]) == 0))}
        if broken := first_failure(repeats, config):
            lanes.append(whole.lost((start, stop), Loss(broken, repeats)))
            continue
        # If the whole clip is too large to be kept in memory, a shot may still fit.
        own = reader if reader._kept or len(shots) == 1 else _reader_for(probed, len(sampling.indices), config)
        lanes += _lanes(clip, replace(whole, statistics=known | repeats), (start, stop), own, tools, config, clock)
    return reader


def chosen_windows(lanes: list[Lane], config: CurationConfig) -> list[tuple[Lane, Candidate]]:
    """The windows that become samples, in the order of time. Where the user limits them, those that move most."""
    passed = [(lane, window) for lane in lanes for window in lane.tiling.windows]
    per_minute: Counter[int] = Counter()
    chosen: list[tuple[Lane, Candidate]] = []
    for lane, window in sorted(passed, key=lambda each: -each[1].statistics["motion_score"]):
        minute = int((lane.time_s(window.start) - lanes[0].time_s(0)) // 60)
        if len(chosen) < config.window.most and per_minute[minute] < (config.window.per_minute or len(passed)):
            per_minute[minute] += 1
            chosen.append((lane, window))
    return sorted(chosen, key=lambda each: (each[0].time_s(each[1].start), each[0].number))


def costliest(lanes: list[Lane]) -> tuple[Lane, Loss]:
    """A loss to the rule that cost most frames. Time with somebody in it counts first, and then time of a whole window."""
    losses = [(lane, loss) for lane in lanes for loss in lane.tiling.losses if loss is not None]
    losses = [each for each in losses if each[1].window] or [each for each in losses if each[0].face] or losses
    ((rule, _),) = Counter(loss.rule.rule for _, loss in losses).most_common(1)
    of_rule = [each for each in losses if each[1].rule.rule == rule]
    return min(of_rule, key=lambda each: abs(each[1].rule.value - each[1].rule.threshold))


def stretches_of(lanes: list[Lane], samples: Mapping[int, str]) -> list[Stretch]:
    """The stretches of all lanes. ``samples`` has the clip id of each chosen window, by its ``id``."""
    found: list[Stretch] = []
    for lane in lanes:
        causes: list[Candidate | Loss | str | None] = list(lane.tiling.losses)
        for window in lane.tiling.windows:
            causes[window.start : window.stop] = [window if id(window) in samples else LIMIT] * (
                window.stop - window.start
            )
        at = 0
        for _, run in itertools.groupby(causes, lambda each: each.rule.rule if isinstance(each, Loss) else id(each)):
            frames = list(run)
            cause, when = frames[len(frames) // 2], (lane.number, lane.time_s(at), lane.time_s(at + len(frames)))
            at += len(frames)
            if isinstance(cause, Candidate):
                stretch = Stretch(*when, "kept", sample=samples[id(cause)], face=lane.face)
            elif isinstance(cause, Loss):
                stretch = Stretch(*when, "rejected", **vars(cause.rule), face=lane.face)
            else:
                stretch = Stretch(*when, "unused", cause or LEFTOVER, face=lane.face)
            if found and stretch.lane is None and (found[-1].lane, found[-1].rule) == (None, stretch.rule):
                stretch = replace(stretch, t0_s=found.pop().t0_s)  # a dissolve is many shots of one frame
            found.append(stretch)
    return found


@dataclass(frozen=True)
class _Part:
    """The analysed frames of a span of one size, and its statistics."""

    probed: Probe
    sampling: Sampling
    statistics: Mapping[str, float]

    def lane(self, number: int | None, frames: Span) -> Lane:
        start, stop = frames
        whole = self.sampling
        sampling = replace(whole, indices=whole.indices[start:stop], times_s=whole.times_s[start:stop])
        last_s = whole.times_s[0] + whole.duration_s + (1 / self.probed.fps if self.probed.fps else 0)
        end_s = whole.times_s[stop] if stop < len(whole.times_s) else last_s
        return Lane(number, self.probed, sampling, float(end_s), dict(self.statistics), Tiling([None] * (stop - start)))

    def lost(self, frames: Span, loss: Loss) -> Lane:
        return _lose(self.lane(None, frames), loss)


def _lose(lane: Lane, loss: Loss) -> Lane:
    lane.tiling = Tiling([loss] * len(lane.sampling.indices))
    return lane


def _shots(reader: FrameReader, sampling: Sampling, config: CurationConfig) -> list[Span]:
    """The spans between the cuts of the whole picture. Each frame of a dissolve is one."""
    cuts, dissolves = CutFinder(sampling.fps, config.shots), DissolveFinder(config.shots)
    for frame in reader.frames(sampling.indices, keep=sampling.indices):
        small = thumbnail(frame)
        cuts.add(small)
        dissolves.add(cv2.cvtColor(small, cv2.COLOR_RGB2GRAY).astype(np.float32))
    mixed = np.flatnonzero(dissolves.frames())
    return list(
        itertools.pairwise(sorted({0, *cuts.cuts(), *mixed.tolist(), *(mixed + 1).tolist(), len(sampling.indices)}))
    )


def _lanes(
    clip: Clip,
    part: _Part,
    shot: Span,
    reader: FrameReader,
    tools: "FaceTools",
    config: CurationConfig,
    clock: StepClock,
) -> list[Lane]:
    """The lanes of one shot, with their windows."""
    sampling = part.lane(None, shot).sampling
    with clock.step("census"):
        times_s = census_times(sampling.times_s, sampling.fps, config)
        frames = reader.frames(np.searchsorted(part.probed.pts_s, times_s), keep=sampling.indices)
        looks = look_at(reader, frames, times_s, tools.finder, tools._silhouettes, config)
        if crowd := first_failure({"people": looks.people}, config):
            return [part.lost(shot, Loss(crowd, {"people": float(looks.people)}))]
        people = people_of(looks, tools.canonical, config, clip.box)
    lanes, nobody = [], np.ones(shot[1] - shot[0], bool)
    for number, person in enumerate(people):
        seen = np.flatnonzero([face is not None for face in person.census.cast.main])
        # The face may have been there from just after the census frame before, until just before the next.
        start = int(np.searchsorted(sampling.times_s, times_s[seen[0] - 1], "right")) if seen[0] else 0
        stop = (
            int(np.searchsorted(sampling.times_s, times_s[seen[-1] + 1]))
            if seen[-1] + 1 < len(times_s)
            else len(nobody)
        )
        if start < stop:
            nobody[start:stop] = False
            lanes.append(part.lane(number, (shot[0] + start, shot[0] + stop)))
            _follow(clip, lanes[-1], person, looks, reader, tools, config, clock)
    more: list[Shot] = []
    if any(lane.tiling.losses[0] is None for lane in lanes):
        followed = [lane.followed.census for lane in lanes if lane.followed is not None]
        with clock.step("landmarks"):
            more = onlookers(followed, part.probed, sampling, reader, tools.finder, tools.canonical, config)
    _tile(lanes, more, reader, tools, config, clock)
    empty = too_short("no_face", "face_run_s", 0, sampling.fps, config.window.min_frames)
    return lanes + [part.lost((shot[0] + a, shot[0] + b), empty) for a, b in runs_of(nobody)]


def _follow(
    clip: Clip,
    lane: Lane,
    person: Person,
    looks: Looks,
    reader: FrameReader,
    tools: "FaceTools",
    config: CurationConfig,
    clock: StepClock,
) -> None:
    """Follow the face of ``person`` through ``lane``, unless the census already breaks a rule."""
    sampling, census = lane.sampling, person.census
    lane.census, lane.is_person = census, person.aside is None
    lane.panel = None if census.content == looks.content else census.content
    lane.face = tuple((corners([person.face])[0] / np.tile(looks.size, 2)).clip(0, 1).round(3).tolist())
    clear = clear_of_others(census, sampling.times_s, config)
    lane.statistics |= census_statistics(census, clear, sampling.fps, config) | {
        "people": float(max(looks.people, 1)),
        "bars_share": 1 - looks.content[2] * looks.content[3] / (looks.size[0] * looks.size[1]),
    }
    lane.statistics |= _best_sizes(census, config)
    own = {f"{person.aside}_in_crop": 1.0} if person.aside else {}
    if broken := first_failure(lane.statistics | own, config):
        _lose(lane, Loss(broken, own))
        return
    with clock.step("landmarks"):
        track = follow(
            reader.frames(sampling.indices),
            sampling.times_s,
            sampling.fps,
            census.cast,
            tools.finder,
            tools.canonical,
            looks.size,
            config,
            one_shot=clip.single_shot is True or lane.panel is None,  # a panel may have cuts of its own
            recogniser=tools.recogniser,
            panel=lane.panel,
        )
    # The name seeds the crop, which is the same within a lane.
    name = f"{clip.clip_id}:{lane.number}:{sampling.indices[0]}"
    lane.followed = FollowedClip(
        name, sampling, census, clear, track, tools.canonical, person.neighbours, person.silhouettes
    )
    lane.statistics |= track_statistics(lane.followed, 0, config)
    del lane.statistics["windows"]  # they are not counted in advance
    if broken := first_failure(lane.statistics, config):
        _lose(lane, Loss(broken, {}))


def _best_sizes(census: Census, config: CurationConfig) -> dict[str, float]:
    """The largest and the smallest that the face is for as long as a window. Each window then has its own size judged."""
    heights = [face_height_px(face.points, *census.size) for face in census.cast.main if face is not None]
    looks = round(config.window.min_frames / config.video.fps * config.census.fps)
    usual = np.median(sliding_window_view(heights, int(np.clip(looks, 1, len(heights)))), axis=1)
    return {"face_height_px": float(usual.max()), "face_frame_share": float(usual.min()) / census.content[3]}


def _tile(
    lanes: list[Lane],
    more: list[Shot],
    reader: FrameReader,
    tools: "FaceTools",
    config: CurationConfig,
    clock: StepClock,
) -> None:
    """Fill those lanes of a shot with windows that have broken no rule so far. ``more`` show other people."""
    seen = [
        (lane, Shot(lane.probed, lane.sampling.times_s, lane.sampling.fps, lane.followed.track.record, tools.canonical))
        for lane in lanes
        if lane.followed is not None
    ]
    for lane, _ in seen:
        assert lane.followed is not None
        if lane.tiling.losses[0] is not None:
            continue
        others = [shot for other, shot in seen if other is not lane] + more
        measures = tools.measures(config)
        judge = Judge(lane.followed, lane.probed, reader, lane.statistics, measures, config, clock, others=others)
        with clock.step("motion"):
            lane.tiling = tile(judge)
            lane.tiling.windows = [judge.with_longer(window) for window in lane.tiling.windows]
        if lane.tiling.windows:
            track = lane.followed.track
            lane.signature = signature(track.hashes, track.record, lane.sampling.times_s, track.embeddings)
