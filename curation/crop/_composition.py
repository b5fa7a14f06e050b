"""What makes a crop of a person good: the whole head with room above it, the face near the middle, and the body below."""

import numpy as np

from faceloom.curation.crop._crop import CropConfig, CropWindow
from faceloom.landmarks._ranks import percentile
from faceloom.landmarks.landmarker import Box, Region

_OFF_CENTRE_TOLERANCE = 0.08  # of the crop's width, which looks as good as the very middle
_MAX_ABOVE_HEAD_FRACTION = 0.12  # of the crop's height, at most, above the box of the head
_LEVEL_SHARE, _UPRIGHT_SHARE = 0.24, 0.18
"""The face's share of the height in a medium shot, which ends near the waist: in a level crop, and in an upright one."""


def medium_shot_height_px(face_px: float, aspect: float) -> float:
    """The height of a medium shot of a face, in a crop whose width is ``aspect`` times that."""
    return face_px / (_UPRIGHT_SHARE if aspect < 1 else _LEVEL_SHARE)


def balanced_crop_height_px(head: Box, region: Region, aspect: float) -> float:
    """The height of the largest crop in ``region`` that has ``head`` near its middle and near its top."""
    x, y, width, height = region
    beside = min(head.centre[0] - x, x + width - head.centre[0])
    return min(beside / (0.5 - _OFF_CENTRE_TOLERANCE) / aspect, (y + height - head.y0) / (1 - _MAX_ABOVE_HEAD_FRACTION))


def measure_composition(crop: CropWindow, faces: np.ndarray) -> dict[str, float]:
    """The statistics of where the face is in ``crop``. ``faces[T, 4]`` are its boxes in source px: x0, y0, x1, y1."""
    left, right = crop.shown
    x0, y0, x1, y1 = faces.T
    return {
        "headroom": percentile((y0 - crop.y) / (y1 - y0), 50),
        "off_centre": percentile(np.abs((x0 + x1 - left - right) / 2 / (right - left)), 90),
    }


def count_composition_faults(crop: CropWindow, faces: np.ndarray, limits: CropConfig) -> int:
    """How many of the ``limits`` on its :func:`measure_composition` the crop breaks."""
    found = measure_composition(crop, faces)
    return (found["headroom"] < limits.min_headroom) + (found["off_centre"] > limits.max_off_centre)
