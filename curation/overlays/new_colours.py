"""Find patches of a vivid colour that the whole image lacks at another time.

The overlay search looks at frames half a second apart, in which an animated sticker shows in no other way.
"""

from collections.abc import Iterator

import cv2
import numpy as np
import scipy

from faceloom.curation.overlays.views import POSSIBLE_PROBABILITY, OverlayDetection, OverlaySearchFrames, scale_box
from faceloom.landmarks.landmarker import Box

_STEP_PX = 4
"""The stride with which pixels are sampled."""
_BINS = (16, 16, 16)
"""The number of histogram bins for red, green and blue."""
_IS_VIVID = np.ptp(np.indices(_BINS), axis=0).ravel() >= 6
"""For each bin of the flattened histogram, whether its colour is saturated."""
_NEIGHBOUR_FRAMES = 6
"""How many frames before and after are checked for the absence of a colour."""
_MAX_ABSENT_RATIO = 0.03
"""Another frame lacks a colour if it has less than this fraction of the pixels that have the colour now."""
_MIN_PATCH_FRACTION = 0.004
"""The minimum area of a patch, as a fraction of the image."""
_JOINING_KERNEL = np.ones((7, 7), np.uint8)
"""The dilation kernel that joins nearby pixels into one patch."""


def find_new_colours(frames: OverlaySearchFrames) -> Iterator[OverlayDetection]:
    """Yield the patches of a new vivid colour in each frame.

    None is reported as sure, because an object that somebody holds up looks the same.
    """
    # Give each sampled pixel the index of its colour's bin, ``[N, h, w]``, and count the pixels per bin in each frame.
    quantised = np.stack([image[::_STEP_PX, ::_STEP_PX] for image in frames.frames]) // (256 // _BINS[0])
    colour_bins = np.asarray(np.ravel_multi_index(tuple(np.moveaxis(quantised, 3, 0)), _BINS))
    counts = np.stack(
        [np.bincount(frame_bins.ravel(), minlength=len(_IS_VIVID)).reshape(_BINS) for frame_bins in colour_bins]
    )
    # Count the neighbouring colours too, because the light changes.
    counts = scipy.ndimage.uniform_filter(counts, (1, 3, 3, 3), float, "constant").reshape(len(colour_bins), -1)
    for frame_index, frame_bins in enumerate(colour_bins):
        # Find the vivid bins that are nearly empty in some nearby frame, and look them up to get a mask of the pixels.
        is_new = (
            _IS_VIVID
            & (
                counts[max(frame_index - _NEIGHBOUR_FRAMES, 0) : frame_index + _NEIGHBOUR_FRAMES + 1].min(axis=0)
                < _MAX_ABSENT_RATIO * counts[frame_index]
            )
        )[frame_bins]
        _, labels, rects, _ = cv2.connectedComponentsWithStats(cv2.dilate(is_new.view(np.uint8), _JOINING_KERNEL))
        for x, y, width, height, _ in rects[
            np.flatnonzero(np.bincount(labels[is_new]) >= _MIN_PATCH_FRACTION * is_new.size)
        ].tolist():
            # A patch at the edge may have just come into view.
            if x and y and x + width < is_new.shape[1] and y + height < is_new.shape[0]:
                yield OverlayDetection(
                    scale_box(Box(x, y, x + width, y + height), _STEP_PX),
                    frame_index,
                    frame_index,
                    POSSIBLE_PROBABILITY,
                )
