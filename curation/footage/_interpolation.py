"""Makes frames between two others, by optical flow."""

from collections.abc import Iterable, Iterator

import cv2
import numpy as np
from numpy.typing import NDArray

Frame = NDArray[np.uint8]
_Flow = NDArray[np.float32]


def interpolated(frames: Iterable[Frame], at: Iterable[float]) -> Iterator[Frame]:
    """Yield a frame for each of ``at``, which are places among ``frames`` in ascending order. Memory holds two of these.

    Between two frames, both are moved along the optical flow (DIS) to where they meet, then mixed.
    """
    source = iter(frames)
    number = 0
    before = next(source)
    after = None
    flows: tuple[_Flow, _Flow] | None = None
    for place in at:
        while place >= number + 1:
            before = next(source) if after is None else after
            after = None
            flows = None
            number += 1
        if place == number:
            yield before
            continue
        if after is None:
            after = next(source)
        if flows is None:
            flows = _flow(before, after), _flow(after, before)
        yield _between(before, after, *flows, float(place - number))
    for _ in source:  # the source tidies up after its last frame
        pass


def _flow(now: Frame, then: Frame) -> _Flow:
    """Where each pixel of ``now`` goes, in px [H, W, 2]."""
    grey = (cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in (now, then))
    found = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_ULTRAFAST).calc(*grey, None)  # type: ignore[call-overload]
    return np.asarray(found, np.float32)


def _between(before: Frame, after: Frame, forth: _Flow, back: _Flow, part: float) -> Frame:
    """The frame at ``part`` of the time from ``before`` to ``after``, uint8 [H, W, 3].

    The flow from there to both is taken from the flows at the same pixel, which assumes that neighbours move alike.
    """
    towards_after = (1 - part) * forth - part * back
    moved = _moved(before, -part * towards_after), _moved(after, (1 - part) * towards_after)
    return np.asarray(cv2.addWeighted(moved[0], 1 - part, moved[1], part, 0), np.uint8)


def _moved(frame: Frame, flow: NDArray[np.floating]) -> Frame:
    """For each pixel, what ``frame`` shows at the other end of ``flow``."""
    height, width = flow.shape[:2]
    x = np.arange(width) + flow[..., 0]
    y = np.arange(height)[:, None] + flow[..., 1]
    maps = x.astype(np.float32), y.astype(np.float32)
    return np.asarray(cv2.remap(frame, *maps, cv2.INTER_CUBIC, borderMode=cv2.BORDER_REPLICATE), np.uint8)
