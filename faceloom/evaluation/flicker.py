"""Measure temporal flicker: changes of a face from one frame to the next that motion does not explain.

This is the warping error of Lai et al., *Learning Blind Video Temporal Consistency* (ECCV 2018). The next frame is
warped back along the optical flow and compared with the current one, except where the test of Ruder et al., *Artistic
Style Transfer for Videos* (2016), finds an occlusion. Unlike the original, it uses absolute instead of squared
differences of luma, so that the unit is one level out of 255. It also looks only at the face, scaled to a fixed size.
The flow is DIS (Kroeger et al., 2016), which needs no weights.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.evaluation.footage import Footage
from faceloom.evaluation.track import FaceTrack
from faceloom.landmarks.landmarker import Box

_SIDE_PX = 256
"""The side of the square to which the face crop is resized."""
_CROP_SCALE = 1.2
"""The side of the face crop, as a multiple of the longer side of the face's box."""
_MIN_VISIBLE_FRACTION = 0.1
"""The fraction of the crop that must be visible in both frames for the flicker to be measured."""


def flicker(footage: Footage, track: FaceTrack) -> NDArray[np.float64]:
    """Return the flicker of the face between each frame and the next, in levels out of 255, ``[T-1]``.

    A value is NaN if either frame has no face, or if less than a tenth of the face crop is visible in both.
    """
    has_face = track.found
    flicker_values = np.full(max(0, len(footage) - 1), np.nan)
    flow_estimator = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    previous_frame: Frame | None = None
    with _limit_opencv_to_one_thread():
        for frame_index, frame in enumerate(footage):
            if previous_frame is not None and has_face[frame_index - 1] and has_face[frame_index]:
                face_box = _enclose_boxes(track.box(frame_index - 1), track.box(frame_index))
                flicker_values[frame_index - 1] = _compute_warping_error(
                    _crop_face_luma(previous_frame, face_box), _crop_face_luma(frame, face_box), flow_estimator
                )
            previous_frame = frame
    return flicker_values


@contextmanager
def _limit_opencv_to_one_thread() -> Iterator[None]:
    """Limit OpenCV to one thread for the duration of a ``with`` block.

    With images this small, several threads mostly wait for each other, above all on a busy machine.
    """
    num_threads = cv2.getNumThreads()
    cv2.setNumThreads(1)
    try:
        yield
    finally:
        cv2.setNumThreads(num_threads)


def _enclose_boxes(a: Box, b: Box) -> Box:
    """Return the smallest box that contains both boxes."""
    return Box(min(a.x0, b.x0), min(a.y0, b.y0), max(a.x1, b.x1), max(a.y1, b.y1))


def _crop_face_luma(frame: Frame, face_box: Box) -> NDArray[np.uint8]:
    """Return the luma of a square around the face, clipped to the frame and resized to uint8 ``[256, 256]``."""
    height, width = frame.shape[:2]
    x, y, w, h = face_box.square(_CROP_SCALE, width, height)
    luma = cv2.cvtColor(frame[y : y + h, x : x + w], cv2.COLOR_RGB2GRAY)
    interpolation = cv2.INTER_AREA if max(w, h) > _SIDE_PX else cv2.INTER_LINEAR
    return np.asarray(cv2.resize(luma, (_SIDE_PX, _SIDE_PX), interpolation=interpolation), np.uint8)


def _compute_warping_error(
    current_crop: NDArray[np.uint8], next_crop: NDArray[np.uint8], flow_estimator: cv2.DISOpticalFlow
) -> float:
    """Return the mean absolute difference between a crop and the next one warped onto it, or NaN if too little is
    visible.
    """
    forward_flow = flow_estimator.calc(current_crop, next_crop, None)
    backward_flow = flow_estimator.calc(next_crop, current_crop, None)
    y, x = np.mgrid[:_SIDE_PX, :_SIDE_PX].astype(np.float32)
    target_x = x + forward_flow[..., 0]
    target_y = y + forward_flow[..., 1]

    # A pixel is visible in both crops if following the flow there and back returns to it, and it stays inside the crop.
    # The tolerances 0.01 and 0.5 are those of Ruder et al.
    return_flow = cv2.remap(backward_flow, target_x, target_y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    round_trip_error = ((forward_flow + return_flow) ** 2).sum(axis=2)
    is_visible = round_trip_error <= 0.01 * ((forward_flow**2).sum(axis=2) + (return_flow**2).sum(axis=2)) + 0.5
    is_visible &= (target_x >= 0) & (target_x <= _SIDE_PX - 1) & (target_y >= 0) & (target_y <= _SIDE_PX - 1)
    if is_visible.mean() < _MIN_VISIBLE_FRACTION:
        return float("nan")

    warped_next = cv2.remap(
        next_crop.astype(np.float32), target_x, target_y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE
    )
    return float(np.abs(current_crop - warped_next)[is_visible].mean())
