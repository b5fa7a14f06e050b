"""Begins to decode in the middle of a file, with the same pixels and times as from its start.

A seek need not end at a key frame. Transport streams have no index, and the index of H.264 with intra refresh lists frames
that are predicted from earlier ones. Decoders then make up what they lack, and report no error.
"""

import itertools
from collections.abc import Iterator

import av
import numpy as np

from faceloom.curation.footage.containers import frames_of

SAME_INSTANT_S = 1e-4

_SEEK_LEADS_S = (0.0, 2.0, 12.0)
"""How long before a frame its key frame is looked for, in turn. x264 writes one at least every 250 frames by default."""


def settling_s(container: av.container.InputContainer) -> float:
    """For how long after a seek the times of frames may be wrong.

    MPEG program streams state the times of some frames only. Up to the next of those, FFmpeg's guesses can be frames off.
    """
    return 1.0 if container.format.name == "mpeg" else 0.0


def frames_from(
    container: av.container.InputContainer,
    stream: av.VideoStream,
    pts_s: np.ndarray,
    index: int,
    *,
    as_stored: bool = False,
) -> Iterator[av.VideoFrame] | None:
    """The frames from a key frame on, which is frame ``index`` or an earlier one. ``pts_s[N]`` are the times of all frames.

    Returns None if no such key frame is found. The file must then be decoded from its start.
    """
    assert stream.time_base
    latest_s = float(pts_s[index]) - settling_s(container)
    for lead_s in _SEEK_LEADS_S:
        if latest_s - lead_s <= pts_s[0]:
            break
        try:
            container.seek(round((latest_s - lead_s) / float(stream.time_base)), stream=stream)
            frames = frames_of(container, stream, as_stored=as_stored)
            key = _key_frame(frames, latest_s)
        except av.FFmpegError:
            continue
        # At any other time, decoding began at the second field of a frame, so that fields of different frames are paired.
        if key is not None and np.abs(pts_s - key.time).min() <= SAME_INSTANT_S:
            return itertools.chain([key], frames)
    return None


def _key_frame(frames: Iterator[av.VideoFrame], latest_s: float) -> av.VideoFrame | None:
    """Takes ``frames`` up to the first key frame and returns it; None if there is none by ``latest_s``."""
    for frame in frames:
        if frame.time is None or frame.time > latest_s + SAME_INSTANT_S:
            break
        if frame.key_frame:
            return frame
    return None
