"""Compute the per-frame evidence for a rejection: the quantity that a rule depends on, and the frames that fail it.

The sheets of ``faceloom inspect`` plot this evidence. How it is computed depends on the rule's scope:

- ``census``: sparse face detection, on a few frames per second.
- ``track``: tracking one face through a shot, which gives a face track.
- ``window``: judging a range of frames that can become a sample.

Each rule declares the quantity to plot as its *curve*. A :class:`RuleCurve` is a string, and so also serves as the
description for the user.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from faceloom.array_types import Flags, Floats
from faceloom.curation.analysis.census import Census
from faceloom.curation.analysis.sampling import Sampling
from faceloom.curation.analysis.tracked_face import TrackedFace
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import outside
from faceloom.curation.measure.hands import is_hand_before_face, sample_frame_indices
from faceloom.curation.measure.occlusion import occluded
from faceloom.curation.motion.statistics import pose_ratio
from faceloom.curation.rules.display import RuleCurve
from faceloom.curation.rules.table import find_rule
from faceloom.curation.selection.candidates import Candidate
from faceloom.curation.selection.trial import WindowTrial
from faceloom.landmarks.angles import angular_speed_deg_s, head_pose_deg
from faceloom.landmarks.landmarker import landmark_box
from faceloom.landmarks.mediapipe.hand_networks import HandFinder
from faceloom.shards.schema import HEIGHT
from faceloom.video.frame_reader import FrameReader

_POSE_AXES: Final = {RuleCurve.YAW: 0, RuleCurve.PITCH: 1, RuleCurve.NOD: 1, RuleCurve.ROLL: 2}
"""For each curve of a head angle, its column in the result of :func:`head_pose_deg`."""


@dataclass
class Trace:
    """The intermediate results of processing one face track, kept for inspection. A field is None if its step was not
    reached.

    Attributes:
        reader: Decodes the frames of the source.
        sampling: The frames that were analysed.
        census: The faces that sparse detection found.
        followed: The tracked face.
    """

    reader: FrameReader | None = None
    sampling: Sampling | None = None
    census: Census | None = None
    followed: TrackedFace | None = None
    window: Candidate | None = None
    """The window that was judged."""


@dataclass(frozen=True)
class Evidence:
    """The values behind a rule's verdict, in N frames.

    Attributes:
        frames: Ascending indices into the analysed frames, ``[N]``.
        description: A description of the values for the user, or "" if there are none.
        values: The value in each frame, ``[N]``. It is NaN where nothing was measured.
        limit: The threshold for each value, or None if the rule limits only a summary of the values.
        is_failing: True for the frames that count against the footage, ``[N]``.
    """

    frames: npt.NDArray[np.int64]
    description: str
    values: Floats
    limit: float | None
    is_failing: Flags


def evidence(
    rule: str, threshold: float, trace: Trace, config: CurationConfig, hands: HandFinder | None
) -> Evidence | None:
    """Return the per-frame evidence for a rule that rejected a video.

    Args:
        rule: The name of the rule.
        threshold: The threshold with which it rejected the video.
        hands: The hand detector. Without it, the rule ``hand`` is treated like any other rule on windows.

    Returns:
        The evidence. It has no values if the rule has no per-frame quantity, or if ``trace`` ends before the rule's
        step. None if ``trace`` lacks the sampling that is needed to list the frames.
    """
    definition = find_rule(rule, config)
    sampling = trace.sampling

    # An unknown rule is treated as one on windows that has no per-frame quantity.
    scope, curve = (definition.scope, definition.display.curve) if definition else ("window", RuleCurve.WINDOWS)

    if scope == "census" and trace.census is not None and sampling is not None:
        census_frames = np.searchsorted(sampling.times_s, trace.census.cast.times_s)
        census_evidence = _make_census_evidence(curve, threshold, trace.census, census_frames, config)
        # The census covers a whole shot, but a person's face track may cover only a part of it.
        is_in_face_track = (trace.census.cast.times_s >= sampling.times_s[0]) & (census_frames < len(sampling.times_s))
        return Evidence(
            census_frames[is_in_face_track],
            census_evidence.description,
            census_evidence.values[is_in_face_track],
            census_evidence.limit,
            census_evidence.is_failing[is_in_face_track],
        )
    if scope == "track" and trace.followed is not None:
        return _make_track_evidence(curve, trace.followed)
    if scope == "window" and trace.followed is not None and trace.window is not None:
        if rule == "hand" and hands is not None:
            return _make_hand_evidence(trace, trace.window, hands)
        return _make_window_evidence(curve, threshold, trace.followed, trace.window, config)
    return None if sampling is None else _make_empty_evidence(np.arange(len(sampling.indices)))


def _make_empty_evidence(frames: npt.NDArray[np.int64]) -> Evidence:
    """Return evidence that lists the frames, but has no values."""
    return Evidence(frames, "", np.full(len(frames), np.nan), None, np.zeros(len(frames), bool))


def make_limit_evidence(
    frames: npt.NDArray[np.int64], description: str, values: npt.ArrayLike, limit: float, at_most: bool = True
) -> Evidence:
    """Return evidence in which the frames with a value beyond ``limit`` count against the footage.

    Args:
        at_most: Whether the limit is a maximum. Otherwise it is a minimum.
    """
    value_array = np.asarray(values, np.float64)
    exceeds_limit = np.greater(value_array, limit) if at_most else np.less(value_array, limit)
    return Evidence(frames, description, value_array, limit, np.asarray(exceeds_limit, bool))


def make_flag_evidence(frames: npt.NDArray[np.int64], description: str, flags: npt.ArrayLike) -> Evidence:
    """Return evidence in which the flagged frames have the value 1 and count against the footage. The others have 0."""
    is_flagged = np.asarray(flags, bool)
    return Evidence(frames, description, is_flagged.astype(np.float64), None, is_flagged)


def _make_census_evidence(
    curve: RuleCurve, threshold: float, census: Census, frames: npt.NDArray[np.int64], config: CurationConfig
) -> Evidence:
    """Return the evidence for a rule on the census, with one entry per census frame.

    Args:
        frames: The index of each census frame among the analysed frames.
    """
    # `main` has the face of the person who is followed, or None, and `is_contested` marks the frames that show a second
    # person with a large face. `content` is the `(x, y, width, height)` of the image without black bars, or of the
    # person's panel in a split screen.
    main_faces = census.cast.main
    (width, height) = census.size
    if curve is RuleCurve.NO_FACE:
        return make_flag_evidence(frames, curve, [face is None for face in main_faces])
    if curve is RuleCurve.SECOND_FACE:
        return make_flag_evidence(frames, curve, census.is_contested)

    face_heights_px = np.array(
        [np.nan if face is None else face_height_px(face.points, width, height) for face in main_faces], np.float64
    )
    match curve:
        case RuleCurve.FACE_PX:
            return make_limit_evidence(frames, curve, face_heights_px, threshold, at_most=False)
        case RuleCurve.FACE_IN_CROP:
            # The tightest crop is enlarged by `max_upscale` to the `HEIGHT` of a sample.
            return make_limit_evidence(
                frames, curve, face_heights_px * config.crop.max_upscale / HEIGHT, threshold, at_most=False
            )
        case RuleCurve.FACE_SHARE:
            return make_limit_evidence(frames, curve, face_heights_px / census.content[3], threshold)
    return _make_empty_evidence(frames)


def _make_track_evidence(curve: RuleCurve, tracked_face: TrackedFace) -> Evidence:
    """Flag the frames in which the face was lost and, depending on ``curve``, those at a cut or near a second person."""
    # `found` marks the frames that show the face, and `starts` those that do not continue the previous frame. `clear`
    # is False near a second person whose frames must be left out.
    is_lost = ~tracked_face.track.record.found
    frames = np.arange(len(is_lost))
    if curve is RuleCurve.LOST:
        return make_flag_evidence(frames, curve, is_lost)
    if curve is RuleCurve.LOST_OR_CUT:
        return make_flag_evidence(frames, curve, is_lost | tracked_face.track.starts)
    return make_flag_evidence(frames, curve, is_lost | tracked_face.track.starts | ~tracked_face.clear)


def _make_hand_evidence(trace: Trace, window: Candidate, hands: HandFinder) -> Evidence:
    """Run the hand detector on sampled frames of a window, and flag those with a hand in front of the face."""
    assert trace.sampling is not None
    assert trace.reader is not None
    frames = sample_frame_indices(window.start, window.stop, trace.sampling.fps)
    points = window.record.points[frames - window.start]
    images = trace.reader.frames(trace.sampling.indices[frames])
    has_hand = [
        is_hand_before_face(image, face_points, hands) for image, face_points in zip(images, points, strict=True)
    ]
    return make_flag_evidence(frames, "1 where a hand is in front of the face", has_hand)


def _make_window_evidence(
    curve: RuleCurve, threshold: float, tracked_face: TrackedFace, window: Candidate, config: CurationConfig
) -> Evidence:
    """Return the evidence for a rule on windows. It has no values if ``curve`` is not measured per frame."""
    frames = np.arange(window.start, window.stop)
    window_slice = slice(window.start, window.stop)
    track = tracked_face.track
    record = tracked_face.track.record.frames(window_slice)
    span = window.start, window.stop

    # The trial recomputes what the rules saw: the head poses, each frame's change from the previous one, and the judged
    # region, which is the crop or the whole image, depending on the settings. The window stands in for its own shot.
    trial = WindowTrial(tracked_face, span, span, config)

    if curve in _POSE_AXES:
        angles = head_pose_deg(trial.pose)[:, _POSE_AXES[curve]]

        # The height of the camera biases the pitch, so nodding is measured from the median.
        baseline_deg = np.nanmedian(angles) if curve is RuleCurve.NOD else 0.0
        return make_limit_evidence(frames, curve, np.abs(angles - baseline_deg), threshold)
    match curve:
        case RuleCurve.POSE:
            return make_limit_evidence(frames, curve, pose_ratio(trial.pose), threshold)
        case RuleCurve.SPEED:
            # Speeds lie between frames, so the first frame has none.
            speed = np.append([np.nan], angular_speed_deg_s(trial.pose, tracked_face.sampling.fps))
            return make_limit_evidence(frames, curve, speed, threshold)
        case RuleCurve.COVERED:
            is_covered = occluded(track.skin[window_slice], track.forehead[window_slice], config.occlusion, trial.pose)
            return make_flag_evidence(frames, curve, is_covered)
        case RuleCurve.OUTSIDE:
            boxes = [landmark_box(points, record.width, record.height) for points in record.points[record.found]]
            is_outside = np.zeros(len(frames), bool)
            is_outside[record.found] = outside(
                np.array([[box.x0, box.y0, box.x1, box.y1] for box in boxes]), trial.crop.region
            )
            return make_flag_evidence(frames, curve, is_outside)
        case RuleCurve.CHANGE:
            change = np.where(np.isfinite(trial.change), trial.change, np.nan)
            # A frame that changes by exactly `still_change` is still a repeat, so the limit lies just above that.
            min_change = np.nextafter(config.quality.still_change, np.inf)
            return make_limit_evidence(frames, curve, change, float(min_change), at_most=False)
        case RuleCurve.SHARPNESS:
            return make_limit_evidence(frames, curve, track.sharpness[window_slice], threshold, at_most=False)
    return _make_empty_evidence(frames)
