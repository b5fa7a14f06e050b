"""Convert between the lengths of exported clips and the lengths of windows.

A clip has one of the lengths ``export.frames``, at the frame rate ``export.fps`` of the trainer's model. It is extracted from
a window, whose frames are at the analysis rate ``video.fps``.
"""

import math

from faceloom.curation.config import CurationConfig

WINDOW_SLACK_S = 0.04
"""How much longer a window is than its clip, because the source frames at its two ends may be a little closer together
than the analysis rate suggests.
"""
TIMESTAMP_ERROR_S = 0.002
"""The possible error of the time between two frames, in files whose timestamps are rounded to milliseconds."""


def count_window_frames(frames: int, fps: int, analysed_fps: float) -> int:
    """Return how many analysed frames a window needs to hold an exported clip, wherever in the source it starts.

    Args:
        frames: The length of the exported clip.
        fps: The frame rate of the exported clip.
        analysed_fps: The frame rate of the analysis.
    """
    return math.ceil(((frames - 1) / fps + WINDOW_SLACK_S) * analysed_fps) + 1


def count_analysed_frames(frames: int, fps: int, analysed_fps: float) -> int:
    """Return how many frames are analysed in a source video that is exactly as long as an exported clip.

    Args:
        frames: The length of the exported clip.
        fps: The frame rate of the exported clip.
        analysed_fps: The frame rate of the analysis.
    """
    # The tiny addend keeps a whole number from being rounded down because of floating-point error.
    return int((frames - 1) / fps * analysed_fps + 1e-6) + 1


def map_window_frames_to_seconds(config: CurationConfig) -> dict[int, float]:
    """Map each window length, in analysed frames, to the duration in seconds of the clip that is exported from it.

    The result is empty if ``export.frames`` is not set.
    """
    export = config.export
    window = config.window
    clip_frames_by_length = {}

    # ``export.frames`` is in ascending order. The longest clip gets the full ``window.frames``. Each shorter one gets
    # the frames that it needs, kept between ``window.min_frames`` and ``window.frames``.
    for frames in export.frames:
        min_length = max(count_window_frames(frames, export.fps, config.video.fps), window.min_frames)
        clip_frames_by_length[window.frames if frames == export.frames[-1] else min(min_length, window.frames)] = frames
    return {length: round(frames / export.fps, 4) for length, frames in clip_frames_by_length.items()}


def compute_export_duration_s(frames: int, span_s: float, config: CurationConfig) -> float:
    """Return the duration of the longest exported clip that fits into a window, or 0 if none fits.

    Args:
        frames: The length of the window, in analysed frames.
        span_s: The time in the source from the window's first frame to its last. This may be enough for a clip even if
            the number of frames is not.
    """
    export = config.export
    durations_by_frames = [
        seconds for length, seconds in map_window_frames_to_seconds(config).items() if length <= frames
    ]
    durations_by_time = [
        round(clip_frames / export.fps, 4)
        for clip_frames in export.lengths
        if (clip_frames - 1) / export.fps <= span_s + TIMESTAMP_ERROR_S
    ]
    return max(durations_by_frames + durations_by_time, default=0.0)
