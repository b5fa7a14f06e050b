"""Measure the composition of a crop.

A good crop shows the whole head with some room above it, the face near the middle, and the body below. The box of the
*face* reaches from forehead to chin, and that of the *head* also holds hair and ears.
"""

import numpy as np

from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.window import CropWindow
from faceloom.landmarks.landmarker import Box, Region
from faceloom.landmarks.percentiles import percentile

OFF_CENTRE_TOLERANCE = 0.08
"""A head that is off centre by at most this fraction of the crop's width looks as good as a centred one."""
MAX_ABOVE_HEAD_FRACTION = 0.12
"""The largest fraction of a well-composed crop's height that lies above the box of the head."""
_LANDSCAPE_FACE_FRACTION = 0.24
"""The face's fraction of the height of a landscape or square medium shot, which ends near the waist."""
_PORTRAIT_FACE_FRACTION = 0.18
"""The face's fraction of the height of a medium shot that is taller than it is wide."""


def medium_shot_height_px(face_px: float, aspect: float) -> float:
    """Return the height of a crop that shows a person down to about the waist.

    Args:
        face_px: The height of the face in px.
        aspect: The crop's width divided by its height.
    """
    return face_px / (_PORTRAIT_FACE_FRACTION if aspect < 1 else _LANDSCAPE_FACE_FRACTION)


def balanced_crop_height_px(head: Box, region: Region, aspect: float) -> float:
    """Return the height of the largest crop in ``region`` that has ``head`` near its horizontal centre and near its top.

    Args:
        aspect: The crop's width divided by its height.
    """
    x, y, width, height = region
    min_side_room = min(head.centre[0] - x, x + width - head.centre[0])

    # The nearer side of the region limits the width, because the head's centre must be at least (0.5 - tolerance) crop
    # widths from each side. The room below the top of the head limits the height, because only a small fraction of the
    # crop may lie above it.
    return min(
        min_side_room / (0.5 - OFF_CENTRE_TOLERANCE) / aspect, (y + height - head.y0) / (1 - MAX_ABOVE_HEAD_FRACTION)
    )


def measure_composition(crop: CropWindow, faces: np.ndarray) -> dict[str, float]:
    """Measure where the face is in ``crop``.

    Args:
        faces: The face's boxes in source px, ``[T, 4]``: x0, y0, x1, y1.

    Returns:
        ``headroom``, the median room above the face in face heights, and ``off_centre``, the 90th percentile of the
        face's horizontal distance from the centre, as a fraction of the crop's width without bars.
    """
    left, right = crop.shown
    x0, y0, x1, y1 = faces.T
    return {
        "headroom": percentile((y0 - crop.y) / (y1 - y0), 50),
        "off_centre": percentile(np.abs((x0 + x1 - left - right) / 2 / (right - left)), 90),
    }


def count_composition_faults(crop: CropWindow, faces: np.ndarray, limits: CropConfig) -> int:
    """Return how many of the two limits ``min_headroom`` and ``max_off_centre`` the crop violates.

    ``faces`` are the face's boxes in source px, ``[T, 4]``.
    """
    composition = measure_composition(crop, faces)
    return (composition["headroom"] < limits.min_headroom) + (composition["off_centre"] > limits.max_off_centre)
