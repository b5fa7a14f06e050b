"""How the lengths of exported clips, at the rate of their model, translate into windows of analysed frames."""

import math

from faceloom.curation.config import CurationConfig

WINDOW_SLACK_S = 0.04
"""By how much a window is longer than its clip: the source's frames at both ends may be a little closer together."""
_TIMESTAMP_ERROR_S = 0.002
"""The error of the time between two frames, in files whose times are whole milliseconds."""


def count_window_frames(frames: int, fps: int, analysed_fps: float) -> int:
    """The analysed frames of a window that holds a clip of so many ``frames`` at ``fps``, wherever it begins."""
    return math.ceil(((frames - 1) / fps + WINDOW_SLACK_S) * analysed_fps) + 1


def count_analysed_frames(frames: int, fps: int, analysed_fps: float) -> int:
    """How many frames are analysed of a video that is such a clip."""
    return int((frames - 1) / fps * analysed_fps + 1e-6) + 1


def map_window_frames_to_seconds(config: CurationConfig) -> dict[int, float]:
    """The seconds of the clip that a window gives, by its number of frames. Empty without ``export.frames``."""
    export = config.export
    window = config.window
    windows = {}
    for frames in export.frames:
        needed = max(count_window_frames(frames, export.fps, config.video.fps), window.min_frames)
        windows[window.frames if frames == export.frames[-1] else min(needed, window.frames)] = frames
    return {size: round(frames / export.fps, 4) for size, frames in windows.items()}


def compute_export_duration_s(frames: int, span_s: float, config: CurationConfig) -> float:
    """The seconds of the longest clip in a window of so many ``frames``; 0 if it holds none.

    ``span_s`` is the time from its first to its last frame in the source. That may suffice although the frames are too few.
    """
    export = config.export
    by_frames = [seconds for size, seconds in map_window_frames_to_seconds(config).items() if size <= frames]
    by_time = [
        round(each / export.fps, 4) for each in export.frames if (each - 1) / export.fps <= span_s + _TIMESTAMP_ERROR_S
    ]
    return max(by_frames + by_time, default=0.0)
