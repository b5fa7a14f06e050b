"""The work of the face pool: from a row of the manifest to an outcome, and for a clip that passes, to videos and landmarks.

Steps go from cheap to expensive: container tables, a sparse census, landmarks, then the crop. The first rule that fails ends
the work on the clip, unless all statistics are requested.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from faceloom.curation._analyse.census import Census, census_statistics, census_times, clear_of_others, take_census
from faceloom.curation._analyse.onlookers import onlookers
from faceloom.curation._analyse.sampling import Sampling, _of_one_size, probe_statistics, sample
from faceloom.curation._analyse.track import _reader_for, follow
from faceloom.curation._clock import StepClock
from faceloom.curation._cut.drafts import Draft, _sample_crop, _sample_part, draft_of, shown_frames
from faceloom.curation._networks.text_networks import TextFinder
from faceloom.curation._pipeline.survey import Lane, chosen_windows, costliest, is_surveyed, stretches_of, survey
from faceloom.curation._select.candidates import (
    Candidate,
    FollowedClip,
    best_measured,
    best_windows,
    candidates,
    candidates_between_extremes,
    passing_windows,
    track_statistics,
)
from faceloom.curation._select.judging import Judge
from faceloom.curation._select.pauses import in_pauses
from faceloom.curation._select.window import pad_to_window
from faceloom.curation._stretches import Stretch
from faceloom.curation._vision.faces import FaceFinder
from faceloom.curation._vision.likeness import signature
from faceloom.curation._vision.recognition import MODEL_KEY, NETWORKS, Recogniser
from faceloom.curation._vision.silhouettes import SilhouetteFinder
from faceloom.curation.config import CurationConfig, built_in, own_measures
from faceloom.curation.footage.video import FrameReader, Probe, probe
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure._loading.own import Ready, worker_device
from faceloom.curation.measure.hands import _looks
from faceloom.curation.measure.sound import SoundTools
from faceloom.curation.rules.outcome import Rejected
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.geometry import CanonicalFace, read_geometry
from faceloom.landmarks.hand_networks import HandFinder
from faceloom.shards._format.signatures import Signature
from faceloom.weights.models import user_path

if TYPE_CHECKING:
    from faceloom.landmarks.smirk_encoder import SmirkEncoder


@dataclass(frozen=True)
class FaceTools:
    """The models that a face worker keeps loaded between clips."""

    finder: FaceFinder
    canonical: CanonicalFace
    smirk: "SmirkEncoder | None"
    recogniser: Recogniser | None = None
    hands: HandFinder | None = None
    sound: SoundTools | None = None
    text: TextFinder | None = None
    """These three are what the built-in measures of those names have loaded."""
    own: tuple[Ready, ...] = ()
    _silhouettes: SilhouetteFinder | None = None

    @classmethod
    def load(cls, task_file: Path, config: CurationConfig) -> "FaceTools":
        """Open the FaceLandmarker bundle and whatever else the config asks for."""
        smirk = None
        if config.landmarks.backend == "smirk":
            from faceloom.landmarks.smirk_encoder import SmirkEncoder

            smirk = SmirkEncoder(user_path("smirk-encoder", "landmarks.backend"))
        model = config.identity_check.model
        recogniser = None if model == "none" else Recogniser(model, user_path(NETWORKS[model].file, MODEL_KEY))
        loaded: dict[str, Any] = {
            measure.name: measure.load("cpu") for measure in built_in(config).values() if measure.wanted_by
        }
        own = tuple(each.open(worker_device()) for each in own_measures(config) if each.code is not None)
        finder = FaceFinder(task_file, config.census, config.landmarks.runtime)
        silhouettes = SilhouetteFinder(config.character) if config.character.silhouettes else None
        return cls(finder, read_geometry(task_file), smirk, recogniser, own=own, _silhouettes=silhouettes, **loaded)

    def measures(self, config: CurationConfig) -> list[Ready]:
        """Those that are loaded, in the order of their rules."""
        loaded = ((measure, getattr(self, measure.name)) for measure in built_in(config).values())
        return [*(Ready(measure.using(its)) for measure, its in loaded if its is not None), *self.own]


@dataclass
class Findings:
    """What is known about a clip. It is filled step by step, so a failure leaves everything measured before it."""

    statistics: dict[str, float]
    decoder: str | None = None
    leap_marks: list[float] | None = None
    text_boxes: list[float] | None = None
    rejected: Rejected | None = None
    passed: "Passed | None" = None
    signature: Signature | None = None
    """Of a clip that passed."""
    texts: Mapping[str, str] = field(default_factory=dict)
    stretches: list[Stretch] | None = None
    """What became of each second, if every one was tried."""
    several: bool = False
    """Whether the clip may show several people, side by side or in turn."""


@dataclass
class Trace:
    """What the steps found on the way to a decision, for those who want to see it. None where a step was not reached."""

    reader: FrameReader | None = None
    sampling: Sampling | None = None
    census: Census | None = None
    followed: FollowedClip | None = None
    window: Candidate | None = None
    """The window that was judged."""


@dataclass(frozen=True)
class Passed:
    """A clip that broke no rule, open for reading, and those of its windows that become samples, the best first."""

    reader: FrameReader
    probed: Probe
    sampling: Sampling
    windows: list[Candidate]
    _parts: "tuple[Passed, ...]" = ()
    """If the clip has several sizes or lanes: the part that each window is of."""
    _lane: Lane | None = None

    def _part_of(self, window: Candidate) -> "Passed":
        return next((part for part, own in zip(self._parts, self.windows, strict=False) if own is window), self)

    def clip_of(self, clip: Clip, number: int) -> Clip:
        """The clip that window ``number`` is recorded as: ``clip`` for the first, else one with the window's span."""
        if number == 0:
            return clip
        window = self.windows[number]
        part = self._part_of(window)
        if part._lane is not None and clip.box is None and (part._lane.number or part._lane.statistics["people"] > 1):
            clip = replace(clip, box=part._lane.face)  # two people's windows may have one span
        sampling = part.sampling
        times_s = sampling.times_s - self.probed.pts_s[0]
        t0_s, last_s = round(float(times_s[window.start]), 6), float(times_s[window.stop - 1])
        return replace(clip, t0_s=t0_s, t1_s=round(last_s + 1 / sampling.fps, 6))


def examine(
    clip: Clip,
    tools: FaceTools,
    config: CurationConfig,
    findings: Findings,
    clock: StepClock,
    all_statistics: bool = False,
    probed: Probe | None = None,
    path: str | None = None,
    trace: Trace | None = None,
) -> None:
    """Decide ``clip``: set ``findings.rejected`` to the first rule that it breaks, else ``findings.passed``.

    ``probed`` is the result of :func:`faceloom.curation.footage.video.probe` for the clip's file, if it was called already.
    ``path`` is where to read the file if not at ``clip.path``, such as a local copy. ``trace`` is filled. Raises
    :class:`faceloom.curation.footage.video.VideoError` and whatever a decoder or model raises; ``clock.current`` then names
    the step.

    If the size changes within the clip, each part is judged by itself, and the best windows of all are kept. ``trace`` is of
    the longest part, and so is the rule if none passes.
    """
    with clock.step("probe"):
        longest, *others = _of_one_size(probed or probe(path or clip.path), clip)
    if is_surveyed(clip, config):
        _survey(clip, [longest, *others], tools, config, findings, clock, trace or Trace())
        return
    _examine(clip, *longest, tools, config, findings, clock, all_statistics, trace or Trace())
    if not others:
        return
    best = _windows_of(findings)
    for part in others:
        found = Findings({})
        _examine(clip, *part, tools, config, found, clock, False, Trace())
        best = sorted(best + _windows_of(found), key=lambda each: -each[0].statistics["motion_score"])
        del best[config.window.most :]
    if best:
        windows, parts, founds = zip(*best, strict=True)
        vars(findings).update(vars(founds[0]))
        findings.passed = replace(parts[0], windows=list(windows), _parts=parts)


def _windows_of(found: Findings) -> list[tuple[Candidate, Passed, Findings]]:
    """The windows of a part, each with all its statistics. Kept frames are let go, to make room for the next part's."""
    if found.passed is None:
        return []
    part = found.passed = replace(found.passed, reader=FrameReader(found.passed.probed))
    return [(replace(window, statistics=found.statistics | window.statistics), part, found) for window in part.windows]


def _examine(
    clip: Clip,
    probed: Probe,
    span: Clip,
    tools: FaceTools,
    config: CurationConfig,
    findings: Findings,
    clock: StepClock,
    all_statistics: bool,
    trace: Trace,
) -> None:
    """As :func:`examine`, for a ``span`` of ``clip`` that has one size."""
    statistics = findings.statistics

    def ends_here() -> bool:
        findings.rejected = first_failure(statistics, config)
        return findings.rejected is not None and not all_statistics

    with clock.step("probe"):
        sampling = sample(probed, span, config.video)
        statistics |= probe_statistics(probed, clip, sampling)
        trace.sampling = sampling
    if ends_here():
        return

    with clock.step("census"):
        reader = _reader_for(probed, len(sampling.indices), config)
        times_s = census_times(sampling.times_s, sampling.fps, config)
        frames = reader.frames(np.searchsorted(probed.pts_s, times_s), keep=sampling.indices)
        census = take_census(frames, times_s, tools.finder, tools.canonical, config)
        if reader.transparent:  # the ground beside a person who was cut out is no bar
            census = replace(census, content=(0, 0, *census.size))
        findings.decoder = reader.decoder
        trace.reader, trace.census = reader, census
        clear = clear_of_others(census, sampling.times_s, config)
        statistics |= census_statistics(census, clear, sampling.fps, config)
    if ends_here() or statistics["face_run_s"] == 0:
        return

    with clock.step("landmarks"):
        track = follow(
            reader.frames(sampling.indices),
            sampling.times_s,
            sampling.fps,
            census.cast,
            tools.finder,
            tools.canonical,
            (probed.width, probed.height),
            config,
            one_shot=clip.single_shot is True,
            recogniser=tools.recogniser,
        )
    findings.leap_marks = track.leap_marks
    with clock.step("motion"):
        followed = FollowedClip(clip.clip_id, sampling, census, clear, track, tools.canonical)
        trace.followed, found = followed, candidates(followed, config)
        statistics |= track_statistics(followed, len(found), config)
        windows = best_windows(found, statistics, config)
        if config.window.avoid_extremes and windows and not passing_windows(windows[:1], statistics, config):
            calmer = passing_windows(candidates_between_extremes(followed, config), statistics, config)
            if calmer:
                found, windows = calmer, best_windows(calmer, statistics, config)

    measures = tools.measures(config)
    measuring = bool(windows) and (all_statistics or bool(passing_windows(windows[:1], statistics, config)))
    with clock.step("landmarks"):
        others = (
            onlookers([census], probed, sampling, reader, tools.finder, tools.canonical, config) if measuring else []
        )
    judge = Judge(
        followed,
        probed,
        reader,
        dict(statistics),
        measures,
        config,
        clock,
        all_statistics=all_statistics,
        others=others,
    )
    if measuring:
        best = best_measured(found, statistics, config, judge.measured)
        if config.export.seconds and judge.broken(best[0]) is None:
            best = in_pauses(best, followed, config, judge.spoken, judge.passed)
        windows = [judge.noted(window) for window in best]
    if windows:
        trace.window = windows[0]
        statistics |= windows[0].statistics
        findings.text_boxes, findings.texts = windows[0].text_boxes, windows[0].texts
    if not ends_here() and findings.rejected is None:
        findings.passed = Passed(reader, probed, sampling, [judge.with_longer(window) for window in windows])
        findings.signature = signature(track.hashes, track.record, sampling.times_s, track.embeddings)


def _survey(
    clip: Clip,
    parts: list[tuple[Probe, Clip]],
    tools: FaceTools,
    config: CurationConfig,
    findings: Findings,
    clock: StepClock,
    trace: Trace,
) -> None:
    """As :func:`examine`, for every second and person of the ``parts``. ``trace`` is of what cost most, if nothing passes."""
    lanes: list[Lane] = []
    for probed, span in sorted(parts, key=lambda part: part[1].t0_s):
        reader = survey(clip, probed, span, tools, config, clock, lanes)
        findings.decoder = reader.decoder
    chosen = chosen_windows(lanes, config)
    if not chosen:
        lane, loss = costliest(lanes)
        findings.statistics |= {**lane.statistics, **loss.statistics}
        findings.rejected, findings.stretches = loss.rule, stretches_of(lanes, {})
        if loss.window is not None:
            findings.text_boxes, findings.texts = loss.window.text_boxes, loss.window.texts
        trace.sampling, trace.census, trace.followed, trace.window = (
            lane.sampling,
            lane.census,
            lane.followed,
            loss.window,
        )
        trace.reader = FrameReader(lane.probed)
        return
    windows = [replace(window, statistics=lane.statistics | window.statistics) for lane, window in chosen]
    of_lanes = tuple(
        Passed(
            reader if lane.probed is probed else FrameReader(lane.probed), lane.probed, lane.sampling, [], _lane=lane
        )
        for lane, _ in chosen
    )
    findings.passed = passed = replace(of_lanes[0], windows=windows, _parts=of_lanes)
    findings.statistics |= windows[0].statistics
    findings.text_boxes, findings.texts = windows[0].text_boxes, windows[0].texts
    findings.several = sum(lane.is_person for lane in lanes) > 1 and clip.box is None
    samples = {id(window): passed.clip_of(clip, number).clip_id for number, (_, window) in enumerate(chosen)}
    findings.stretches = stretches_of(lanes, samples)


def hand_looks(window: Candidate, sampling: Sampling) -> np.ndarray:
    """The positions among the sampled frames where hands are looked for."""
    return _looks(window.start, window.stop, sampling.fps)


def make_draft(
    clip: Clip, window: Candidate, passed: Passed, tools: FaceTools, config: CurationConfig, clock: StepClock
) -> Draft:
    """The draft of one of the windows that ``passed``, which is recorded as ``clip``.

    Raises whatever a decoder or model raises; ``clock.current`` then names the step.
    """
    passed = passed._part_of(window)
    sampling, window = passed.sampling, _sample_part(window)
    with clock.step("crop"):
        shown = pad_to_window(np.arange(window.start, window.stop))
        source = passed.reader.frames(sampling.indices[shown])
        frames, record = shown_frames(
            source, window.record, shown - window.start, _sample_crop(window), tools.smirk, config.sample_video.quick
        )
    with clock.step("encode"):
        draft = draft_of(clip, passed.probed, sampling, window, shown, frames, record, config)
    if passed.reader.transparent:
        draft.meta["source_transparent"] = True
    if passed._lane is not None and passed._lane.panel is not None:
        draft.meta["panel_xywh"] = list(passed._lane.panel)
    return draft
