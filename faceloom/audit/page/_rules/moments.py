"""Finds the frame that shows a rule's value: in a sample's landmarks, or in the stored analysis of a clip.

The ledger has only the value of a window, such as a percentile. So the values of its frames are computed again.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from pathlib import Path
from typing import Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

from faceloom.audit._cuts import _read_shots, find_cuts
from faceloom.audit._reselect.block import _CLIP_COLUMNS, _load_canonical_face
from faceloom.audit._stretch_evidence import Row, evaluate_span_as_window, locate_stretch, narrow_evidence
from faceloom.audit.evidence import Evidence, Trace, evidence
from faceloom.curation._analyse.lanes import AnalysedLane
from faceloom.curation._analyse.per_frame import Span
from faceloom.curation._frames.spans import runs_of
from faceloom.curation._select.candidates import Candidate
from faceloom.curation._time.spans import Flags, Ints
from faceloom.curation._time.words import SHORT_SHOT_RULE
from faceloom.curation.character._character import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.motion._motion import pose_ratio
from faceloom.curation.rules._telling import RuleCurve
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import Rule
from faceloom.errors import UserError
from faceloom.landmarks.angles import angular_speed_deg_s, head_pose_deg
from faceloom.landmarks.geometry import metric_landmarks
from faceloom.managing._stills.stored_rows import read_clip_analyses
from faceloom.shards._contents.clips import PART_COLUMN, ClipTable
from faceloom.shards._side_tables.analysis import read_record

Floats = npt.NDArray[np.floating[Any]]
NormalisedBox = tuple[float, ...]
"""x0, y0, x1 and y1 as shares of the frame."""
POSE_CURVES = (RuleCurve.YAW, RuleCurve.PITCH, RuleCurve.NOD, RuleCurve.ROLL, RuleCurve.POSE, RuleCurve.SPEED)
_PERCENTILES = {"profile": 10, "pitch_median": 50}
"""Of the rules on the pose; the others take the 95th."""
_LONGEST_STEP = 12
"""A lost stretch has the value of the last window that began before its middle: at most so many frames before."""
_COVER = "cover_on_face"
_LOOKS = 10
_SAME_FACE_S = 0.5
_MOUTH_AND_NOSE = [1, 13, 14, 61, 291, 152]


@dataclass(frozen=True)
class EvidenceMoment:
    """One or two ``frames`` of a window or a lane, and what they show of a value.

    - ``value``: the frame has the value ``own``, or is one of the frames that the window's value counts.
    - ``change``: the second frame has that value, as seen from the first.
    - ``range``: the two frames that differ most.
    - ``cut``: a frame from each side of the cut at ``own`` seconds.
    - ``edge``: a frame with the face, and one without.
    - ``any``: single frames have no such value.
    - ``unknown``: they have, but their values are not known.
    """

    shows: Literal["value", "change", "range", "cut", "edge", "any", "unknown"]
    frames: tuple[int, ...]
    own: float | None = None


class OcclusionCheckFrame(NamedTuple):
    """A frame in which a network may look at the face with these ``points[478, 3]``."""

    time_s: float
    points: Floats


@dataclass(frozen=True)
class LocatedMoment:
    """A ``moment`` in its source: the time and the face of each frame, and the ``crop`` that was judged.

    Without times, it is any frame of the stretch. One of the ``looks`` may turn out to be the deciding frame.
    """

    moment: EvidenceMoment
    times_s: tuple[float, ...]
    faces: tuple[NormalisedBox | None, ...]
    crop: NormalisedBox | None = None
    is_followed: bool = False
    looks: tuple[OcclusionCheckFrame, ...] = ()


def guess_moment(rule: Rule | None, frame: int) -> EvidenceMoment:
    """``frame``, for want of a better one."""
    has_curve = rule is not None and (rule.told.curve is not RuleCurve.WINDOWS or rule.name == _COVER)
    return EvidenceMoment("unknown" if has_curve else "any", (frame,))


def compute_bounding_box(points: Floats) -> NormalisedBox:
    """The box around ``points[N, 2 or 3]``."""
    return (*points[:, :2].min(axis=0).tolist(), *points[:, :2].max(axis=0).tolist())


class MomentFinder:
    """For the stretches of ``dataset``, which was built with ``config``."""

    def __init__(self, dataset: Path, config: CurationConfig) -> None:
        self._dataset = dataset
        self._config = config
        self._read_clip = lru_cache(1)(self._read_shots)

    def search_sample(self, rule: Rule, value: float, meta: Row, points: Floats, pose: Floats) -> EvidenceMoment | None:
        """In a sample with these landmarks ``points[T, 478, 3]`` and ``pose[T, 4, 4]``. None if they do not tell."""
        if rule.name == "motion":
            return _find_range(points)
        if rule.told.curve in (RuleCurve.FACE_PX, RuleCurve.FACE_IN_CROP, RuleCurve.FACE_SHARE):
            heights = face_height_px(points, *meta["source_wh"])
            return EvidenceMoment("value", (_find_nearest(heights, np.median(heights)),))
        if rule.told.curve not in POSE_CURVES:
            return None
        # Some settings judge the pose in the whole frame, and others in the crop. The value tells which.
        x, y, w, h = meta["crop_xywh"]
        size = meta["source_wh"]
        poses = [pose]
        with suppress(UserError):  # without the landmarker's file
            poses.append(self._face(points, (x + w / 2, y + h / 2), size, meta.get("panel_xywh", (0, 0, *size))))
        curves = [_trace_pose(rule, each, meta["fps"]) for each in poses]
        levels = [float(np.nanpercentile(each, _PERCENTILES.get(rule.name, 95))) for each in curves]
        best = _find_nearest(np.array(levels), value)
        return _show_value(rule, np.arange(len(points)), curves[best] + value - levels[best], value)

    def search_analysis(self, rule: Rule, stretch: Row, row: Row) -> LocatedMoment | None:
        """In the analysis of ``stretch``, which belongs to this ``row`` of the ledger. None if that is not stored."""
        try:
            return self._place(rule, stretch, self._read_clip(stretch["clip_id"], row[PART_COLUMN]))
        except Exception:  # it may be missing, damaged or of another release, and a build must not end over a picture
            return None

    def _place(self, rule: Rule, stretch: Row, shots: Sequence[Sequence[AnalysedLane]]) -> LocatedMoment | None:
        if (found := locate_stretch(stretch, [lane for shot in shots for lane in shot])) is None:
            return None
        lane, span = found
        if rule.name == SHORT_SHOT_RULE and (cuts := find_cuts(shots, [stretch])):
            cut = cuts[-1]  # several short shots have the value of the last
            sides_s = cut.frame_time_s(cut.before), cut.frame_time_s(cut.after)
            return LocatedMoment(
                EvidenceMoment("cut", (), cut.span_s[0]), sides_s, (None, None), None, lane.followed is not None
            )
        window = self._find_window(rule, stretch, lane, span) if rule.scope == "window" else None
        moment = self._choose(rule, stretch, lane, span, window) or guess_moment(rule, sum(span) // 2)
        crop = None
        if window is not None:
            x = window.crop.x
            y = window.crop.y
            w = window.crop.w
            h = window.crop.h
            crop = tuple(np.divide([x, y, x + w, y + h], [window.record.width, window.record.height] * 2).tolist())
        times_s = map(lane.frame_time_s, moment.frames)
        faces = (_find_face(lane, at) for at in moment.frames)
        looks = _list_looks(lane, window) if window and rule.name == _COVER else ()
        return LocatedMoment(moment, tuple(times_s), tuple(faces), crop, lane.followed is not None, looks)

    def _face(self, points: Floats, centre: tuple[float, float], size: NormalisedBox, picture: NormalisedBox) -> Floats:
        """The poses for a camera that looks at ``centre``, as in :meth:`PerFrame.estimate_pose_in_crop`. All but ``points`` are in px."""
        (width, height), w, h = size, int(picture[2]), int(picture[3])
        centred = (points * [width, height, width] - [*centre, 0]) / [w, h, w] + [0.5, 0.5, 0]
        return np.asarray(metric_landmarks(centred, w, h, _load_canonical_face(), only=[0]).pose)

    def _read_shots(self, clip_id: str, part: int) -> list[Sequence[AnalysedLane]]:
        record = read_record(self._dataset, part)
        tables = read_clip_analyses(self._dataset, part, record, record.tables, [clip_id])[clip_id]
        row = ClipTable(self._dataset, [part]).find([clip_id], _CLIP_COLUMNS)[clip_id]
        return list(_read_shots(row, tables, self._config))

    def _find_window(self, rule: Rule, stretch: Row, lane: AnalysedLane, span: Span) -> Candidate | None:
        """The window that has the value of ``stretch``, or comes nearest to it."""
        config = self._config
        if stretch["sample"] is not None:
            return evaluate_span_as_window(lane, span, config)
        middle = sum(span) // 2
        best = None
        least = np.inf
        starts = range(middle, middle - _LONGEST_STEP - 1, -1)
        # The last window of a shot ends with it.
        windows = [(span[1] - config.window.min_frames, span[1])]
        windows += [(at, at + n) for at, n in product(starts, {config.window.min_frames, config.window.frames})]
        for each in windows:
            if (window := evaluate_span_as_window(lane, each, config)) and window.start <= middle < window.stop:
                off = abs(float(evaluate(rule.value, window.statistics, config)) - (stretch["value"] or 0.0))
                if np.isnan(off):  # a measure's value is not computed here
                    return window
                if off < least:
                    best = window
                    least = off
                if off < 1e-5:
                    break
        return best

    def _choose(
        self, rule: Rule, stretch: Row, lane: AnalysedLane, span: Span, window: Candidate | None
    ) -> EvidenceMoment | None:
        value = stretch["value"]
        curve = rule.told.curve
        if rule.name == "motion" and window is not None:
            moment = _find_range(window.record.points)
            return replace(moment, frames=tuple(window.start + at for at in moment.frames))
        if (
            curve is RuleCurve.LOST
            and lane.followed is not None
            and (edge := _find_edge(lane.followed.track.record.found, span))
        ):
            return edge
        if curve is RuleCurve.WINDOWS or value is None:
            return None
        if rule.scope == "window" and window is None:
            found = self._trace_census(rule, lane)
        else:
            trace = Trace(None, lane.sampling, lane.census, lane.followed, window)
            found = evidence(rule.name, stretch["threshold"] or 0.0, trace, self._config, None)
        if found is None or np.isnan(found.values).all():
            return None
        found = found if window else narrow_evidence(found, span)
        if found.limit is not None and curve is not RuleCurve.CHANGE and not np.isnan(found.values).all():
            return _show_value(rule, found.frames, found.values, value)
        if not (runs := runs_of(found.decided)):
            return EvidenceMoment("any", (sum(span) // 2,))
        start, stop = max(runs, key=lambda run: run[1] - run[0])
        return EvidenceMoment("value", (int(found.frames[(start + stop) // 2]),))

    def _trace_census(self, rule: Rule, lane: AnalysedLane) -> Evidence | None:
        """For a face that was not followed, because the census already showed it turned too far."""
        if lane.census is None or rule.told.curve is not RuleCurve.YAW:
            return None
        census = lane.census
        angles = []
        for face in census.cast.main:
            pose = self._face(face.points[None], face.box.centre, census.size, census.content) if face else None
            angles.append(np.nan if pose is None else abs(head_pose_deg(pose)[0, 0]))
        frames = np.searchsorted(lane.sampling.times_s, census.cast.times_s)
        return Evidence(frames, RuleCurve.YAW, np.array(angles), 0.0, np.zeros(len(frames), bool))


def _trace_pose(rule: Rule, pose: Floats, fps: float) -> Floats:
    """The value of each frame of ``pose[T, 4, 4]``."""
    if (curve := rule.told.curve) is RuleCurve.POSE:
        return pose_ratio(pose)
    if curve is RuleCurve.SPEED:
        return np.append([np.nan], angular_speed_deg_s(pose, fps))
    yaw, pitch, roll = head_pose_deg(pose).T
    angles: Mapping[RuleCurve, Any] = {
        RuleCurve.YAW: yaw,
        RuleCurve.PITCH: pitch,
        RuleCurve.NOD: pitch - np.nanmedian(pitch),
    }
    return np.asarray(np.abs(angles.get(curve, roll)))


def _show_value(rule: Rule, frames: Ints, values: Floats, value: float) -> EvidenceMoment:
    """Of ``frames[N]`` with ``values[N]``, the nearest to ``value``. A nod or a speed needs a second frame."""
    at = _find_nearest(values, value)
    if rule.told.curve not in (RuleCurve.NOD, RuleCurve.SPEED):
        return EvidenceMoment("value", (int(frames[at]),), float(values[at]))
    first = int(np.nanargmin(values)) if rule.told.curve is RuleCurve.NOD else at - 1
    return EvidenceMoment("change", (int(frames[first]), int(frames[at])), float(values[at]))


def _find_nearest(values: Floats, value: float) -> int:
    return int(np.nanargmin(np.abs(values - value)))


def _find_range(points: Floats) -> EvidenceMoment:
    """The two frames of ``points[T, 478, 3]`` in which the head's pose and the mouth differ most."""
    shapes = points[:, _MOUTH_AND_NOSE, :2] - points[:, :, :2].mean(axis=1, keepdims=True)
    apart = np.nan_to_num(np.linalg.norm(shapes[:, None] - shapes, axis=3).sum(axis=2))
    return EvidenceMoment("range", tuple(sorted(map(int, np.unravel_index(apart.argmax(), apart.shape)))))


def _find_edge(found: Flags, span: Span) -> EvidenceMoment | None:
    """Both sides of the longest time in ``span`` in which the face is not ``found[T]``: its start, or else its end."""
    gaps = [(start, stop) for start, stop in runs_of(~found) if start <= span[1] and span[0] <= stop]
    start, stop = max(gaps, key=lambda gap: gap[1] - gap[0], default=(0, 0))
    at = start if start >= max(1, span[0]) else stop
    return EvidenceMoment("edge", (at - 1, at)) if 0 < at < len(found) and at <= span[1] else None


def _list_looks(lane: AnalysedLane, window: Candidate) -> tuple[OcclusionCheckFrame, ...]:
    frames = np.unique(np.linspace(0, len(window.record) - 1, _LOOKS).round().astype(int)).tolist()
    return tuple(OcclusionCheckFrame(lane.frame_time_s(window.start + at), window.record.points[at]) for at in frames)


def _find_face(lane: AnalysedLane, frame: int) -> NormalisedBox | None:
    """Where the face is in ``frame``, or was last seen if that is not long ago."""
    times_s = lane.sampling.times_s
    if lane.followed is not None:
        record = lane.followed.track.record
        seen = [(times_s[at], record.points[at]) for at in np.flatnonzero(record.found)]
    elif lane.census is not None:
        seen = [
            (at, face.points) for at, face in zip(lane.census.cast.times_s, lane.census.cast.main, strict=True) if face
        ]
    else:
        return lane.face
    time_s, points = min(seen, key=lambda each: abs(each[0] - times_s[frame]), default=(np.inf, None))
    return compute_bounding_box(points) if points is not None and abs(time_s - times_s[frame]) <= _SAME_FACE_S else None
