"""Interpolate new frames between the frames of a video, using optical flow."""

from collections.abc import Iterable, Iterator

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame

_Flow = NDArray[np.float32]
"""The displacement ``(x, y)`` of each pixel, in pixels, ``[H, W, 2]``."""


def interpolated(frames: Iterable[Frame], at: Iterable[float]) -> Iterator[Frame]:
    """Yield one frame for each position, holding only two input frames in memory.

    For a position between two frames, both are warped along the optical flow (DIS) to that moment, and then blended.

    Args:
        frames: The input frames, which are consumed to the end.
        at: The positions, as ascending fractional indices into the input. For example, 2.5 is halfway between frames 2
            and 3.
    """
    frame_iterator = iter(frames)
    before_index = 0
    before = next(frame_iterator)
    after = None
    flows: tuple[_Flow, _Flow] | None = None
    for position in at:
        while position >= before_index + 1:
            before = next(frame_iterator) if after is None else after
            after = None
            flows = None
            before_index += 1
        if position == before_index:
            yield before
            continue
        if after is None:
            after = next(frame_iterator)
        if flows is None:
            flows = _compute_flow(before, after), _compute_flow(after, before)
        forward_flow, backward_flow = flows
        yield _interpolate_frame(before, after, forward_flow, backward_flow, float(position - before_index))
    for _ in frame_iterator:  # Exhaust the input, because it cleans up after its last frame.
        pass


def _compute_flow(source_frame: Frame, target_frame: Frame) -> _Flow:
    """Return how far each pixel moves from the source frame to the target frame, in pixels, ``[H, W, 2]``."""
    grey_frames = (cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in (source_frame, target_frame))
    flow = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST).calc(*grey_frames, None)  # type: ignore[call-overload]
    return np.asarray(flow, np.float32)


def _interpolate_frame(
    before: Frame, after: Frame, forward_flow: _Flow, backward_flow: _Flow, fraction: float
) -> Frame:
    """Return the frame at a ``fraction`` (0 to 1) of the time between two frames, as uint8 ``[H, W, 3]``.

    The flow at each pixel of the new frame is estimated from the forward and backward flows at the same pixel. This
    assumes that neighbouring pixels move alike.
    """
    flow = (1 - fraction) * forward_flow - fraction * backward_flow
    warped_frames = _warp_frame(before, -fraction * flow), _warp_frame(after, (1 - fraction) * flow)
    return np.asarray(cv2.addWeighted(warped_frames[0], 1 - fraction, warped_frames[1], fraction, 0), np.uint8)


def _warp_frame(frame: Frame, flow: NDArray[np.floating]) -> Frame:
    """Warp a frame backwards: each output pixel is sampled from ``frame`` at its own position plus ``flow``."""
    height, width = flow.shape[:2]
    x = np.arange(width) + flow[..., 0]
    y = np.arange(height)[:, None] + flow[..., 1]
    map_x = x.astype(np.float32)
    map_y = y.astype(np.float32)
    return np.asarray(cv2.remap(frame, map_x, map_y, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE), np.uint8)
