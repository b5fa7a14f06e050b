"""What a video's tags say about all of it: its speed, whether it is 3D, and whether it is generated."""

from contextlib import suppress
from typing import Any

import av
import numpy as np
from av.sidedata.sidedata import Type

from faceloom.curation.footage._provenance import declares_generated

GENERATED_STATISTIC = "declared_generated"
_CAPTURE_FPS = "com.android.capture.fps"
_USUAL_FPS = 23, 61
_DRIFT, _MOST_CONVERTED = 1.45, 2.9  # ratios of two rates
_PACKED = range(1, 8)  # AVStereo3DType, from side by side to columns


def read_tags(stream: av.VideoStream, first: av.VideoFrame, pts_s: np.ndarray) -> dict[str, float]:
    """The statistics of a local file's ``stream``, whose frames begin with ``first`` and are shown at ``pts_s[N]``."""
    container = stream.container
    named = [*container.metadata.items(), *stream.metadata.items()]
    tags = {name.lower(): value for name, value in named}
    speed = 1.0
    with suppress(KeyError, ValueError):
        speed = _find_speed(float(tags[_CAPTURE_FPS]), np.diff(pts_s), bool(container.streams.audio))
    return {
        "slowed_by": max(1.0, 1 / speed),
        "sped_up_by": max(1.0, speed),
        "stereo_3d": float(_has_two_views(first, tags.get("stereo_mode"))),
        GENERATED_STATISTIC: float(declares_generated(container.name, named)),
    }


def _find_speed(capture_fps: float, steps_s: np.ndarray, has_audio: bool) -> float:
    """Exactly 1, unless the rates differ by more than those of an ordinary recording do."""
    if not 1e-6 < capture_fps < 1e6 or not len(steps_s := steps_s[steps_s > 0]):
        return 1.0
    fastest_fps, fps = (1 / np.percentile(steps_s, [10, 50])).tolist()
    ratio = max(capture_fps / fastest_fps, fps / capture_fps)
    # The tag is the rate that was asked for. Phones fall to half of it in dim light, and it survives some conversions.
    is_usual = _USUAL_FPS[0] < capture_fps < _USUAL_FPS[1]
    is_explained = is_usual and (fps < _USUAL_FPS[0] or (has_audio and ratio < _MOST_CONVERTED))
    return 1.0 if ratio < _DRIFT or is_explained else fps / capture_fps


def _has_two_views(frame: av.VideoFrame, mode: str | None) -> bool:
    """A second view in a layer of its own, as on a Blu-ray or from an iPhone, is never decoded and does no harm."""
    if mode:
        return not mode.startswith(("mono", "block"))
    with suppress(ValueError):  # PyAV does not know all types of side data
        data: Any = frame.side_data
        if (stereo := data.get(Type.STEREO3D)) is not None:
            return int(np.frombuffer(stereo, np.int32, 1)[0]) in _PACKED
    return False
