"""What a rule saw: the number behind its statistic in each frame, and the frames that decided."""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._select.candidates import Candidate, FollowedClip
from faceloom.curation._select.trial import WindowTrial
from faceloom.curation.character._character import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop._crop import outside
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.measure.hands import _sample_frame_indices, hand_before
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion._motion import pose_ratio
from faceloom.curation.rules._telling import RuleCurve
from faceloom.curation.rules.table import find_rule
from faceloom.landmarks.angles import angular_speed_deg_s, head_pose_deg
from faceloom.landmarks.hand_networks import HandFinder
from faceloom.landmarks.landmarker import landmark_box
from faceloom.shards.schema import HEIGHT

Flags = npt.NDArray[np.bool_]
Values = npt.NDArray[np.float64]

_AXES: Final = {RuleCurve.YAW: 0, RuleCurve.PITCH: 1, RuleCurve.NOD: 1, RuleCurve.ROLL: 2}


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
class Evidence:
    """``frames[N]`` are positions in the sampled frames, ascending. ``values[N]`` is what was measured there, NaN if nothing.

    ``what`` says in words what the values are, "" if there are none. ``limit`` is on each value, None if only their summary
    is limited. ``decided[N]`` marks the frames that speak against the clip.
    """

    frames: npt.NDArray[np.int64]
    what: str
    values: Values
    limit: float | None
    decided: Flags


def evidence(
    rule: str, threshold: float, trace: Trace, config: CurationConfig, hands: HandFinder | None
) -> Evidence | None:
    """What ``rule``, which rejected a clip at its ``threshold``, saw in it; None if the ``trace`` ended before that."""
    declared = find_rule(rule, config)
    sampling = trace.sampling
    scope, curve = (declared.scope, declared.told.curve) if declared else ("window", RuleCurve.WINDOWS)
    if scope == "census" and trace.census is not None and sampling is not None:
        at = np.searchsorted(sampling.times_s, trace.census.cast.times_s)
        found = _of_census(curve, threshold, trace.census, at, config)
        # The census is of a whole shot, and a person's lane may be only a part of it.
        own = (trace.census.cast.times_s >= sampling.times_s[0]) & (at < len(sampling.times_s))
        return Evidence(at[own], found.what, found.values[own], found.limit, found.decided[own])
    if scope == "track" and trace.followed is not None:
        return _of_track(curve, trace.followed)
    if scope == "window" and trace.followed is not None and trace.window is not None:
        if rule == "hand" and hands is not None:
            return _of_hands(trace, trace.window, hands)
        return _of_window(curve, threshold, trace.followed, trace.window, config)
    return None if sampling is None else _nothing(np.arange(len(sampling.indices)))


def _nothing(frames: npt.NDArray[np.int64]) -> Evidence:
    return Evidence(frames, "", np.full(len(frames), np.nan), None, np.zeros(len(frames), bool))


def _make_limit_evidence(
    frames: npt.NDArray[np.int64], what: str, values: npt.ArrayLike, limit: float, at_most: bool = True
) -> Evidence:
    numbers = np.asarray(values, np.float64)
    beyond = np.greater(numbers, limit) if at_most else np.less(numbers, limit)
    return Evidence(frames, what, numbers, limit, np.asarray(beyond, bool))


def _make_flag_evidence(frames: npt.NDArray[np.int64], what: str, flags: npt.ArrayLike) -> Evidence:
    decided = np.asarray(flags, bool)
    return Evidence(frames, what, decided.astype(np.float64), None, decided)


def _of_census(
    curve: RuleCurve, threshold: float, census: Census, at: npt.NDArray[np.int64], config: CurationConfig
) -> Evidence:
    main = census.cast.main
    (width, height) = census.size
    if curve is RuleCurve.NO_FACE:
        return _make_flag_evidence(at, curve, [face is None for face in main])
    if curve is RuleCurve.SECOND_FACE:
        return _make_flag_evidence(at, curve, census.contest)
    px = np.array([np.nan if face is None else face_height_px(face.points, width, height) for face in main], np.float64)
    match curve:
        case RuleCurve.FACE_PX:
            return _make_limit_evidence(at, curve, px, threshold, at_most=False)
        case RuleCurve.FACE_IN_CROP:
            return _make_limit_evidence(at, curve, px * config.crop.max_upscale / HEIGHT, threshold, at_most=False)
        case RuleCurve.FACE_SHARE:
            return _make_limit_evidence(at, curve, px / census.content[3], threshold)
    return _nothing(at)


def _of_track(curve: RuleCurve, clip: FollowedClip) -> Evidence:
    lost = ~clip.track.record.found
    frames = np.arange(len(lost))
    if curve is RuleCurve.LOST:
        return _make_flag_evidence(frames, curve, lost)
    if curve is RuleCurve.LOST_OR_CUT:
        return _make_flag_evidence(frames, curve, lost | clip.track.starts)
    return _make_flag_evidence(frames, curve, lost | clip.track.starts | ~clip.clear)


def _of_hands(trace: Trace, window: Candidate, hands: HandFinder) -> Evidence:
    assert trace.sampling is not None
    assert trace.reader is not None
    looks = _sample_frame_indices(window.start, window.stop, trace.sampling.fps)
    points = window.record.points[looks - window.start]
    pictures = trace.reader.frames(trace.sampling.indices[looks])
    seen = [hand_before(picture, face, hands) for picture, face in zip(pictures, points, strict=True)]
    return _make_flag_evidence(looks, "1 where a hand is in front of the face", seen)


def _of_window(
    curve: RuleCurve, threshold: float, clip: FollowedClip, window: Candidate, config: CurationConfig
) -> Evidence:
    frames = np.arange(window.start, window.stop)
    part = slice(window.start, window.stop)
    track = clip.track
    record = clip.track.record.frames(part)
    span = window.start, window.stop
    view = WindowTrial(clip, span, span, config)
    if curve in _AXES:
        angles = head_pose_deg(view.pose)[:, _AXES[curve]]
        level = np.nanmedian(angles) if curve is RuleCurve.NOD else 0.0
        return _make_limit_evidence(frames, curve, np.abs(angles - level), threshold)
    match curve:
        case RuleCurve.POSE:
            return _make_limit_evidence(frames, curve, pose_ratio(view.pose), threshold)
        case RuleCurve.SPEED:
            speed = np.append([np.nan], angular_speed_deg_s(view.pose, clip.sampling.fps))
            return _make_limit_evidence(frames, curve, speed, threshold)
        case RuleCurve.COVERED:
            covered = occluded(track.skin[part], track.forehead[part], config.occlusion, view.pose)
            return _make_flag_evidence(frames, curve, covered)
        case RuleCurve.OUTSIDE:
            boxes = [landmark_box(points, record.width, record.height) for points in record.points[record.found]]
            away = np.zeros(len(frames), bool)
            away[record.found] = outside(np.array([[b.x0, b.y0, b.x1, b.y1] for b in boxes]), view.judged_region)
            return _make_flag_evidence(frames, curve, away)
        case RuleCurve.CHANGE:
            change = np.where(np.isfinite(view.change), view.change, np.nan)
            still = np.nextafter(config.quality.still_change, np.inf)  # a repeat may change by just that much
            return _make_limit_evidence(frames, curve, change, float(still), at_most=False)
        case RuleCurve.SHARPNESS:
            return _make_limit_evidence(frames, curve, track.sharpness[part], threshold, at_most=False)
    return _nothing(frames)
