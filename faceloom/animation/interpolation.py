"""Raise the frame rate of an animation above the model's own, by interpolating frames with optical flow.

This module computes the timing. :func:`faceloom.video.interpolation.interpolated` computes the frames.
"""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.driving_video import DrivingVideo
from faceloom.video.frame_times import sample_indices

_MAX_TIME_SHIFT = 0.45
"""How far a generated frame may lie from its regular time, in frame intervals of the model. It is below 0.5 to keep the
order.
"""
_SNAP_DISTANCE = 0.05
"""An output frame that is this close to a generated frame, in frame intervals of the model, shows that frame itself."""


def at_rate(driving: DrivingVideo, fps: int) -> DrivingVideo:
    """Return the driving video resampled to ``fps``. Its landmarks in ``record`` are not resampled, and keep the old
    rate.
    """
    return replace(driving, frame_indices=sample_indices(driving.probed.pts_s, fps), fps=fps)


def compute_frame_positions(driving: DrivingVideo, fps: int) -> NDArray[np.float64]:
    """Return, for each frame of an output at ``fps``, its fractional index among the frames that the model generates.

    The model generates one frame for each sampled frame of ``driving``. The indices ascend, such as 0, 0.5, 1, 1.5, …
    for twice the rate, and times after the last generated frame repeat that frame. They are seldom evenly spaced,
    because a sampled frame was seldom recorded exactly at its regular time. Using its true time keeps the result in
    step with the driving video.
    """
    # ``driving.frame_indices`` holds the indices of the sampled frames in the file, ``probed.pts_s`` the times of all the
    # file's frames, and ``start_s`` the first of these.
    regular_times_s = np.arange(len(driving)) / driving.fps
    true_times_s = driving.probed.pts_s[driving.frame_indices] - driving.start_s
    max_shift_s = _MAX_TIME_SHIFT / driving.fps
    output_times_s = np.arange(len(at_rate(driving, fps))) / fps
    positions = np.interp(
        output_times_s,
        np.clip(true_times_s, regular_times_s - max_shift_s, regular_times_s + max_shift_s),
        np.arange(len(driving)),
    )
    return np.where(np.abs(positions - positions.round()) <= _SNAP_DISTANCE, positions.round(), positions)
