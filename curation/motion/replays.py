"""Find footage that is replayed within one shot: forwards in a short loop, or backwards in a boomerang.

A nod also retraces its path, so three signals must agree: where the pixels change, how the image moves, and how the
face moves. Each source frame is described by one unit vector per signal, and the similarity of two frames is the mean
of the three dot products.

A loop shows as high similarity between frames at a constant lag. A boomerang shows as a *turn*: a moment after which
the frames match those before it in reverse order, with their motion negated.

The *analysed* frames are the T frames that have landmarks and thumbnails, which are sampled from the N source frames.
Pixel changes are known for every source frame, in a grid of *cells*.
"""

from collections.abc import Iterator

import cv2
import numpy as np

from faceloom.curation.frames.changes import FrameChanges
from faceloom.landmarks.landmarker import Box
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.runs import find_runs

_TURN_TESTS = (2.0, 0.58), (1.0, 0.68), (0.5, 0.8)
"""The tests for a turn. Each has the seconds that are compared on either side, and the minimum mean similarity."""
_FURTHER_TURN_FACTOR = 0.85
"""Once one turn is certain, this fraction of the minimum similarity suffices for other turns.

They might otherwise be missed, because at a calm moment the signals hold little but noise.
"""
_LOOP_S = 2.0
"""The duration in seconds over which the similarity is averaged to detect a loop."""
_MIN_LOOP_SIMILARITY = 0.76
"""The minimum mean similarity between a loop's frames and those one period earlier."""
_LOOP_PERIOD_RANGE_S = 0.4, 8.0
"""The shortest and longest period of a loop. What repeats later is in another sample, and is found as a duplicate."""
_MIN_REVERSAL_SIMILARITY = 0.3
"""The reversed part of a boomerang lasts until the mean similarity over one second falls below this."""
_MOTION_STEP_S = 0.16
"""The interval in seconds over which motion is measured."""
_BASELINE_S = 0.6
"""The duration in seconds of the moving average that gives a cell's usual change."""
_BODY_MARGINS = np.array([-0.5, -0.4, 0.5, 0.8])
"""The offsets from the face's box to the area whose change is compared: x0, y0, x1, y1 in face widths and heights."""
_NOISE_FLOOR = 0.003
"""This is added to divisors, so that normalising does not amplify noise."""


def find_replays(
    changes: FrameChanges, times_s: np.ndarray, record: LandmarkRecord, faces: np.ndarray, views: np.ndarray
) -> np.ndarray:
    """Return for each analysed frame when the same footage was last shown.

    Args:
        changes: The differences between consecutive source frames.
        times_s: The times of the analysed frames, ``[T]``.
        record: The face's landmarks in these frames.
        faces: The face's boxes in source px, ``[T, 4]``.
        views: Tiny grey thumbnails of the frames, ``[T, h, w]``.

    Returns:
        Times in seconds, ``[T]``. A value is ``-inf`` if the frame is new, and ``inf`` in the reversed part of a
        boomerang.
    """
    changes = changes.between(times_s[0], times_s[-1])
    has_face = record.found
    fps = changes.fps
    num_frames = len(changes.times_s)
    if has_face.sum() < 2 or fps * _MOTION_STEP_S < 1:
        return np.full(len(times_s), -np.inf)

    # Describe each source frame. Playing backwards negates the motion, but does not alter where the pixels change.
    midpoints_s = changes.times_s - 0.5 / fps

    # The face's state is its blendshapes, and the last two columns of its pose matrix: the direction that it faces, and
    # its position. Repeating these six values three times gives them more weight against the 52 blendshapes.
    face_state = np.hstack([np.sqrt(record.blendshapes), np.tile(record.pose[:, :3, 2:].reshape(-1, 6), 3)])
    face_motion, image_motion = (
        _differentiate(signal[has_face], times_s[has_face], midpoints_s) for signal in (face_state, views)
    )
    motion = np.hstack(
        [
            _normalise_rows(face_motion / (np.abs(face_motion).mean(axis=0) + _NOISE_FLOOR)),
            _normalise_rows(image_motion),
        ]
    )
    change_pattern = _locate_change(changes, np.median(faces[has_face], axis=0))
    forward = np.hstack([change_pattern, motion])
    backward = np.hstack([change_pattern, -motion])

    # Find loops. Shorter lags come last, so that the most recent showing overwrites the others.
    shown_s = np.full(num_frames, -np.inf)
    frames_per_s = round(fps)
    step = round(_MOTION_STEP_S * fps)  # the frames in between have nearly the same vectors
    num_loop_steps = round(_LOOP_S * fps / step)
    for lag in reversed(
        range(round(_LOOP_PERIOD_RANGE_S[0] * fps), min(round(_LOOP_PERIOD_RANGE_S[1] * fps), num_frames))
    ):
        for start, stop in find_runs(
            _moving_average(_compare(forward[lag::step], forward[::step]), num_loop_steps) >= _MIN_LOOP_SIMILARITY
        ):
            # Convert the run of moving averages back to source frames. Each average covers ``num_loop_steps`` steps.
            repeated = slice(start * step, (stop + num_loop_steps - 1) * step)
            shown_s[lag:][repeated] = changes.times_s[:-lag][repeated]

    # Find the turns of a boomerang, and mark the frames after each for as long as they mirror those before it.
    is_reversed = np.zeros(num_frames, bool)
    is_boomerang = any(_find_turns(forward, backward, fps))
    for before, after in set(_find_turns(forward, backward, fps, _FURTHER_TURN_FACTOR)) if is_boomerang else ():
        similarity = _compare(forward[after:], backward[before::-1])
        ends = np.flatnonzero(_moving_average(similarity, frames_per_s) < _MIN_REVERSAL_SIMILARITY)
        is_reversed[after : after + (ends[0] + frames_per_s // 2 if len(ends) else len(similarity))] = True
    return np.where(is_reversed, np.inf, shown_s)[changes.times_s.searchsorted(times_s)]


def _find_turns(
    forward: np.ndarray, backward: np.ndarray, fps: float, threshold_factor: float = 1.0
) -> Iterator[tuple[int, int]]:
    """Yield the indices of the frames before and after each turn of a boomerang, possibly more than once.

    The two indices are equal if the last image is shown twice at the turn.

    Args:
        forward: The descriptor of each source frame, ``[N, D]``.
        backward: The descriptors with their motion negated.
        threshold_factor: The factor on the minimum similarities in :data:`_TURN_TESTS`.
    """
    for reach_s, min_similarity in _TURN_TESTS:
        reach = round(reach_s * fps)

        # A descriptor describes the change from the previous frame. So ``gap`` is 0 if the last image is shown twice at
        # the turn, and 1 if it is shown once. For all positions at once, compare the frame ``step`` after the turn with
        # the one ``step`` before it. Steps start at the interval over which motion is measured, and are about 1/15 s
        # apart.
        for gap in (0, 1) if (num_positions := len(forward) - 2 * reach) > 0 else ():
            steps = range(round(_MOTION_STEP_S * fps), reach, max(1, round(fps / 15)))
            similarities = [
                _compare(forward[reach + gap + step :][:num_positions], backward[reach - step :]) for step in steps
            ]
            yield from (
                (frame, frame + gap)
                for frame in (
                    reach + np.flatnonzero(np.mean(similarities, axis=0) >= threshold_factor * min_similarity)
                ).tolist()
            )


def _locate_change(changes: FrameChanges, face: np.ndarray) -> np.ndarray:
    """Return unit vectors ``[N, cells]`` that say which cells around ``face`` change more than usual in each frame."""
    cells = changes.change[:, *changes.box_to_cells(Box(*face + np.tile(face[2:] - face[:2], 2) * _BODY_MARGINS))]
    # Smooth over time and normalise each frame, because an encoder gives frames more or fewer bits in a cycle, which is
    # not a loop.
    pattern = _normalise_rows(cv2.blur(np.sqrt(cells.reshape(len(cells), -1), dtype=np.float32), (1, 3)), 1.0)
    return _normalise_rows(pattern - cv2.blur(pattern, (1, int(_BASELINE_S * changes.fps) | 1)))


def _differentiate(values: np.ndarray, times_s: np.ndarray, query_times_s: np.ndarray) -> np.ndarray:
    """Return the change of ``values[T, ...]`` over :data:`_MOTION_STEP_S` around each query time, as ``[N, D]``.

    The values are given at ``times_s`` ``[T]``, and are interpolated linearly.
    """
    values = values.reshape(len(values), -1).astype(np.float32)
    positions = np.interp(
        [query_times_s - _MOTION_STEP_S / 2, query_times_s + _MOTION_STEP_S / 2], times_s, np.arange(len(values))
    )
    indices = np.minimum(positions.astype(int), len(values) - 2)
    before, after = (
        values[indices] + (positions - indices).astype(np.float32)[..., None] * np.diff(values, axis=0)[indices]
    )
    return np.asarray(after - before)


def _normalise_rows(rows: np.ndarray, noise: float = _NOISE_FLOOR) -> np.ndarray:
    """Scale each row to nearly unit length. Rows that are not much longer than ``noise`` stay shorter."""
    return np.asarray(rows / (np.linalg.norm(rows, axis=1, keepdims=True) + noise))


def _compare(a: np.ndarray, b: np.ndarray) -> np.ndarray:
    """Return the similarity, from -1 to 1, of each pair of corresponding rows, up to the length of the shorter array.

    Each row consists of three unit vectors.
    """
    return np.asarray(np.einsum("ij,ij->i", a[: len(b)], b[: len(a)]) / 3)


def _moving_average(values: np.ndarray, length: int) -> np.ndarray:
    """Return the mean of each run of ``length`` consecutive values."""
    sums = np.concatenate([np.zeros(1), values], dtype=np.float64).cumsum()
    return np.asarray((sums[length:] - sums[:-length]) / length)
