"""Derive statistics from a video's metadata tags: its playback speed, whether it is 3D, and whether it is generated."""

from contextlib import suppress

import av
import numpy as np
from av.sidedata.sidedata import Type

from faceloom.video.files.provenance import declares_generated
from faceloom.video.files.side_data import read_side_data

GENERATED_STATISTIC = "declared_generated"
"""The name of the statistic that is 1 if a file's metadata declares it as generated, and 0 otherwise."""
_CAPTURE_FPS_TAG = "com.android.capture.fps"
_USUAL_FPS_RANGE = 23, 61
"""The exclusive bounds of the capture rates of ordinary recordings."""
_MAX_DRIFT_RATIO = 1.45
"""A smaller ratio between the capture rate and the playback rate is normal drift, not a change of speed."""
_MAX_CONVERSION_RATIO = 2.9
"""In a file with audio and a usual capture rate, a smaller ratio between the two rates is put down to a conversion."""
_PACKED_STEREO_TYPES = range(1, 8)
"""The values of AVStereo3DType that pack both views into one frame, from side by side to interleaved columns."""


def read_tags(stream: av.VideoStream, first_frame: av.VideoFrame, pts_s: np.ndarray) -> dict[str, float]:
    """Return the statistics that follow from the metadata of a local video file.

    Args:
        stream: The video stream.
        first_frame: Its first decoded frame.
        pts_s: The presentation time of each frame in seconds, ``[N]``.

    Returns:
        The factors ``slowed_by`` and ``sped_up_by``, which are at least 1, and the flags ``stereo_3d`` and
        ``declared_generated``, which are 0 or 1.
    """
    container = stream.container
    tag_items = [*container.metadata.items(), *stream.metadata.items()]
    tags = {name.lower(): value for name, value in tag_items}
    speed = 1.0
    with suppress(KeyError, ValueError):
        speed = _find_speed(float(tags[_CAPTURE_FPS_TAG]), np.diff(pts_s), bool(container.streams.audio))
    return {
        "slowed_by": max(1.0, 1 / speed),
        "sped_up_by": max(1.0, speed),
        "stereo_3d": float(_has_two_views(stream, first_frame, tags.get("stereo_mode"))),
        GENERATED_STATISTIC: float(declares_generated(container.name, tag_items)),
    }


def _find_speed(capture_fps: float, intervals_s: np.ndarray, has_audio: bool) -> float:
    """Return the playback speed relative to real time: below 1 for slow motion, and above 1 for time-lapse.

    The result is exactly 1 unless the capture and playback rates differ by more than they do in ordinary recordings.

    Args:
        capture_fps: The capture rate that the file's tag states.
        intervals_s: The times between consecutive frames.
        has_audio: Whether the file has an audio track.
    """
    if not 1e-6 < capture_fps < 1e6 or not len(intervals_s := intervals_s[intervals_s > 0]):
        return 1.0

    # Slow motion is judged by the shortest intervals, so that dropped frames do not look like it, and time-lapse by the
    # median.
    fastest_fps, fps = (1 / np.percentile(intervals_s, [10, 50])).tolist()
    ratio = max(capture_fps / fastest_fps, fps / capture_fps)
    # The tag holds the requested capture rate. Phones drop to half of it in dim light, and the tag survives some
    # conversions to another frame rate.
    is_usual = _USUAL_FPS_RANGE[0] < capture_fps < _USUAL_FPS_RANGE[1]
    is_explained = is_usual and (fps < _USUAL_FPS_RANGE[0] or (has_audio and ratio < _MAX_CONVERSION_RATIO))
    return 1.0 if ratio < _MAX_DRIFT_RATIO or is_explained else fps / capture_fps


def _has_two_views(stream: av.VideoStream, frame: av.VideoFrame, stereo_mode: str | None) -> bool:
    """Return whether the frames hold both views of a 3D video, according to the ``stereo_mode`` tag or else the side
    data.

    A second view in a separate layer, as on a Blu-ray or from an iPhone, does not count, because it is never decoded.
    """
    if stereo_mode:
        return not stereo_mode.startswith(("mono", "block"))
    stereo = read_side_data(stream, frame, Type.STEREO3D)
    return stereo is not None and int(np.frombuffer(stereo, np.int32, 1)[0]) in _PACKED_STEREO_TYPES
