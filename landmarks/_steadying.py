"""Makes a steady skeleton of the points that were found in single frames. It sees the whole clip, so nothing lags."""

import numpy as np
import scipy

from faceloom.landmarks._skeleton import HANDS, HEAD, MIN_CONFIDENCE, NECK, POINTS, SHOULDERS, WRISTS

_SURE, _POSSIBLE = 0.7, 0.4  # a point is shown while it is possible, if it is sure at some time in between
_MAX_GAP_S = 0.25
_MIN_SHOWN_S = 0.25
_EDGE = 0.02  # of the picture's shorter side: how far a point may stray outside before it is hidden

# The filter passes slower motion than this at rest, and more for each face per second of speed.
_HEAD_HZ = 1.5
_HEAD_HZ_PER_SPEED = 20.0
_BODY_HZ = 0.7
_BODY_HZ_PER_SPEED = 4.0
_SPEED_HZ = 3.0


def smooth_skeleton(
    looks: np.ndarray, every: int, frames: int, fps: float, face_px: float, size: tuple[int, int]
) -> np.ndarray:
    """The skeleton in each of ``frames`` frames, float32 ``[T, 62, 3]``, from ``looks[N, 62, 3]`` at every ``every``-th.

    ``face_px`` is the height of the face, and ``size`` the width and height of the frames. A point is either hidden, and all
    zero, or inside the frame with a confidence of at least 0.5.
    """
    points = np.zeros((frames, POINTS, 3))
    found = looks[..., 2] >= _POSSIBLE
    shown = _shown(found & _within(looks, size, _EDGE), (looks[..., 2] >= _SURE) & _within(looks, size, 0), fps / every)
    for index in range(POINTS):
        hz = (_HEAD_HZ, _HEAD_HZ_PER_SPEED) if index in HEAD else (_BODY_HZ, _BODY_HZ_PER_SPEED)
        for first, end in find_true_runs(shown[:, index]):
            span = slice(first * every, frames if end == len(looks) else (end - 1) * every + 1)
            known = first + np.flatnonzero(found[first:end, index])
            at = (known - first) * every
            values = looks[known, index]
            length = span.stop - span.start
            points[span, index, :2] = _smooth(at, values[:, :2] / face_px, length, every, fps, *hz) * face_px
            points[span, index, 2] = np.interp(np.arange(length), at, values[:, 2].clip(MIN_CONFIDENCE, 1))
    for hand, wrist in zip(HANDS, WRISTS, strict=True):
        joined = points[:, hand.start, 2] > 0
        points[joined, wrist] = points[joined, hand.start]
    return _finished(points, points[..., 2] > 0, size)


def hide_outside_points(points: np.ndarray, size: tuple[int, int]) -> np.ndarray:
    """Hide those of ``points[T, 62, 3]`` that are outside a picture of ``size``. Returns float32.

    A point that hovers at the edge would flicker, so it stays on the edge until it is clearly outside.
    """
    shown = points[..., 2] >= MIN_CONFIDENCE
    return _finished(points, _runs_with(shown & _within(points, size, _EDGE), _within(points, size, 0)), size)


def _finished(points: np.ndarray, shown: np.ndarray, size: tuple[int, int]) -> np.ndarray:
    points = points.astype(np.float32)
    shown = shown.copy()
    points[..., :2] = points[..., :2].clip(0, np.subtract(size, 1))
    points[:, NECK], shown[:, NECK] = points[:, SHOULDERS].mean(axis=1), shown[:, SHOULDERS].all(axis=1)
    points[~shown] = 0
    return points


def _within(points: np.ndarray, size: tuple[int, int], margin: float) -> np.ndarray:
    reach = margin * min(size)
    return np.asarray(((points[..., :2] >= -reach) & (points[..., :2] < np.add(size, reach))).all(axis=-1))


def _shown(possible: np.ndarray, sure: np.ndarray, rate: float) -> np.ndarray:
    """In which looks ``[N, 62]`` each point is shown: without short gaps, and never for just a moment."""
    shown = possible.copy()
    for column in shown.T:
        for first, end in find_true_runs(~column):
            if first > 0 and end < len(column) and end - first <= _MAX_GAP_S * rate:
                column[first:end] = True
        for first, end in find_true_runs(column):
            if end - first < min(_MIN_SHOWN_S * rate, len(column)):
                column[first:end] = False
    return _runs_with(shown, sure)


def _runs_with(possible: np.ndarray, sure: np.ndarray) -> np.ndarray:
    """The runs in each column of ``possible[N, P]`` in which ``sure[N, P]`` is true at least once."""
    kept = np.zeros_like(possible)
    for index, column in enumerate(possible.T):
        for first, end in find_true_runs(column):
            kept[first:end, index] = sure[first:end, index].any()
    return kept


def find_true_runs(flags: np.ndarray) -> list[list[int]]:
    """The first index and the end of each run of True."""
    return list(np.flatnonzero(np.diff(flags, prepend=False, append=False)).reshape(-1, 2).tolist())


def _smooth(
    at: np.ndarray, places: np.ndarray, frames: int, every: int, fps: float, rest_hz: float, hz_per_speed: float
) -> np.ndarray:
    """A path ``[frames, 2]`` near ``places[N, 2]``, in faces, at the frames ``at[N]``. The slower it is, the stiffer."""
    if len(at) < 3:
        return np.column_stack([np.interp(np.arange(frames), at, axis) for axis in places.T])
    weights = np.zeros(frames)
    values = np.zeros((frames, 2))
    weights[at] = every
    values[at] = places
    rough = _whittaker(values, weights, np.full(frames - 2, _SPEED_HZ / fps))
    speed = np.linalg.norm(rough[2:] - rough[:-2], axis=1) * fps / 2
    speed = scipy.ndimage.maximum_filter1d(speed, 2 * round(0.1 * fps) + 1)  # a turning point is part of the motion
    return _whittaker(values, weights, (rest_hz + hz_per_speed * speed) / fps)


def _whittaker(values: np.ndarray, weights: np.ndarray, cutoff: np.ndarray) -> np.ndarray:
    """Least squares with a penalty on acceleration (Whittaker 1923), which halves ``cutoff[T - 2]`` cycles per frame."""
    stiffness = (2 * np.pi * np.minimum(cutoff, 1)) ** -4.0
    bands = np.zeros((3, len(values)))
    bands[0] = weights + np.convolve(stiffness, [1, 4, 1])
    bands[1, :-1] = np.convolve(stiffness, [-2, -2])
    bands[2, :-2] = stiffness
    return np.asarray(scipy.linalg.solveh_banded(bands, values * weights[:, None], lower=True))
