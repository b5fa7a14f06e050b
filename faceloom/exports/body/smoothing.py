"""Turn skeletons that were detected in single frames into a steady sequence, without jitter or flickering points.

A point's visibility is decided with hysteresis. Its path is smoothed by a low-pass filter whose cutoff rises with the
point's speed. The filter sees the whole video, so nothing lags.

Skeletons have the 62 points of ``skeleton.py``, each with x and y in px and a confidence. An *observation* is the
skeleton detected in one frame; detection may skip frames.
"""

import numpy as np
import scipy

from faceloom.exports.body.skeleton import HANDS, HEAD, MIN_CONFIDENCE, NECK, POINTS, SHOULDERS, WRISTS
from faceloom.landmarks.runs import find_runs

_SURE_CONFIDENCE = 0.7
"""The confidence that a point must reach at least once during a run of frames to be shown in that run."""
_POSSIBLE_CONFIDENCE = 0.4
"""The confidence down to which a point stays visible, if it is sure at some time in the same run."""
_MAX_GAP_S = 0.25
"""Gaps in a point's visibility are filled up to this duration."""
_MIN_SHOWN_S = 0.25
"""A point that is visible for a shorter time is hidden, unless that time is the whole video."""
_EDGE_MARGIN = 0.02
"""How far a point may stray outside the image before it is hidden, as a fraction of the image's shorter side."""

_HEAD_HZ = 1.5
"""The filter's cutoff for a head point at rest."""
_HEAD_HZ_PER_SPEED = 20.0
"""How much a head point's cutoff rises for each face height per second of speed."""
_BODY_HZ = 0.7
"""The filter's cutoff for a body or hand point at rest."""
_BODY_HZ_PER_SPEED = 4.0
"""How much a body or hand point's cutoff rises for each face height per second of speed."""
_SPEED_HZ = 3.0
"""The cutoff of the first, rough pass, from which a point's speed is estimated."""


def smooth_skeleton(
    observations: np.ndarray, stride: int, num_frames: int, fps: float, face_px: float, size: tuple[int, int]
) -> np.ndarray:
    """Return a smoothed skeleton for every frame of a video, float32 ``[T, 62, 3]``.

    A point is either hidden and all zero, or inside the frame with a confidence of at least 0.5.

    Args:
        observations: The detected skeletons, ``[N, 62, 3]``.
        stride: The number of frames from one observation to the next. The first observation is of frame 0.
        num_frames: T, the number of frames in the video.
        fps: The video's frame rate.
        face_px: The height of the face, which is the unit of speed.
        size: The width and height of the frames.
    """
    points = np.zeros((num_frames, POINTS, 3))
    is_found = observations[..., 2] >= _POSSIBLE_CONFIDENCE
    is_shown = _decide_visibility(
        is_found & _is_inside_image(observations, size, _EDGE_MARGIN),
        (observations[..., 2] >= _SURE_CONFIDENCE) & _is_inside_image(observations, size, 0),
        fps / stride,
    )

    # Smooth each point separately, over each run of observations in which it is shown.
    for index in range(POINTS):
        rest_hz, hz_per_speed = (_HEAD_HZ, _HEAD_HZ_PER_SPEED) if index in HEAD else (_BODY_HZ, _BODY_HZ_PER_SPEED)
        for start, stop in find_runs(is_shown[:, index]):
            # Convert the run of observations to frames. It ends at its last observation, or at the end of the video if
            # no observation follows. Gaps that were filled have no usable position, so only found points are fitted.
            span = slice(start * stride, num_frames if stop == len(observations) else (stop - 1) * stride + 1)
            found_indices = start + np.flatnonzero(is_found[start:stop, index])
            frame_offsets = (found_indices - start) * stride
            observed_points = observations[found_indices, index]
            length = span.stop - span.start
            points[span, index, :2] = (
                _smooth_path(
                    frame_offsets, observed_points[:, :2] / face_px, length, stride, fps, rest_hz, hz_per_speed
                )
                * face_px
            )
            points[span, index, 2] = np.interp(
                np.arange(length), frame_offsets, observed_points[:, 2].clip(MIN_CONFIDENCE, 1)
            )

    # Where a hand is shown, the arm ends at the hand's own wrist.
    for hand, wrist in zip(HANDS, WRISTS, strict=True):
        has_hand = points[:, hand.start, 2] > 0
        points[has_hand, wrist] = points[has_hand, hand.start]
    return _finalise_points(points, points[..., 2] > 0, size)


def hide_outside_points(points: np.ndarray, size: tuple[int, int]) -> np.ndarray:
    """Return a float32 copy of ``points[T, 62, 3]`` in which points outside the image or of low confidence are zero.

    ``size`` is the image's width and height. A point that hovers at the edge would flicker, so it stays on the edge
    until it is clearly outside. The neck is placed between the shoulders again, and is hidden if either of them is.
    """
    is_shown = points[..., 2] >= MIN_CONFIDENCE
    return _finalise_points(
        points,
        _keep_confirmed_runs(
            is_shown & _is_inside_image(points, size, _EDGE_MARGIN), _is_inside_image(points, size, 0)
        ),
        size,
    )


def _finalise_points(points: np.ndarray, is_shown: np.ndarray, size: tuple[int, int]) -> np.ndarray:
    """Return a float32 copy of ``points[T, 62, 3]``, clamped to the image and zero where ``is_shown`` is False.

    The neck is placed between the shoulders, and is shown only if both of them are.
    """
    points = points.astype(np.float32)
    is_shown = is_shown.copy()
    points[..., :2] = points[..., :2].clip(0, np.subtract(size, 1))
    points[:, NECK] = points[:, SHOULDERS].mean(axis=1)
    is_shown[:, NECK] = is_shown[:, SHOULDERS].all(axis=1)
    points[~is_shown] = 0
    return points


def _is_inside_image(points: np.ndarray, size: tuple[int, int], margin: float) -> np.ndarray:
    """Return a mask of the points that lie inside the image, extended by ``margin`` times its shorter side."""
    margin_px = margin * min(size)
    return np.asarray(((points[..., :2] >= -margin_px) & (points[..., :2] < np.add(size, margin_px))).all(axis=-1))


def _decide_visibility(is_possible: np.ndarray, is_sure: np.ndarray, observations_per_s: float) -> np.ndarray:
    """Return in which observations each point is shown, ``[N, 62]``.

    Starting from ``is_possible``, short gaps are filled and short appearances are removed. Of the remaining runs, those
    in which ``is_sure`` is true at least once are kept.
    """
    is_shown = is_possible.copy()
    for column in is_shown.T:
        for start, stop in find_runs(~column):
            if start > 0 and stop < len(column) and stop - start <= _MAX_GAP_S * observations_per_s:
                column[start:stop] = True
        for start, stop in find_runs(column):
            if stop - start < min(_MIN_SHOWN_S * observations_per_s, len(column)):
                column[start:stop] = False
    return _keep_confirmed_runs(is_shown, is_sure)


def _keep_confirmed_runs(is_possible: np.ndarray, is_sure: np.ndarray) -> np.ndarray:
    """Keep the runs of True in each column of ``is_possible[N, P]`` in which ``is_sure[N, P]`` is ever true."""
    is_kept = np.zeros_like(is_possible)
    for index, column in enumerate(is_possible.T):
        for start, stop in find_runs(column):
            is_kept[start:stop, index] = is_sure[start:stop, index].any()
    return is_kept


def _smooth_path(
    observed_frames: np.ndarray,
    positions: np.ndarray,
    num_frames: int,
    stride: int,
    fps: float,
    rest_hz: float,
    hz_per_speed: float,
) -> np.ndarray:
    """Fit a smooth path ``[num_frames, 2]`` to the observed positions of one point. Slow motion is smoothed more.

    Fewer than three positions are only interpolated linearly.

    Args:
        observed_frames: The frame index of each position, ``[N]``.
        positions: The point's positions, ``[N, 2]``, in face heights.
        num_frames: The length of the path.
        stride: The number of frames that one observation stands for, which is its weight.
        fps: The frame rate.
        rest_hz: The filter's cutoff at rest.
        hz_per_speed: How much the cutoff rises for each face height per second of speed.
    """
    if len(observed_frames) < 3:
        return np.column_stack([np.interp(np.arange(num_frames), observed_frames, axis) for axis in positions.T])
    weights = np.zeros(num_frames)
    values = np.zeros((num_frames, 2))
    weights[observed_frames] = stride
    values[observed_frames] = positions
    rough_path = _apply_whittaker_smoother(values, weights, np.full(num_frames - 2, _SPEED_HZ / fps))
    speed = np.linalg.norm(rough_path[2:] - rough_path[:-2], axis=1) * fps / 2
    # A turning point is slow, but part of the motion.
    speed = scipy.ndimage.maximum_filter1d(speed, 2 * round(0.1 * fps) + 1)
    return _apply_whittaker_smoother(values, weights, (rest_hz + hz_per_speed * speed) / fps)


def _apply_whittaker_smoother(values: np.ndarray, weights: np.ndarray, cutoff: np.ndarray) -> np.ndarray:
    """Smooth ``values[T, 2]`` by weighted least squares with a penalty on acceleration (Whittaker 1923).

    Args:
        values: The positions to smooth.
        weights: The weight of each frame, ``[T]``. Frames of weight 0 are interpolated.
        cutoff: For each inner frame, the frequency whose amplitude is halved, ``[T - 2]``, in cycles per frame.
    """
    # With a penalty λ, the gain at the angular frequency ω is about 1 / (1 + λω⁴), which is one half where λ = ω⁻⁴.
    stiffness = (2 * np.pi * np.minimum(cutoff, 1)) ** -4.0

    # Solve (W + Dᵀ Λ D) x = W · values, where D takes second differences [1, -2, 1], and W and Λ are the diagonal
    # matrices of weights and penalties. ``bands`` holds that matrix's main diagonal and the two below it.
    bands = np.zeros((3, len(values)))
    bands[0] = weights + np.convolve(stiffness, [1, 4, 1])
    bands[1, :-1] = np.convolve(stiffness, [-2, -2])
    bands[2, :-2] = stiffness
    return np.asarray(scipy.linalg.solveh_banded(bands, values * weights[:, None], lower=True))
