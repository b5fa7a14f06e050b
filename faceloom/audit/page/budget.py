"""Limit how much video is decoded for the audit page of a build, and choose frames that are cheap to decode.

The page illustrates stretches. Showing the middle of every stretch would decode nearly the whole source, so frames with
a short preroll are preferred.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

import numpy as np

from faceloom.audit.sources import share_readers
from faceloom.host.machine import cores
from faceloom.video.probe import Probe
from faceloom.video.seeking import SAME_INSTANT_S

_FOOTAGE_S_PER_FRAME = 1.5
"""The budget allows one decoded frame for this many seconds of footage."""
_LOOP_S = 400.0
"""The budget allows one looping preview of rejected footage for this many seconds of footage."""
_FOOTAGE_S_PER_PROCESS = 1800.0
"""The budget allows one additional reader process for this many seconds of footage."""
_THUMBNAIL_COST_FRAMES = 4
"""The cost of seeking, scaling and compressing one image, in decoded frames."""
_MAX_IMPORTANT_PREROLL = 300
"""The longest preroll with which an important image is exempt from the budget. By default, x264 writes a key frame at
least every 250 frames.
"""
_EDGE_MARGIN_S = 0.1
"""The time that is avoided at either end of a stretch. The ends are only accurate to one analysed frame, so a key frame
there may belong to the neighbouring stretch.
"""


@dataclass(frozen=True)
class DecodeBudget:
    """The amount of source video that may be decoded for one page.

    Attributes:
        frames: The number of frames that may be decoded for the timelines' thumbnails.
        loops: The number of looping previews that may be made from source videos.
    """

    frames: int
    loops: int


@contextmanager
def open_decode_budget(footage_s: float) -> Iterator[DecodeBudget]:
    """Provide a budget in proportion to the duration of the footage, and limit the block's reader processes likewise."""
    with share_readers(min(cores(), 1 + int(footage_s / _FOOTAGE_S_PER_PROCESS))):
        yield DecodeBudget(int(footage_s / _FOOTAGE_S_PER_FRAME), int(footage_s / _LOOP_S))


@dataclass(frozen=True)
class FrameRequest:
    """A request for an image of any frame in the time span ``[t0_s, t1_s)``.

    Attributes:
        is_important: Take the frame from the middle half of the span, and do not charge it to the budget. Both apply
            unless its preroll is unusually long.
    """

    t0_s: float
    t1_s: float
    is_important: bool = False


def count_preroll_frames(probed: Probe) -> np.ndarray:
    """Return, for each frame of a video, how many earlier frames must be decoded to reach it, as integers ``[N]``."""
    frame_indices = np.arange(len(probed.pts_s))
    key_indices = np.zeros(1, np.int64)

    # Only frame 0 counts as a key frame if the file has no timestamps (not `timed`), or holds several recordings
    # (`joined`). Such a file is read from its start.
    if probed.timed and not probed.joined and len(frame_indices) > 1:
        # An interlaced frame needs the one before it.
        key_indices = np.union1d(
            key_indices,
            np.searchsorted(probed.pts_s, _find_key_frame_times(probed) - SAME_INSTANT_S) + probed.interlaced,
        )
    return np.asarray(frame_indices - key_indices[np.searchsorted(key_indices, frame_indices, "right") - 1])


def find_cheapest_frame(prerolls: np.ndarray, frames: np.ndarray) -> int:
    """Return the index into ``frames`` of the frame with the shortest preroll. A tie goes to the one nearest to the
    middle.

    Args:
        prerolls: For each frame of the video, how many earlier frames must be decoded to reach it, ``[N]``.
        frames: The indices of the candidate frames, ``[K]``.
    """
    return int(np.lexsort((np.abs(np.arange(len(frames)) - len(frames) // 2), prerolls[frames]))[0])


def choose_frames(
    frame_times_s: np.ndarray, prerolls: np.ndarray, requests: Sequence[FrameRequest], budget_frames: int
) -> list[int | None]:
    """Choose a frame for each request, so that decoding them costs about ``budget_frames`` frames at most.

    Important requests are served first, and are not charged to the budget unless their preroll is unusually long. The
    others follow, starting with those that cover the most seconds per decoded frame.

    Args:
        frame_times_s: The times of all frames of the video, ``[N]``.
        prerolls: For each frame, how many earlier frames must be decoded to reach it, ``[N]``.

    Returns:
        A frame index for each request, or None if it has no frame or the budget does not suffice.
    """
    # Leave room for at least two cheap thumbnails, however short the footage is.
    budget_frames = max(budget_frames, 2 * _THUMBNAIL_COST_FRAMES)
    remaining_prerolls = prerolls.copy()
    candidates = [
        _list_candidates(frame_times_s, prerolls, request, budget_frames // len(requests)) for request in requests
    ]
    priorities = {
        index: (
            request.is_important,
            (request.t1_s - request.t0_s) / (_THUMBNAIL_COST_FRAMES + prerolls[request_candidates].min()),
        )
        for index, (request, request_candidates) in enumerate(zip(requests, candidates, strict=True))
        if len(request_candidates)
    }

    chosen_frames: list[int | None] = [None] * len(requests)
    for index in sorted(priorities, key=priorities.__getitem__, reverse=True):
        frame = int(candidates[index][find_cheapest_frame(remaining_prerolls, candidates[index])])
        if not (requests[index].is_important and remaining_prerolls[frame] <= _MAX_IMPORTANT_PREROLL):
            if (cost := _THUMBNAIL_COST_FRAMES + remaining_prerolls[frame]) > budget_frames:
                continue
            budget_frames -= cost

        # The frames on the way to this one are now decoded anyway. The frame itself gets a total cost of zero, so that
        # a request for another face at the same time can share it.
        preroll_span = slice(frame - prerolls[frame], frame)
        remaining_prerolls[preroll_span] = np.minimum(remaining_prerolls[preroll_span], 0)
        chosen_frames[index] = frame
        remaining_prerolls[frame] = -_THUMBNAIL_COST_FRAMES
    return chosen_frames


def _list_candidates(
    frame_times_s: np.ndarray, prerolls: np.ndarray, request: FrameRequest, max_cost: int
) -> np.ndarray:
    """Return the indices of the frames from which a request may be served.

    These are the frames in the middle half of its span, which show the reason for the outcome best. If even the
    cheapest of them is too expensive, nearly the whole span is returned.

    Args:
        max_cost: The number of decoded frames that the request may cost. An important request has a fixed limit instead.
    """
    quarter_s = (request.t1_s - request.t0_s) / 4
    for margin_s in (quarter_s, min(quarter_s, _EDGE_MARGIN_S)):
        first, last = np.searchsorted(frame_times_s, [request.t0_s + margin_s, request.t1_s - margin_s], "right") - 1
        frames = np.arange(max(0, first), last + 1)
        frames = frames[frame_times_s[frames] > request.t0_s - SAME_INSTANT_S]
        if len(frames) and prerolls[frames].min() <= (
            _MAX_IMPORTANT_PREROLL if request.is_important else max(0, max_cost - _THUMBNAIL_COST_FRAMES)
        ):
            break
    return frames


def _find_key_frame_times(probed: Probe) -> np.ndarray:
    """Return the timestamps of a curated video's key frames in seconds."""
    assert probed.packets is not None
    return np.asarray(probed.packets.times_s[probed.packets.keys])
