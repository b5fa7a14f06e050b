"""Read a decoded frame's side data, such as its display matrix, without the crash that PyAV's accessor can cause.

``VideoFrame.side_data`` wraps every entry, and each wrapper frees its entry's metadata although the frame frees it too.
FFmpeg's PNG decoders give metadata to one type of entry, the ICC profile, so that entry must be removed first.
"""

from typing import Any

import av
from av.sidedata.sidedata import Type

from faceloom.video.fields import build_filter_graph

_CODECS_WITH_NAMED_PROFILES = ("png", "apng")


def read_side_data(stream: av.VideoStream, frame: av.VideoFrame, kind: Type) -> bytes | None:
    """Return the side data of type ``kind`` that a frame of ``stream`` carries, or None if it has none that can be read."""
    if stream.codec_context.name in _CODECS_WITH_NAMED_PROFILES:
        frame = _remove_icc_profile(frame)
    try:
        entries: Any = frame.side_data
    except ValueError:  # PyAV does not know all types of side data.
        return None
    return bytes(entries[kind]) if kind in entries else None


def _remove_icc_profile(frame: av.VideoFrame) -> av.VideoFrame:
    """Return a new frame with the same pixels and side data, apart from any ICC profile."""
    graph = build_filter_graph(frame, "sidedata=mode=delete:type=ICC_PROFILE")
    graph.vpush(frame)
    return graph.vpull()
