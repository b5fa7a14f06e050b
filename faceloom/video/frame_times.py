"""Choose a video's frames by their times: those of a span, or those that resample it to another rate."""

import numpy as np

from faceloom.video.config import VideoConfig


def in_span(pts_s: np.ndarray, t0_s: float, t1_s: float | None) -> np.ndarray:
    """Return the indices of the frames whose times, counted from the first frame, lie in ``[t0_s, t1_s)``.

    If ``t1_s`` is None, the span extends to the end of the video.
    """
    elapsed_s = pts_s - pts_s[0]
    is_inside = elapsed_s >= t0_s - 1e-6
    if t1_s is not None:
        is_inside &= elapsed_s < t1_s - 1e-6
    return np.flatnonzero(is_inside)


def analysis_fps(span_s: float, frames: int, config: VideoConfig, tolerance_s: float) -> float:
    """Return the rate at which to sample a video: ``config.fps``, or a little more so that 3 to 4 s still fill a sample.

    A video that would need more than ``config.max_fps`` is sampled at ``config.fps``, and gives too few frames.

    Args:
        span_s: The time from the video's first frame to its last.
        frames: The number of frames in a sample.
        config: The sampling settings.
        tolerance_s: Half the duration of a source frame.
    """
    num_intervals = frames - 1
    if span_s + tolerance_s >= num_intervals / config.fps:
        return config.fps
    fitted_fps = num_intervals / span_s if span_s > 0 else float("inf")
    return fitted_fps if fitted_fps <= config.max_fps else config.fps


def sample_indices(pts_s: np.ndarray, fps: float) -> np.ndarray:
    """Resample a video to ``fps``: return the index of the nearest frame for each instant ``pts_s[0] + k / fps``.

    A tie goes to the earlier frame. The last instant is at most half a source frame after the last frame. If the source
    has a constant rate, every chosen frame is within half a source frame of its instant. If the source is slower than
    ``fps``, frames repeat.

    Args:
        pts_s: The ascending frame times in seconds, ``[N]``.
        fps: The target frame rate.
    """
    if len(pts_s) == 1:
        return np.zeros(1, np.int64)
    half_frame_s = 0.5 * float(np.median(np.diff(pts_s)))
    num_instants = int(np.floor((pts_s[-1] + half_frame_s - pts_s[0]) * fps + 1e-9)) + 1
    instants_s = pts_s[0] + np.arange(num_instants) / fps
    next_indices = np.clip(np.searchsorted(pts_s, instants_s), 1, len(pts_s) - 1)
    is_earlier_nearer = instants_s - pts_s[next_indices - 1] <= pts_s[next_indices] - instants_s + 1e-9
    return np.asarray(np.where(is_earlier_nearer, next_indices - 1, next_indices))
