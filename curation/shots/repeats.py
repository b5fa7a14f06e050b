"""Detect repeated frames and freezes, and estimate how many distinct frames per second a video has.

A source with a low frame rate can hide in a file with a high one, as when a 15 fps webcam is recorded at 30 fps. Real
motion fades in and out, whereas a repeat shows as a sudden dip in the change between frames. An animated sticker has a frame
rate of its own, so a dip counts only if most of the moving area shows it.
"""

from dataclasses import dataclass
from itertools import pairwise
from math import inf

import cv2
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from faceloom.curation.frames.changes import FrameChanges, to_grey_levels
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.runs import find_runs

_ACTIVE_CELL_FRACTION = 0.05
"""Motion is measured in this fraction of the cells, namely those that change most."""
_MIN_ACTIVE_CELLS = 3
"""The minimum number of cells in which motion is measured."""
_MAX_REPEAT_S = 0.25
"""An image that is held for longer than this is a pause or a still, and says nothing about the frame rate."""
_MAX_REPEAT_CHANGE_FRACTION = 0.25
"""A repeat changes by less than this fraction of the distinct frames on both sides. It is compressed again, so its
change is seldom 0.
"""
_MIN_MOTION_LEVELS = 1.0
"""The change, in grey levels, below which repeats cannot be told from distinct frames."""
_MIN_CELL_MOTION_LEVELS = 0.5
"""A cell counts as moving if its mean change reaches this many grey levels."""
_MAX_PAUSED_CHANGE_FRACTION = 0.3
"""A cell pauses in some frames if it changes by less than this fraction of its change in the others."""
_MIN_UNPAUSED_CHANGE_FRACTION = 0.5
"""A cell keeps moving in some frames if it changes by at least this fraction of its change in the others."""
_OVERLAY_CELL_FRACTION = 1 / 3
"""This fraction of the moving cells, those that change most, is skipped to see the frame rate behind an overlay."""
_MIN_AREA_BEHIND_OVERLAY = 4
"""Repeats behind an overlay count only if the area that pauses is this many times as large as the one that keeps moving.
Otherwise, the moving area may be the subject, beside something slow.
"""
_MIN_OBSERVATIONS = 6
"""The minimum number of frames, or of runs of repeats, on which a conclusion is based."""
_MAX_CYCLE_FRAMES = 12
"""The longest cycle that is searched for. A frame-rate conversion repeats the same positions in each cycle, such as 7
of every 12 frames from 10 to 24 fps.
"""
_MIN_CYCLE_REPEAT_FRACTION = 0.7
"""A position in a cycle counts as repeated if this fraction of its frames are repeats. Two thirds would be too low,
because 10 distinct frames in 30 would then fit any cycle.
"""
_CHANCE_REPEAT_FRACTION = 0.1
"""The fraction of frames that may look like repeats by chance in quick, jerky motion."""
_MIN_FREEZE_S = 0.3
"""The shortest standstill that counts as a freeze."""
_MAX_FREEZE_LEVELS = 0.25
"""The largest median change during a freeze, in grey levels."""
_MIN_FREEZE_EDGE_LEVELS = 2.0
"""A freeze is sudden if the change at one of its ends reaches this many grey levels."""
_MIN_JUMP_LEVELS = 10.0
"""A freeze is also sudden if a jump of this many grey levels follows shortly after it."""
_JUMP_SEARCH_FRAMES = 4
"""How many frames after a freeze are searched for that jump. An encoder disturbs the last frozen frames before a jump,
so the freeze seems to end early.
"""
_MIN_ORIGINAL_FPS = 10
"""The lowest original frame rate that :meth:`FrameRepeats.measure` looks for."""
_CONTEXT_S = 2.0
"""How much time on each side of a frame is used to judge whether the frame rate was raised there."""
_MIN_REPEAT_FRACTION = 0.12
"""The minimum fraction of repeats among the moving frames for the frame rate to count as raised."""


@dataclass(frozen=True)
class FrameRepeats:
    """The source frames that only repeat an earlier image, because the frame rate was raised.

    Attributes:
        first: For each frame, the index of the frame that first showed its image, ``[N]``.
        new_share: For each frame, the fraction of distinct frames around it, ``[N]``.
    """

    first: np.ndarray
    new_share: np.ndarray

    @classmethod
    def assume_new(cls, changes: FrameChanges) -> "FrameRepeats":
        """Return a result in which no frame is a repeat."""
        return cls(np.arange(len(changes.times_s)), np.ones(len(changes.times_s)))

    @classmethod
    def measure(cls, changes: FrameChanges, picture: Region) -> "FrameRepeats":
        """Find the repeated frames within the region ``picture``, which is in source pixels.

        Isolated repeats are ignored, because a flash or a blink also holds still for a moment.
        """
        x, y, width, height = picture
        cells = changes.change[:, *changes.box_to_cells(Box(x, y, x + width, y + height))].reshape(
            len(changes.times_s), -1
        )
        num_active_cells = min(cells.shape[1], max(_MIN_ACTIVE_CELLS, round(_ACTIVE_CELL_FRACTION * cells.shape[1])))
        motion = to_grey_levels(np.sort(cells, kind="stable")[:, -num_active_cells:]).mean(axis=1)

        # At the lowest original rate, each image is followed by this many repeats.
        is_repeat, is_moving = _detect_repeats(motion, max(1, round(changes.fps / _MIN_ORIGINAL_FPS) - 1))

        # Around each frame, count the moving frames, the repeats among them, and the separate runs of repeats.
        indicators = np.column_stack(
            [is_moving, is_moving & is_repeat, is_moving & is_repeat & ~np.roll(is_repeat, 1)]
        ).astype(np.float32)
        kernel_size = 1, 2 * round(_CONTEXT_S * changes.fps) + 1
        num_moving, num_repeats, num_runs = cv2.boxFilter(
            indicators, -1, kernel_size, normalize=False, borderType=cv2.BORDER_CONSTANT
        ).T
        is_raised = (num_runs >= _MIN_OBSERVATIONS) & (num_repeats >= _MIN_REPEAT_FRACTION * num_moving)

        if not _is_pause_widespread(cells, is_repeat, is_raised & is_moving):
            return cls.assume_new(changes)

        # Repeats get 0 and other frames their own index, so the running maximum is the latest frame with a new image.
        first = np.maximum.accumulate(np.where(is_repeat & is_raised, 0, np.arange(len(is_repeat))))
        return cls(first, 1 - is_raised * num_repeats / np.maximum(num_moving, 1).astype(np.float64))

    @property
    def is_new(self) -> np.ndarray:
        """Whether each frame shows a new image, as bool ``[N]``."""
        return np.asarray(self.first == np.arange(len(self.first)))


def repeated_frame_fraction(pictures_per_s: float, fps: float) -> float:
    """Return the fraction of frames that repeat the previous one when a source is shown at ``fps``.

    Args:
        pictures_per_s: The number of distinct frames per second in the source.
    """
    return max(0.0, 1 - pictures_per_s / fps)


def estimate_unique_fps(
    changes: FrameChanges, part: Box | None = None, span_s: tuple[float, float] = (-inf, inf)
) -> float:
    """Estimate the number of distinct frames per second. The result is infinite if there is only one frame.

    Repeats are only counted where there is motion, so a still image has none. If parts of the image have different
    rates, as a person and an animated sticker do, the result is that of the larger moving area.

    Args:
        part: Examine only this box, in source pixels.
        span_s: Examine only the frames between these two times, including both ends.
    """
    start = changes.times_s.searchsorted(span_s[0])
    stop = changes.times_s.searchsorted(span_s[1], "right")
    times_s = changes.times_s[start:stop]
    if times_s[-1] <= times_s[0]:
        return inf
    frames_per_s = (len(times_s) - 1) / float(times_s[-1] - times_s[0])
    cells = changes.change[start + 1 : stop, *(() if part is None else changes.box_to_cells(part))]
    cells = cells.reshape(len(cells), -1)
    max_run_frames = max(1, round(_MAX_REPEAT_S * frames_per_s))
    busiest, behind_overlay = _choose_probe_cells(cells)
    fraction = max(
        _estimate_repeat_fraction(cells, busiest, max_run_frames, 1),
        _estimate_repeat_fraction(cells, behind_overlay, max_run_frames, _MIN_AREA_BEHIND_OVERLAY),
    )
    return frames_per_s * (1 - fraction)


def measure_freezes_s(changes: FrameChanges, times_s: np.ndarray, faces: np.ndarray) -> np.ndarray:
    """Return the duration of the freeze that each analysed frame is part of, ``[T]``, or 0 where the face is not frozen.

    A freeze starts or ends abruptly. A person who keeps still comes to rest slowly, and does not count as frozen.

    Args:
        times_s: The times of the analysed frames, ``[T]``.
        faces: The face box in each analysed frame, ``[T, 4]``, in source pixels. Where it is NaN, the whole frame is
            used.
    """
    changes = changes.between(times_s[0], times_s[-1])

    # A frame's motion is the largest change of any cell on the face. NaN fails the comparison with infinity.
    cells = [changes.box_to_cells(Box(*face)) if face[0] < inf else np.s_[:, :] for face in faces.tolist()]
    changes_with_indices = zip(changes.change, times_s.searchsorted(changes.times_s), strict=True)
    motion = to_grey_levels(np.array([change[cells[face_index]].max() for change, face_index in changes_with_indices]))

    still_runs = find_runs(motion <= _MIN_MOTION_LEVELS)
    # A key frame changes even a frozen image, so also try joining runs that a single frame separates.
    still_runs += [
        (start, stop) for (start, key_frame), (next_start, stop) in pairwise(still_runs) if next_start == key_frame + 1
    ]

    # Start with how long each frame is shown, because a file with a variable frame rate has no frames during a freeze.
    edges_s = np.append(changes.times_s, times_s[-1])
    freeze_s = np.diff(edges_s)
    for start, stop in still_runs:
        # The frozen image first appeared one frame before the run. The changes at the ends are those just outside the
        # run.
        seconds = edges_s[stop] - edges_s[max(start - 1, 0)]
        end_changes = motion[max(start - 1, 0) : stop + 1][[0, -1]]
        is_sudden = (
            end_changes.max() >= _MIN_FREEZE_EDGE_LEVELS
            or motion[stop : stop + _JUMP_SEARCH_FRAMES].max(initial=0) >= _MIN_JUMP_LEVELS
        )
        if seconds >= _MIN_FREEZE_S and np.median(motion[start:stop]) <= _MAX_FREEZE_LEVELS and is_sudden:
            freeze_s[start:stop] = np.maximum(freeze_s[start:stop], seconds)
    return np.where(freeze_s >= _MIN_FREEZE_S, freeze_s, 0)[changes.times_s.searchsorted(times_s)]


def _choose_probe_cells(cells: np.ndarray) -> list[np.ndarray]:
    """Return the indices of two sets of cells in which to look for repeats, given the changes ``[N, K]`` of K cells.

    The first set changes most, so its repeats stand out best from noise. But an animated overlay often changes more
    than anything else, so the second set is chosen after skipping such cells.
    """
    total_change = cells.sum(axis=0)
    num_active_cells = max(_MIN_ACTIVE_CELLS, round(_ACTIVE_CELL_FRACTION * total_change.size))
    num_moving_cells = np.count_nonzero(to_grey_levels(total_change) >= _MIN_CELL_MOTION_LEVELS * len(cells))
    order = np.argsort(total_change, kind="stable")
    num_skipped = int(_OVERLAY_CELL_FRACTION * num_moving_cells)
    return [order[-num_active_cells:], order[: len(order) - num_skipped][-num_active_cells:]]


def _is_pause_widespread(cells: np.ndarray, is_repeat: np.ndarray, is_judged: np.ndarray, min_ratio: int = 1) -> bool:
    """Return whether enough of the moving cells pause in the suspected repeats. It is False without repeats.

    Args:
        cells: The stored changes of K cells, ``[N, K]``.
        is_repeat: The suspected repeats, bool ``[N]``.
        is_judged: The frames whose repeats are considered, bool ``[N]``.
        min_ratio: How many cells must pause for each one that keeps moving.
    """
    # Compare with the adjacent frames only, because a long standstill would make every cell seem calm.
    is_counted = is_judged & is_repeat
    repeats = cells[is_counted]
    new_frames = cells[~is_repeat & (np.roll(is_counted, 1) | np.roll(is_counted, -1))]
    if not (len(repeats) and len(new_frames)):
        return False
    in_repeats = to_grey_levels(repeats.mean(axis=0))
    in_new = to_grey_levels(new_frames.mean(axis=0))

    # Cells that are still, or lie between the two fractions, have no say, because compression noise would decide.
    pauses = (in_new >= _MIN_MOTION_LEVELS) & (in_repeats < _MAX_PAUSED_CHANGE_FRACTION * in_new)
    is_moving = np.minimum(in_repeats, in_new) >= _MIN_CELL_MOTION_LEVELS
    keeps_moving = is_moving & (in_repeats >= _MIN_UNPAUSED_CHANGE_FRACTION * in_new)
    return bool(pauses.sum() >= min_ratio * keeps_moving.sum())


def _estimate_repeat_fraction(cells: np.ndarray, probe: np.ndarray, max_run_frames: int, min_ratio: int) -> float:
    """Estimate the fraction of repeats among the frames that have motion on both sides.

    Args:
        cells: The stored changes of K cells, ``[N, K]``.
        probe: The indices of the cells in which to look for repeats.
        max_run_frames: The maximum number of consecutive repeats.
        min_ratio: The result is 0 unless this many cells pause in the repeats for each one that keeps moving.
    """
    is_repeat, is_moving = _detect_repeats(to_grey_levels(cells[:, probe]).mean(axis=1), max_run_frames)
    if is_moving.sum() < _MIN_OBSERVATIONS or not _is_pause_widespread(cells, is_repeat, is_moving, min_ratio):
        return 0.0

    # Take the larger of two estimates: the observed fraction less what chance explains, and that of a regular cycle.
    return max(
        0.0,
        float(is_repeat[is_moving].mean()) - _CHANCE_REPEAT_FRACTION,
        _estimate_cyclic_repeat_fraction(np.flatnonzero(is_moving), is_repeat[is_moving]),
    )


def _detect_repeats(motion: np.ndarray, max_run_frames: int) -> tuple[np.ndarray, np.ndarray]:
    """Find the frames that look like repeats. Real motion fades in and out, whereas repeats start and end abruptly.

    Args:
        motion: The change of each frame in grey levels, ``[N]``.
        max_run_frames: The maximum number of consecutive repeats.

    Returns:
        Two bool arrays ``[N]``: whether each frame looks like a repeat, and whether it has motion within that many
        frames on both sides.
    """
    # With this padding, entry i of `nearby_max` covers the frames just before frame i, and entry i + `max_run_frames` +
    # 1 covers those just after it.
    padded = np.pad(motion, max_run_frames)
    nearby_max = sliding_window_view(padded, max_run_frames).max(axis=1)
    is_moving = np.minimum(nearby_max[: len(motion)], nearby_max[max_run_frames + 1 :]) >= _MIN_MOTION_LEVELS
    is_repeat = np.zeros(len(motion), bool)

    # A run of any allowed length consists of repeats if it changes far less than both frames that enclose it.
    for length in range(1, min(max_run_frames, len(motion) - 2) + 1):
        runs = sliding_window_view(motion, length + 2)
        for start in np.flatnonzero(
            runs[:, 1:-1].max(axis=1) < _MAX_REPEAT_CHANGE_FRACTION * np.minimum(runs[:, 0], runs[:, -1])
        ):
            is_repeat[start + 1 : start + 1 + length] = True
    return is_repeat, is_moving


def _estimate_cyclic_repeat_fraction(frame_indices: np.ndarray, is_repeat: np.ndarray) -> float:
    """Return the fraction of positions in a cycle that are mostly repeats, for the cycle length at which it is largest.

    Args:
        frame_indices: The frames to consider.
        is_repeat: Whether each of those frames looks like a repeat.
    """
    fractions = [0.0]
    for cycle in range(2, _MAX_CYCLE_FRAMES + 1):
        frame_counts, repeat_counts = (
            np.bincount(frame_indices % cycle, weights, cycle) for weights in (None, is_repeat)
        )
        if frame_counts.min() >= _MIN_OBSERVATIONS:
            fractions.append(float(np.mean(repeat_counts >= _MIN_CYCLE_REPEAT_FRACTION * frame_counts)))
    return max(fractions)
