"""What a rule saw: the number behind its statistic in each frame, and the frames that decided."""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from faceloom.curation._analyse.census import Census
from faceloom.curation._analyse.sampling import Sampling
from faceloom.curation._framing.crop import outside
from faceloom.curation._select.candidates import Candidate, FollowedClip
from faceloom.curation._select.trial import Trial
from faceloom.curation._vision.character import face_height_px
from faceloom.curation._vision.motion import pose_ratio
from faceloom.curation.config import CurationConfig
from faceloom.curation.footage.video import FrameReader
from faceloom.curation.measure.hands import _looks, hand_before
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.rules.table import RULES
from faceloom.landmarks.angles import angular_speed_deg_s, head_pose_deg
from faceloom.landmarks.hand_networks import HandFinder
from faceloom.landmarks.landmarker import landmark_box
from faceloom.shards.schema import HEIGHT

Flags = npt.NDArray[np.bool_]
Values = npt.NDArray[np.float64]

_SCOPES = {rule.name: rule.scope for rule in RULES}
_ANGLES: Final = {
    "yaw": (0, "turn to the side, degrees"),
    "profile": (0, "turn to the side, degrees"),
    "pitch_median": (1, "nod, degrees"),
    "pitch": (1, "nod, degrees from its median"),
    "roll": (2, "tilt, degrees"),
}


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
    scope, sampling = _SCOPES.get(rule, "window"), trace.sampling
    if scope == "census" and trace.census is not None and sampling is not None:
        at = np.searchsorted(sampling.times_s, trace.census.cast.times_s)
        found = _of_census(rule, threshold, trace.census, at, config)
        # The census is of a whole shot, and a person's lane may be only a part of it.
        own = (trace.census.cast.times_s >= sampling.times_s[0]) & (at < len(sampling.times_s))
        return Evidence(at[own], found.what, found.values[own], found.limit, found.decided[own])
    if scope == "track" and trace.followed is not None:
        return _of_track(rule, trace.followed)
    if scope == "window" and trace.followed is not None and trace.window is not None:
        if rule == "hand" and hands is not None:
            return _of_hands(trace, trace.window, hands)
        return _of_window(rule, threshold, trace.followed, trace.window, config)
    return None if sampling is None else _nothing(np.arange(len(sampling.indices)))


def _nothing(frames: npt.NDArray[np.int64]) -> Evidence:
    return Evidence(frames, "", np.full(len(frames), np.nan), None, np.zeros(len(frames), bool))


def _limited(
    frames: npt.NDArray[np.int64], what: str, values: npt.ArrayLike, limit: float, at_most: bool = True
) -> Evidence:
    numbers = np.asarray(values, np.float64)
    beyond = np.greater(numbers, limit) if at_most else np.less(numbers, limit)
    return Evidence(frames, what, numbers, limit, np.asarray(beyond, bool))


def _flagged(frames: npt.NDArray[np.int64], what: str, flags: npt.ArrayLike) -> Evidence:
    decided = np.asarray(flags, bool)
    return Evidence(frames, what, decided.astype(np.float64), None, decided)


def _of_census(
    rule: str, threshold: float, census: Census, at: npt.NDArray[np.int64], config: CurationConfig
) -> Evidence:
    main, (width, height) = census.cast.main, census.size
    if rule == "no_face":
        return _flagged(at, "1 where no face was found", [face is None for face in main])
    if rule == "second_face":
        return _flagged(at, "1 where there is a second character", census.contest)
    px = np.array([np.nan if face is None else face_height_px(face.points, width, height) for face in main], np.float64)
    match rule:
        case "face_too_small":
            return _limited(at, "height of the face, px", px, threshold, at_most=False)
        case "face_too_small_in_window":
            limit = threshold * HEIGHT / config.crop.max_upscale
            return _limited(at, "height of the face, px", px, limit, at_most=False)
        case "face_too_large":
            return _limited(at, "height of the face as a share of the frame's", px / census.content[3], threshold)
    return _nothing(at)


def _of_track(rule: str, clip: FollowedClip) -> Evidence:
    lost = ~clip.track.record.found
    frames = np.arange(len(lost))
    if rule == "face_lost":
        return _flagged(frames, "1 where the face was lost", lost)
    if rule == "shot_too_short":
        return _flagged(frames, "1 where the face was lost or a shot begins", lost | clip.track.starts)
    return _flagged(
        frames,
        "1 where the face was lost, a shot begins, or another character is near",
        lost | clip.track.starts | ~clip.clear,
    )


def _of_hands(trace: Trace, window: Candidate, hands: HandFinder) -> Evidence:
    assert trace.sampling is not None
    assert trace.reader is not None
    looks = _looks(window.start, window.stop, trace.sampling.fps)
    points = window.record.points[looks - window.start]
    pictures = trace.reader.frames(trace.sampling.indices[looks])
    seen = [hand_before(picture, face, hands) for picture, face in zip(pictures, points, strict=True)]
    return _flagged(looks, "1 where a hand is in front of the face", seen)


def _of_window(rule: str, threshold: float, clip: FollowedClip, window: Candidate, config: CurationConfig) -> Evidence:
    frames, part = np.arange(window.start, window.stop), slice(window.start, window.stop)
    track, record = clip.track, clip.track.record.frames(part)
    span = window.start, window.stop
    view = Trial(clip, span, span, config)
    if rule in _ANGLES:
        axis, what = _ANGLES[rule]
        angles = head_pose_deg(view.pose)[:, axis]
        level = np.nanmedian(angles) if rule == "pitch" else 0.0
        return _limited(frames, what, np.abs(angles - level), threshold)
    match rule:
        case "pose":
            return _limited(frames, "largest angle over its default limit", pose_ratio(view.pose), threshold)
        case "speed":
            speed = np.append([np.nan], angular_speed_deg_s(view.pose, clip.sampling.fps))
            return _limited(frames, "speed of the head, degrees per second", speed, threshold)
        case "occluded":
            covered = occluded(track.skin[part], track.forehead[part], config.occlusion, view.pose)
            return _flagged(frames, "1 where something covers the face", covered)
        case "face_outside":
            boxes = [landmark_box(points, record.width, record.height) for points in record.points[record.found]]
            away = np.zeros(len(frames), bool)
            away[record.found] = outside(np.array([[b.x0, b.y0, b.x1, b.y1] for b in boxes]), view.picture)
            return _flagged(frames, "1 where part of the face is out of frame", away)
        case "frozen":
            change = np.where(np.isfinite(view.change), view.change, np.nan)
            still = np.nextafter(config.quality.still_change, np.inf)  # a repeat may change by just that much
            return _limited(frames, "change of the image, levels", change, float(still), at_most=False)
        case "blurred":
            return _limited(frames, "sharpness of the face, levels²", track.sharpness[part], threshold, at_most=False)
    return _nothing(frames)
