"""Start decoding in the middle of a file, with the same pixels and timestamps as when decoding from its start.

A seek need not land on a key frame. Transport streams have no index, and the index of H.264 with intra refresh lists
frames that are predicted from earlier ones. Decoders then make up the missing data without reporting an error. So
frames are discarded after a seek until a real key frame arrives.
"""

import itertools
from collections.abc import Iterator

import av
import numpy as np

from faceloom.video.containers import frames_of

SAME_INSTANT_S = 1e-4
"""Two frame times that differ by no more than this many seconds count as equal."""

SEEK_LEADS_S = (0.0, 2.0, 12.0)
"""How many seconds before a frame to seek in search of its key frame, tried in turn. By default, x264 writes a key
frame at least every 250 frames.
"""


def settling_s(container: av.container.InputContainer) -> float:
    """Return for how many seconds after a seek the timestamps of frames may be wrong.

    MPEG program streams store timestamps for some frames only. Until the next of those, FFmpeg's guesses can be off by
    several frames.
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
    """Seek to a key frame at or before a given frame, and return an iterator over the frames from there on.

    Args:
        container: The open file.
        stream: Its video stream.
        pts_s: The presentation times of all frames in seconds, ``[N]``.
        index: The frame that must be reached.
        as_stored: Do not deinterlace the frames.

    Returns:
        None if no such key frame is found. The file must then be decoded from its start.
    """
    assert stream.time_base
    latest_s = float(pts_s[index]) - settling_s(container)
    for lead_s in SEEK_LEADS_S:
        if latest_s - lead_s <= pts_s[0]:
            break
        try:
            container.seek(round((latest_s - lead_s) / float(stream.time_base)), stream=stream)
            frames = frames_of(container, stream, as_stored=as_stored)
            key_frame = _skip_to_key_frame(frames, latest_s)
        except av.FFmpegError:
            continue
        # If the key frame's time is not a known frame time, decoding began at the second field of a frame, and would
        # pair fields of different frames.
        if key_frame is not None and np.abs(pts_s - key_frame.time).min() <= SAME_INSTANT_S:
            return itertools.chain([key_frame], frames)
    return None


def _skip_to_key_frame(frames: Iterator[av.VideoFrame], latest_s: float) -> av.VideoFrame | None:
    """Consume frames up to the first key frame and return it, or return None if there is none by the time ``latest_s``."""
    for frame in frames:
        if frame.time is None or frame.time > latest_s + SAME_INSTANT_S:
            break
        if frame.key_frame:
            return frame
    return None
