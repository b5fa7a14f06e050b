"""Detect cuts from the tracked face, by finding changes between two frames that a single face cannot make.

A *leap* is such a jump in head pose, expression or head shape between two consecutive analysed frames. Motion blur also
makes lively faces leap, so a leap ends a shot only at a *break*, where the image changes more than it does nearby. The
change is compared over one frame, which finds cuts, and over 11 frames, which finds wipes and flashes. A *view* is a
tiny grey thumbnail of a frame, used for the second comparison.
"""

from collections.abc import Sequence

import cv2
import numpy as np

from faceloom.curation.character.config import ContinuityConfig
from faceloom.landmarks.angles import angular_speed_deg_s
from faceloom.landmarks.record import LandmarkRecord

VIEW_SHAPE = (18, 32)
"""The height and width of a view in px."""
_LASTING_FRAMES = 11
"""The number of frames over which a lasting change, such as a wipe or a flash, is measured."""


def shrink_thumbnail(grey: np.ndarray) -> np.ndarray:
    """Shrink a grey thumbnail (float32 ``[h, w]``) to uint8 ``[18, 32]``, which is small enough to keep for every frame."""
    return np.asarray(cv2.resize(grey, VIEW_SHAPE[::-1], interpolation=cv2.INTER_AREA)).round().astype(np.uint8)


def at_breaks(
    leapt: np.ndarray, change: np.ndarray, views: np.ndarray, cuts: Sequence[int], config: ContinuityConfig
) -> np.ndarray:
    """Return which leaps coincide with an unusually large change of the image, as bool ``[T]``.

    Args:
        leapt: Whether the face leaps in each frame, bool ``[T]``.
        change: The change of each frame from the previous one, ``[T]``, as measured by
            :func:`faceloom.curation.quality.quality.picture_change`. The first value is ignored.
        views: The result of :func:`shrink_thumbnail` for each frame, ``[T, 18, 32]``.
        cuts: The frames of the cuts that are already known. Their change says nothing about a leap nearby.
    """
    is_break = np.zeros(len(leapt), bool)
    for frame in np.flatnonzero(leapt):
        sudden_ratio, lasting_ratio = break_ratios(int(frame), change, views, cuts)
        is_break[frame] = sudden_ratio > config.min_sudden_ratio or lasting_ratio > config.min_lasting_ratio
    return is_break


def break_ratios(at: int, change: np.ndarray, views: np.ndarray, cuts: Sequence[int]) -> tuple[float, float]:
    """Measure how much more the image changes at one frame than around it.

    Args:
        at: The index of the frame.
        change: The change of each frame from the previous one, ``[T]``. The first value is ignored.
        views: The result of :func:`shrink_thumbnail` for each frame, ``[T, 18, 32]``.
        cuts: The frames of the cuts that are already known.

    Returns:
        The ratio for a sudden change within one frame, and the ratio for a lasting change over 11 frames. A ratio is 0
        if it cannot be measured. The second one is also 0 if the 11 frames contain a known cut.
    """
    nearby_changes = [change[i] for i in (at - 2, at - 1, at + 1, at + 2) if 0 < i < len(change)]
    start = at - (_LASTING_FRAMES + 1) // 2
    spans_known_cut = any(start < cut <= start + _LASTING_FRAMES for cut in cuts)
    return _divide_by_mean(change[at], nearby_changes), 0.0 if spans_known_cut else _measure_lasting_ratio(views, start)


def _measure_lasting_ratio(views: np.ndarray, start: int) -> float:
    """Return the image's change over the 11 frames from ``start``, as a multiple of its mean change over nearby spans.

    The result is 0 if the span does not fit into the frames.
    """
    # Compare with several spans, because a nodding head may happen to be back in its place after any single one.
    offsets = (side * (_LASTING_FRAMES + extra) for side in (-1, 1) for extra in range(6))
    nearby_changes = [
        change for offset in offsets if (change := _measure_span_change(views, start + offset)) is not None
    ]
    span_change = _measure_span_change(views, start)
    return 0.0 if span_change is None else _divide_by_mean(span_change, nearby_changes)


def _divide_by_mean(value: float, others: Sequence[float]) -> float:
    """Return ``value`` divided by the mean of ``others``.

    The result is 0 if ``others`` is empty. If their mean is 0, it is infinite for a positive value, and otherwise 0.
    """
    mean = float(np.mean(others)) if others else 0.0
    if mean == 0:
        return float("inf") if value > 0 and others else 0.0
    return float(value / mean)


def _measure_span_change(views: np.ndarray, start: int) -> float | None:
    """Return the mean absolute difference between view ``start`` and that 11 frames later, or None if one is missing."""
    if start < 0 or start + _LASTING_FRAMES >= len(views):
        return None
    return float(np.abs(views[start + _LASTING_FRAMES].astype(np.float32) - views[start]).mean())


def leaps(record: LandmarkRecord, metric: np.ndarray, rigid: np.ndarray, config: ContinuityConfig) -> np.ndarray:
    """Return for each frame whether the face jumps there from the previous frame, as bool ``[T]``.

    Args:
        metric: Some or all landmarks in canonical space, in cm, ``[T, P, 3]``.
        rigid: The indices among these P points of those that no expression moves, ``[B]``.
    """
    return find_large_movements(movements(record, metric, rigid), config)


def find_large_movements(moved: np.ndarray, config: ContinuityConfig) -> np.ndarray:
    """Return which movements are too large for a single face, as bool ``[...]``.

    Args:
        moved: Rows of the result of :func:`movements`, ``[..., 4]``.
    """
    turn_deg, expression_ratio, expression_step, shape_change_cm = np.moveaxis(moved, -1, 0)
    is_expression_leap = (expression_ratio > config.max_expression_ratio) & (
        expression_step > config.min_expression_leap
    )
    return np.asarray(
        (turn_deg > config.max_turn_deg) | is_expression_leap | (shape_change_cm > config.max_shape_leap_cm)
    )


def movements(record: LandmarkRecord, metric: np.ndarray, rigid: np.ndarray) -> np.ndarray:
    """Measure how the face changes from the previous frame to each frame.

    Args:
        record: The face's pose and blendshapes in each of T frames; NaN where it was not found.
        metric: Some or all landmarks in canonical space, in cm, ``[T, P, 3]``.
        rigid: The indices among these P points of those that no expression moves, ``[B]``.

    Returns:
        An array ``[T, 4]``. Its columns are the head's turn in degrees, the expression step as a multiple of the median
        step, the expression step itself (the summed change of the blendshapes), and the change of the head's shape in
        cm. A row is 0 unless both frames show the face.
    """
    # At a frame rate of 1, the speed in degrees per second is the turn in degrees per frame.
    turns_deg = angular_speed_deg_s(record.pose, 1.0)
    # Blendshape 0 is "neutral", which no expression changes.
    expression_steps = np.abs(np.diff(record.blendshapes[:, 1:], axis=0)).sum(axis=1)
    finite_steps = expression_steps[np.isfinite(expression_steps)]
    median_step = float(np.median(finite_steps)) if len(finite_steps) else 0.0
    with np.errstate(divide="ignore", invalid="ignore"):
        expression_ratios = expression_steps / median_step
    shape_changes_cm = np.linalg.norm(np.diff(metric[:, rigid], axis=0), axis=2).mean(axis=1)
    measurements = np.column_stack([turns_deg, expression_ratios, expression_steps, shape_changes_cm])
    return np.concatenate([np.zeros((1, 4)), np.where(np.isnan(measurements), 0.0, measurements)])
