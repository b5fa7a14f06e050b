"""Find the frame that best illustrates a rule's value, for the thumbnails on the audit page.

The ledger has only one value for a whole window, such as a percentile of the yaw. So the per-frame values are computed
again, from a sample's stored landmarks or from the stored analysis of a video.

Terms:

- The *census* is a sparse face detection that precedes tracking.
- A rule's *curve* (:class:`RuleCurve`) is the quantity over time from which its value derives. ``rule.display.curve``
  names it, and is ``WINDOWS`` if there is no per-frame quantity.
- A rule's ``scope`` is the step after which it is evaluated. With ``window``, it judges each window separately.

An analysed face track has the times of its frames in ``sampling``. ``followed`` is its tracked face, or None if it was
not tracked. ``census.cast.main`` has its face, or None, at each of the times ``census.cast.times_s``. A ``record``
holds the landmarks of each frame (``points``), and whether the face was ``found`` there.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import product
from pathlib import Path
from typing import Any, Literal, NamedTuple

import numpy as np

from faceloom.array_types import AnyFloats, Flags, Ints
from faceloom.audit.cuts import find_cuts, read_shots
from faceloom.audit.prediction.block import CLIP_COLUMNS, load_canonical_face
from faceloom.audit.sheets.evidence import Evidence, Trace, evidence
from faceloom.audit.sheets.face_paths import FacePath
from faceloom.audit.sheets.stretch_evidence import evaluate_span_as_window, locate_stretch, narrow_evidence
from faceloom.curation.accounting.words import SHORT_SHOT_RULE
from faceloom.curation.analysis.face_tracks import AnalysedFaceTrack
from faceloom.curation.analysis.per_frame import Span
from faceloom.curation.analysis.store.stored_rows import read_video_analyses
from faceloom.curation.character.main_person import face_height_px
from faceloom.curation.config import CurationConfig
from faceloom.curation.motion.geometry import POSE_TAGS
from faceloom.curation.motion.statistics import pose_ratio
from faceloom.curation.rules.display import RuleCurve
from faceloom.curation.rules.expressions import evaluate
from faceloom.curation.rules.table import Rule
from faceloom.curation.selection.candidates import Candidate
from faceloom.errors import UserError
from faceloom.landmarks.angles import angular_speed_deg_s, head_pose_deg
from faceloom.landmarks.head_pose import fit_as_seen
from faceloom.landmarks.runs import find_runs
from faceloom.landmarks.topology import BELOW_NOSE_TIP, CHIN, INNER_LIP_MIDDLES, MOUTH_CORNERS
from faceloom.record_types import Row
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, LedgerTable
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.analysis import read_record

NormalisedBox = tuple[float, ...]
"""``(x0, y0, x1, y1)`` as fractions of the frame."""
POSE_CURVES = (RuleCurve.YAW, RuleCurve.PITCH, RuleCurve.NOD, RuleCurve.ROLL, RuleCurve.POSE, RuleCurve.SPEED)
"""The curves that derive from the head pose."""
_POSE_PERCENTILES = {"profile": 10, "pitch_median": 50}
"""The percentile of the per-frame values that is a pose rule's value. The rules that are not listed take the 95th."""
_MAX_WINDOW_LEAD = 12
"""A rejected stretch has the value of the last window that began before its middle, at most this many frames earlier."""
_OCCLUSION_RULE = "cover_on_face"
_NUM_OCCLUSION_CANDIDATES = 10
"""The number of evenly spaced frames of a window in which a covered face is searched for."""
_MAX_FACE_GAP_S = 0.5
"""A tracked face's box from another frame is used only if that frame is at most this far away."""
_MOUTH_AND_NOSE = [BELOW_NOSE_TIP, *INNER_LIP_MIDDLES, *MOUTH_CORNERS, CHIN]
"""The MediaPipe landmark indices of the nose, the lips, the mouth corners and the chin."""


@dataclass(frozen=True)
class EvidenceMoment:
    """One or two frames that illustrate a rule's value.

    ``kind`` says how they do so:

    - ``value``: The frame has the value ``frame_value``, or is one of the frames that the window's value counts.
    - ``change``: The second frame has the value ``frame_value``, relative to the first.
    - ``range``: These are the two frames that differ most.
    - ``cut``: There is a frame from each side of the shot cut at ``frame_value`` seconds.
    - ``edge``: One frame has the face, and the other does not.
    - ``any``: The frame is arbitrary, because single frames have no such value.
    - ``unknown``: The frame is arbitrary, because the values of single frames are not known.

    Attributes:
        frames: Frame indices within a sample or a face track. They may be empty if a :class:`LocatedMoment` gives the
            times.
    """

    kind: Literal["value", "change", "range", "cut", "edge", "any", "unknown"]
    frames: tuple[int, ...]
    frame_value: float | None = None


class OcclusionCheckFrame(NamedTuple):
    """A frame in which the occlusion model may examine the face, with the face's normalised landmarks ``[478, 3]``."""

    time_s: float
    points: AnyFloats


@dataclass(frozen=True)
class LocatedMoment:
    """An :class:`EvidenceMoment` with its position in the source video.

    Attributes:
        times_s: The time of each frame. If it is empty, any frame of the stretch will do.
        faces: The face box in each frame, or None where it is unknown.
        crop: The crop on which the rule was evaluated, if a window was found.
        is_followed: Whether the stored analysis has tracked the face.
        candidate_frames: Candidate frames, one of which may turn out to show the occlusion that caused the rejection.
    """

    moment: EvidenceMoment
    times_s: tuple[float, ...]
    faces: tuple[NormalisedBox | None, ...]
    crop: NormalisedBox | None = None
    is_followed: bool = False
    candidate_frames: tuple[OcclusionCheckFrame, ...] = ()


def guess_moment(rule: Rule | None, frame: int) -> EvidenceMoment:
    """Return a moment with an arbitrary frame, for when no better one was found.

    It is marked ``unknown`` if the rule has per-frame values, and ``any`` otherwise.
    """
    has_curve = rule is not None and (rule.display.curve is not RuleCurve.WINDOWS or rule.name == _OCCLUSION_RULE)
    return EvidenceMoment("unknown" if has_curve else "any", (frame,))


def compute_bounding_box(points: AnyFloats) -> NormalisedBox:
    """Return ``(x0, y0, x1, y1)`` around the points ``[N, 2]`` or ``[N, 3]``."""
    return (*points[:, :2].min(axis=0).tolist(), *points[:, :2].max(axis=0).tolist())


class MomentFinder:
    """Finds the frames that illustrate the values of a dataset's stretches. ``config`` is what the dataset was built with.

    It caches the analysis of the latest video, so the stretches of one video should be searched consecutively.
    """

    def __init__(self, dataset: Path, config: CurationConfig) -> None:
        self._dataset = dataset
        self._config = config
        self._get_shots = lru_cache(1)(self._read_shots)

    def search_sample(
        self, rule: Rule, value: float, meta: Row, points: AnyFloats, pose: AnyFloats
    ) -> EvidenceMoment | None:
        """Find the frames of a stored sample that illustrate a rule's value, or return None if its landmarks cannot tell.

        Args:
            value: The rule's value for this sample.
            meta: The sample's ``meta.json``.
            points: The landmarks, normalised to the source frame, ``[T, 478, 3]``.
            pose: The head poses, ``[T, 4, 4]``.
        """
        if rule.name == "motion":
            return _find_most_different_frames(points)

        # For the rules on the size of the face, show the frame with the median height.
        if rule.display.curve in (RuleCurve.FACE_PX, RuleCurve.FACE_IN_CROP, RuleCurve.FACE_SHARE):
            heights = face_height_px(points, *meta["source_wh"])
            return EvidenceMoment("value", (_find_nearest(heights, np.median(heights)),))
        if rule.display.curve not in POSE_CURVES:
            return None

        # `POSE_TAGS` marks a sample whose poses follow the current convention. In a sample without these tags, the
        # recorded value may come from the stored poses, or from poses in the current convention, which can be fitted
        # again from the landmarks. Try both, and take those that come closer to the recorded value.
        poses = [pose]
        if not POSE_TAGS.items() <= meta.items():
            with suppress(UserError):  # The landmarker's model file may be missing.
                width, height = meta["source_wh"]
                poses.append(fit_as_seen(points, width, height, load_canonical_face()).pose)
        curves = np.array([_compute_pose_curve(rule, candidate_pose, meta["fps"]) for candidate_pose in poses])
        window_values = np.nanpercentile(curves, _POSE_PERCENTILES.get(rule.name, 95), axis=1)
        best = _find_nearest(window_values, value)

        # Shift the curve, so that its percentile equals the recorded value exactly.
        return _make_value_moment(
            rule, np.arange(len(points)), curves[best] + value - float(window_values[best]), value
        )

    def search_analysis(self, rule: Rule, stretch: Row, row: Row) -> LocatedMoment | None:
        """Find the frames that illustrate a stretch's value in the stored analysis, or return None if that is not possible.

        Args:
            row: The ledger row of the stretch's sample or video.
        """
        try:
            return self._locate_moment(rule, stretch, self._get_shots(stretch["clip_id"], row[BLOCK_COLUMN]))
        except Exception:
            # It may be missing, damaged or from another release, and a build must not fail over a thumbnail.
            return None

    def _locate_moment(
        self, rule: Rule, stretch: Row, shots: Sequence[Sequence[AnalysedFaceTrack]]
    ) -> LocatedMoment | None:
        """Choose the frames for a stretch among the face tracks of its video's shots, or return None if no face track
        contains it.
        """
        if (
            face_track_and_span := locate_stretch(stretch, [face_track for shot in shots for face_track in shot])
        ) is None:
            return None
        face_track, span = face_track_and_span
        if rule.name == SHORT_SHOT_RULE and (cuts := find_cuts(shots, [stretch])):
            cut = cuts[-1]  # A stretch that covers several short shots has the value of the last one.
            sides_s = cut.frame_time_s(cut.before), cut.frame_time_s(cut.after)
            return LocatedMoment(
                EvidenceMoment("cut", (), cut.span_s[0]), sides_s, (None, None), None, face_track.followed is not None
            )

        window = self._find_window(rule, stretch, face_track, span) if rule.scope == "window" else None
        moment = self._choose_moment(rule, stretch, face_track, span, window) or guess_moment(
            rule, _choose_visible_frame(face_track, span)
        )
        crop = None
        if window is not None:
            x = window.crop.x
            y = window.crop.y
            w = window.crop.w
            h = window.crop.h
            crop = tuple(np.divide([x, y, x + w, y + h], [window.record.width, window.record.height] * 2).tolist())
        times_s = map(face_track.frame_time_s, moment.frames)
        faces = (_find_face_box(face_track, frame) for frame in moment.frames)
        occlusion_candidates = (
            _list_occlusion_candidates(face_track, window) if window and rule.name == _OCCLUSION_RULE else ()
        )
        return LocatedMoment(
            moment, tuple(times_s), tuple(faces), crop, face_track.followed is not None, occlusion_candidates
        )

    def _read_shots(self, clip_id: str, block: int) -> list[Sequence[AnalysedFaceTrack]]:
        """Read the stored analysis of a video in the block numbered ``block``, and return the face tracks of each of
        its shots.
        """
        record = read_record(self._dataset, block)
        tables = read_video_analyses(self._dataset, block, record, record.tables, [clip_id])[clip_id]
        row = LedgerTable(self._dataset, [block]).find([clip_id], CLIP_COLUMNS)[clip_id]
        return list(read_shots(row, tables, self._config))

    def _find_window(self, rule: Rule, stretch: Row, face_track: AnalysedFaceTrack, span: Span) -> Candidate | None:
        """Reconstruct the window from which a stretch has its value, or return None if there is none.

        For a stretch with a sample, this is the stretch itself. Otherwise it is the window over the stretch's middle
        whose value comes nearest to the recorded one.

        Args:
            span: The stretch's frames within the face track.
        """
        config = self._config
        if stretch["sample"] is not None:
            return evaluate_span_as_window(face_track, span, config)

        middle = sum(span) // 2
        best_window = None
        min_error = np.inf
        starts = range(middle, middle - _MAX_WINDOW_LEAD - 1, -1)
        # The last window of a shot ends where the shot does, so try the end of the stretch too.
        candidate_spans = [(span[1] - config.window.min_frames, span[1])]
        # Try the shortest and the longest window. With `export.takes`, a clip has a variable length, but the rules
        # check it in sections of at most `FRAMES` frames.
        lengths = {
            config.window.min_frames,
            min(FRAMES, config.window.min_frames) if config.export.takes else config.window.frames,
        }
        candidate_spans += [(start, start + length) for start, length in product(starts, lengths)]

        # Take the window whose value is closest, and stop at one that reproduces the recorded value.
        for candidate_span in candidate_spans:
            if (
                window := evaluate_span_as_window(face_track, candidate_span, config)
            ) and window.start <= middle < window.stop:
                error = abs(float(evaluate(rule.value, window.statistics, config)) - (stretch["value"] or 0.0))
                if np.isnan(error):  # The values of measures are not computed here.
                    return window
                if error < min_error:
                    best_window = window
                    min_error = error
                if error < 1e-5:
                    break
        return best_window

    def _choose_moment(
        self, rule: Rule, stretch: Row, face_track: AnalysedFaceTrack, span: Span, window: Candidate | None
    ) -> EvidenceMoment | None:
        """Choose the frames of a face track that illustrate a stretch's value, or return None if no per-frame values
        are available.

        Args:
            span: The stretch's frames within the face track.
            window: The window from which the stretch has its value, if one was found.
        """
        value = stretch["value"]
        curve = rule.display.curve
        if rule.name == "motion" and window is not None:
            moment = _find_most_different_frames(window.record.points)
            return replace(moment, frames=tuple(window.start + frame for frame in moment.frames))
        if (
            curve is RuleCurve.LOST
            and face_track.followed is not None
            and (edge := _find_tracking_edge(face_track.followed.track.record.found, span))
        ):
            return edge
        if curve is RuleCurve.WINDOWS or value is None:
            return None

        # Compute the rule's per-frame values again. No frames are decoded, so the trace has no reader, and there is no
        # hand detector. The evidence has a `limit` only if the threshold applies to single frames, and its `is_failing`
        # marks the frames that count against the stretch.
        if rule.scope == "window" and window is None:
            frame_evidence = self._trace_census(rule, face_track)
        else:
            trace = Trace(None, face_track.sampling, face_track.census, face_track.followed, window)
            frame_evidence = evidence(rule.name, stretch["threshold"] or 0.0, trace, self._config, None)
        if frame_evidence is None or np.isnan(frame_evidence.values).all():
            return None
        frame_evidence = frame_evidence if window else narrow_evidence(frame_evidence, span)

        # Show the frame with the nearest value if the limit applies to single frames. Otherwise show the middle of the
        # longest run of frames that count against the stretch.
        if (
            frame_evidence.limit is not None
            and curve is not RuleCurve.CHANGE
            and not np.isnan(frame_evidence.values).all()
        ):
            return _make_value_moment(rule, frame_evidence.frames, frame_evidence.values, value)
        if not (runs := find_runs(frame_evidence.is_failing)):
            return EvidenceMoment("any", (_choose_visible_frame(face_track, span),))
        start, stop = max(runs, key=lambda run: run[1] - run[0])
        return EvidenceMoment("value", (int(frame_evidence.frames[(start + stop) // 2]),))

    def _trace_census(self, rule: Rule, face_track: AnalysedFaceTrack) -> Evidence | None:
        """Return the absolute yaw in each census frame of a face track, or None if the rule is not about yaw or there
        is no census.

        This serves for a face that was never tracked, because the census already showed it turned too far.
        """
        if face_track.census is None or rule.display.curve is not RuleCurve.YAW:
            return None
        census = face_track.census
        angles = []
        for face in census.cast.main:
            if face is None:
                angles.append(np.nan)
                continue
            pose = fit_as_seen(face.points[None], *census.size, load_canonical_face()).pose
            angles.append(abs(head_pose_deg(pose)[0, 0]))
        frames = np.searchsorted(face_track.sampling.times_s, census.cast.times_s)

        # The limit of 0 is a placeholder. Not being None, it makes the caller choose the frame with the nearest value.
        return Evidence(frames, RuleCurve.YAW, np.array(angles), 0.0, np.zeros(len(frames), bool))


def _compute_pose_curve(rule: Rule, pose: AnyFloats, fps: float) -> AnyFloats:
    """Return the quantity that a pose rule limits, ``[T]``, from head poses ``[T, 4, 4]``. Angles are absolute, in
    degrees.
    """
    if (curve := rule.display.curve) is RuleCurve.POSE:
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


def _make_value_moment(rule: Rule, frames: Ints, values: AnyFloats, value: float) -> EvidenceMoment:
    """Return the frame whose value is nearest to ``value``, from the indices ``frames`` and their ``values``, both
    ``[N]``.

    A nod or a speed is only visible against a second frame. That is the frame with the smallest nod, or the preceding
    frame.
    """
    nearest_index = _find_nearest(values, value)
    if rule.display.curve not in (RuleCurve.NOD, RuleCurve.SPEED):
        return EvidenceMoment("value", (int(frames[nearest_index]),), float(values[nearest_index]))
    reference_index = int(np.nanargmin(values)) if rule.display.curve is RuleCurve.NOD else nearest_index - 1
    return EvidenceMoment(
        "change", (int(frames[reference_index]), int(frames[nearest_index])), float(values[nearest_index])
    )


def _find_nearest(values: AnyFloats, value: float) -> int:
    """Return the index of the element that is nearest to ``value``, ignoring NaN."""
    return int(np.nanargmin(np.abs(values - value)))


def _find_most_different_frames(points: AnyFloats) -> EvidenceMoment:
    """Return the two frames in which head pose and mouth differ most, from landmarks ``[T, 478, 3]``."""
    # Subtract the face's centroid, so that a mere shift in the image does not count. Then compare all pairs of frames.
    shapes = points[:, _MOUTH_AND_NOSE, :2] - points[:, :, :2].mean(axis=1, keepdims=True)
    distances = np.nan_to_num(np.linalg.norm(shapes[:, None] - shapes, axis=3).sum(axis=2))
    return EvidenceMoment("range", tuple(sorted(map(int, np.unravel_index(distances.argmax(), distances.shape)))))


def _find_tracking_edge(is_face_found: Flags, span: Span) -> EvidenceMoment | None:
    """Return the two frames between which the face is lost or found again, or None if there is no such pair.

    The longest tracking gap that touches ``span`` is used: its start if that lies in the span, and otherwise its end.

    Args:
        is_face_found: For each frame of the face track, whether the face was found, ``[T]``.
    """
    gaps = [(start, stop) for start, stop in find_runs(~is_face_found) if start <= span[1] and span[0] <= stop]
    start, stop = max(gaps, key=lambda gap: gap[1] - gap[0], default=(0, 0))
    edge_frame = start if start >= max(1, span[0]) else stop
    return (
        EvidenceMoment("edge", (edge_frame - 1, edge_frame))
        if 0 < edge_frame < len(is_face_found) and edge_frame <= span[1]
        else None
    )


def _list_occlusion_candidates(face_track: AnalysedFaceTrack, window: Candidate) -> tuple[OcclusionCheckFrame, ...]:
    """Return evenly spaced frames of a window, each with its time and its landmarks."""
    frames = np.unique(np.linspace(0, len(window.record) - 1, _NUM_OCCLUSION_CANDIDATES).round().astype(int)).tolist()
    return tuple(
        OcclusionCheckFrame(face_track.frame_time_s(window.start + frame), window.record.points[frame])
        for frame in frames
    )


def _choose_visible_frame(face_track: AnalysedFaceTrack, span: Span) -> int:
    """Return the middle frame of a face track's span. For an untracked face, use only the part of the span that shows it."""
    middle = sum(span) // 2
    if face_track.followed is not None or (path := FacePath.from_face_track(face_track)) is None:
        return middle
    if (visible_s := path.find_visible_span(*map(face_track.frame_time_s, span))) is None:
        return middle
    return min(range(*span), key=lambda frame: abs(face_track.frame_time_s(frame) - sum(visible_s) / 2))


def _find_face_box(face_track: AnalysedFaceTrack, frame: int) -> NormalisedBox | None:
    """Return the box of a face track's face in ``frame``, or None if the face was not found in or near that frame."""
    if face_track.followed is None:
        path = FacePath.from_face_track(face_track)
        return None if path is None else path.locate_face(face_track.frame_time_s(frame))

    record = face_track.followed.track.record
    distances_s = np.where(
        record.found, np.abs(face_track.sampling.times_s - face_track.sampling.times_s[frame]), np.inf
    )
    nearest = distances_s.argmin()
    return compute_bounding_box(record.points[nearest]) if distances_s[nearest] <= _MAX_FACE_GAP_S else None
