"""Sum up an evaluation in two sentences: whether the lips, eyes and head follow the driver, and whether the identity is kept.

The thresholds lie between the scores of a trained and an untrained preview model, which ``bench/README.md`` lists. The
*still error* is the ``relative_pose_deg`` that a motionless head would score with the same driving video.
"""

from collections.abc import Sequence

import numpy as np

from faceloom.evaluation.measure import MIN_FRAMES
from faceloom.evaluation.video import VideoReport
from faceloom.host.messages.plural import pluralize

_MIN_VIDEOS = 4
"""With fewer videos, or fewer held-out people, the conclusion gives only figures and no verdict. Likewise, the lips, the
eyes or the head are judged only if they move in this many driving videos.
"""
_FOLLOWING_CORRELATION = 0.6
"""From this mean correlation with the driver's on, the lips or the eyes follow the driving video."""
_IGNORING_CORRELATION = 0.3
"""Below this mean correlation they do not follow it. Between the two thresholds, they partly do."""
_MIN_LIP_AMPLITUDE = 0.25
"""Lips that open by less than this fraction of the driver's opening only partly follow, however well they correlate."""
_MIN_EYE_GAP_RANGE = 0.1
"""Eyes count as moving if their gap varies by this fraction of their width, which a blink exceeds."""
_MIN_EYE_AMPLITUDE = 0.05
"""Eyes that move less than this fraction of the driver's motion score 0. The tracker drifts even on a still image, and
that drift may correlate by chance.
"""
_FOLLOWING_HEAD_ERROR = 0.5
"""The head follows the driving video if its rotation error is at most this fraction of the still error."""
_IGNORING_HEAD_ERROR = 0.9
"""From this fraction of the still error on, the head does not follow. Between the two thresholds, it partly does."""
_MIN_STILL_ERROR_DEG = 2.0
"""A driving head counts as turning if its still error is at least this large."""
_MAX_IDENTITY_DISTANCE = 0.6
"""dlib's own threshold for two faces of one person."""
_MIN_LAGGING_FRACTION = 0.75
"""A lag is reported only if this fraction of the results whose lips follow have an offset in the same direction."""

_Finding = tuple[str | None, str]
"""A verdict, or None if too few videos support one, and the figures behind it."""


def conclude(reports: Sequence[VideoReport], num_people: int | None = None) -> str | None:
    """Return the conclusion, or None if no result has an ``expression`` score against a driving video.

    Args:
        num_people: The number of people in the portraits, if it is known.
    """
    reports = [report for report in reports if "driver_lip_gap_cm" in report.curves]
    reports = [report for report in reports if report.measures["expression"].value is not None]
    if not reports:
        return None
    findings = {
        "lips": _judge_lips(reports),
        "eyes": _judge_eyes(reports),
        "head": _judge_head(reports),
        "identity": _judge_identity(reports),
    }
    size = pluralize(len(reports), "video")
    size += "" if num_people is None else f" of {pluralize(num_people, 'person', 'people')}"
    lag = _describe_lag(reports)

    if min(len(reports), len(reports) if num_people is None else num_people) < _MIN_VIDEOS:
        needed = f"{_MIN_VIDEOS} videos" + ("" if num_people is None else " of different people")
        figures = ", ".join(f"{aspect} ({text})" for aspect, (_, text) in findings.items())
        return f"too little data for a verdict, which needs {needed}. Measured on {size}: {figures}{lag}"

    lips, eyes, head, identity = (
        f"the {aspect} {verdict or 'cannot be judged'} ({text})" for aspect, (verdict, text) in findings.items()
    )
    return f"on {size}, {lips}, {eyes}, and {head}{lag}. {identity[0].upper()}{identity[1:]}"


def _judge_lips(reports: Sequence[VideoReport]) -> _Finding:
    """Judge the lips by their correlation with the driver's, and by how far they open."""
    moving = [report for report in reports if report.measures["lip_gap_correlation"].value is not None]
    if not moving:
        return None, "they hardly move in the driving videos"
    correlation = _average(moving, "lip_gap_correlation")
    amplitude = np.mean([_regress(report, "lip_gap_cm")[1] for report in moving])
    verdict = _grade_correlation(correlation)
    text = f"correlation {correlation:.2f}, where an untrained model scores about 0"
    if correlation >= _FOLLOWING_CORRELATION and amplitude < _MIN_LIP_AMPLITUDE:
        verdict = "partly follow the driving video"
        text = f"correlation {correlation:.2f}, but they open only {amplitude:.0%} as far"
    return _qualify(verdict, text, len(moving), len(reports))


def _judge_eyes(reports: Sequence[VideoReport]) -> _Finding:
    """Judge the eyes by the correlation of the gap between their lids with the driver's, in the videos with a blink."""
    moving = [report for report in reports if _measure_range(report.curves["driver_eye_gap"]) >= _MIN_EYE_GAP_RANGE]
    if not moving:
        return None, "they hardly move in the driving videos"
    fits = [_regress(report, "eye_gap") for report in moving]
    correlation = float(np.mean([value if abs(slope) >= _MIN_EYE_AMPLITUDE else 0.0 for value, slope in fits]))
    return _qualify(_grade_correlation(correlation), f"correlation {correlation:.2f}", len(moving), len(reports))


def _judge_head(reports: Sequence[VideoReport]) -> _Finding:
    """Judge the head by comparing the error of its rotation with the still error, in the videos in which it turns."""
    still_errors = {report: np.nanmean(report.curves["driver_rotation_deg"]) for report in reports}
    moving = [report for report in reports if still_errors[report] >= _MIN_STILL_ERROR_DEG]
    if not moving:
        return None, "it hardly turns in the driving videos"
    error = _average(moving, "relative_pose_deg")
    still_error = np.mean([still_errors[report] for report in moving])
    verdict = (
        "follows the driving video"
        if error <= _FOLLOWING_HEAD_ERROR * still_error
        else "partly follows the driving video"
    )
    if error >= _IGNORING_HEAD_ERROR * still_error:
        verdict = "does not follow the driving video"
    text = f"rotation error {error:.1f}°, where a motionless head scores {still_error:.1f}°"
    return _qualify(verdict, text, len(moving), len(reports))


def _judge_identity(reports: Sequence[VideoReport]) -> _Finding:
    """Judge the identity by counting the videos in which dlib does not recognise the portrait's person.

    The identity counts as kept only if there is no such video.
    """
    measures = (report.measures.get("identity_distance") for report in reports)
    distances = [measure.value for measure in measures if measure is not None and measure.value is not None]
    if not distances:
        return None, "identity_distance was not measured"
    num_lost = sum(distance > _MAX_IDENTITY_DISTANCE for distance in distances)
    verdict = f"is lost in {pluralize(num_lost, 'video')}" if num_lost else "is kept"
    text = f"mean distance {np.mean(distances):.2f}, where above {_MAX_IDENTITY_DISTANCE:g} means another person"
    return _qualify(verdict, text, len(distances), len(reports))


def _describe_lag(reports: Sequence[VideoReport]) -> str:
    """Return a clause if the results consistently lag or lead their driving videos, and otherwise ``""``.

    The metrics forgive such an offset. Only results whose lips follow count, and they must be at least half of all.
    """
    # An offset says how many frames later the driving video was read, so a result that lags has a negative one. A
    # result that ignores its driver has an arbitrary offset, so it is skipped.
    offsets = [
        measure.offset or 0
        for report in reports
        if ((measure := report.measures["lip_gap_correlation"]).value or 0) >= _FOLLOWING_CORRELATION
    ]
    if 2 * len(offsets) < len(reports):
        return ""
    offset = int(np.median(offsets))
    if not offset or np.mean(np.sign(offsets) == np.sign(offset)) < _MIN_LAGGING_FRACTION:
        return ""
    direction = "late" if offset < 0 else "early"
    return f"; however, the motion is {pluralize(abs(offset), 'frame')} {direction}, which the scores do not penalise"


def _grade_correlation(correlation: float) -> str:
    """Return the verdict on the lips or the eyes for their mean correlation with the driver's."""
    if correlation >= _FOLLOWING_CORRELATION:
        return "follow the driving video"
    return (
        "partly follow the driving video" if correlation >= _IGNORING_CORRELATION else "do not follow the driving video"
    )


def _qualify(verdict: str, text: str, num_measured: int, num_videos: int) -> _Finding:
    """Say on how many videos a figure rests if these are not all, and withhold the verdict if they are too few."""
    if num_measured < num_videos:
        text = f"in {pluralize(num_measured, 'video')}: {text}"
    return verdict if num_measured >= _MIN_VIDEOS else None, text


def _average(reports: Sequence[VideoReport], metric: str) -> float:
    """Return the mean of a metric over the reports that have a value for it."""
    return float(np.mean([value for report in reports if (value := report.measures[metric].value) is not None]))


def _measure_range(curve: np.ndarray) -> float:
    """Return the difference between a curve's extremes, ignoring its gaps."""
    return float(np.nanmax(curve) - np.nanmin(curve))


def _regress(report: VideoReport, curve: str) -> tuple[float, float]:
    """Return the correlation and the slope of a result's curve against the driver's.

    The slope is how far the result moves per unit of the driver's motion. Both values are 0 if either curve is flat, or
    if fewer than :data:`MIN_FRAMES` frames have a value in both.
    """
    curves = np.stack([report.curves[curve], report.curves[f"driver_{curve}"]])
    result, driver = curves[:, np.isfinite(curves).all(axis=0)]
    if len(result) < MIN_FRAMES or not np.ptp(result) * np.ptp(driver):
        return 0.0, 0.0
    correlation = float(np.corrcoef(result, driver)[0, 1])
    return correlation, correlation * float(result.std() / driver.std())
