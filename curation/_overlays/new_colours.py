"""Finds patches of a vivid colour that the whole picture lacks at another time. Animated stickers show only like this."""

from collections.abc import Iterator

import cv2
import numpy as np
import scipy

from faceloom.curation._overlays.views import POSSIBLE_PROBABILITY, OverlayDetection, OverlaySearchFrames, scale_box
from faceloom.landmarks.landmarker import Box

_STEP_PX = 4
_BINS = (16, 16, 16)
_VIVID = np.ptp(np.indices(_BINS), axis=0).ravel() >= 6
_NEAR = 6  # views
_LACKING = 0.03  # of the px that have the colour now
_LEAST = 0.004  # of the picture
_JOINING = np.ones((7, 7), np.uint8)


def find_new_colours(views: OverlaySearchFrames) -> Iterator[OverlayDetection]:
    """The patches in ``views``. None is sure, because a thing that somebody holds up looks the same."""
    sparse = np.stack([picture[::_STEP_PX, ::_STEP_PX] for picture in views.pictures]) // (256 // _BINS[0])
    colours = np.asarray(np.ravel_multi_index(tuple(np.moveaxis(sparse, 3, 0)), _BINS))
    counts = np.stack([np.bincount(each.ravel(), minlength=len(_VIVID)).reshape(_BINS) for each in colours])
    # With the neighbouring colours, because the light changes.
    counts = scipy.ndimage.uniform_filter(counts, (1, 3, 3, 3), float, "constant").reshape(len(colours), -1)
    for at, own in enumerate(colours):
        new = (_VIVID & (counts[max(at - _NEAR, 0) : at + _NEAR + 1].min(axis=0) < _LACKING * counts[at]))[own]
        _, labels, rects, _ = cv2.connectedComponentsWithStats(cv2.dilate(new.view(np.uint8), _JOINING))
        for x, y, wide, tall, _ in rects[np.flatnonzero(np.bincount(labels[new]) >= _LEAST * new.size)].tolist():
            if x and y and x + wide < new.shape[1] and y + tall < new.shape[0]:  # else it may have come into view
                yield OverlayDetection(scale_box(Box(x, y, x + wide, y + tall), _STEP_PX), at, at, POSSIBLE_PROBABILITY)
