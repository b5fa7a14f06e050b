"""A small network that sees how much detail a face has, and what compression did to it. ``bench.picture`` fits it."""

from collections.abc import Mapping

import cv2
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from PIL import Image

STRIDES = 2, 2, 2, 1
SIDE = 112
COARSE_PX, FINE_PX = 160, 400
"""The heights to which a face is scaled. The coarse patch shows eyes and mouth, and the fine patch one eye."""
EYES, MOUTH_CORNER_INDICES = ([33, 133], [362, 263]), [61, 291]
"""The landmarks of their corners."""


def cut_patch(picture: np.ndarray, centre: np.ndarray, scale: float) -> np.ndarray:
    """The grey levels around ``centre`` (x, y in px), enlarged by ``scale``: float32 ``[112, 112]``.

    ``picture`` is RGB ``[H, W, 3]`` or grey ``[H, W]``. The patch is moved until it lies inside.
    """
    size = np.array(picture.shape[1::-1])
    side = min(SIDE / scale, *size)
    corner = np.clip(centre - side / 2, 0, size - side)
    (x, y), reach = corner.astype(int), int(side) + 2
    part = picture[y : y + reach, x : x + reach].astype(np.float32)
    grey = cv2.cvtColor(part, cv2.COLOR_RGB2GRAY) if part.ndim == 3 else part
    left, top = corner % 1
    # OpenCV's filters alias when they shrink, which would betray the size of the file.
    box = left, top, min(left + side, grey.shape[1]), min(top + side, grey.shape[0])
    return np.asarray(Image.fromarray(grey).resize((SIDE, SIDE), Image.Resampling.LANCZOS, box))


def normalise_patch(patch: np.ndarray) -> np.ndarray:
    """The structure of a ``patch`` without its brightness and contrast, so that neither skin nor light counts."""
    structure = patch - cv2.GaussianBlur(patch, (0, 0), 2)
    strength = np.abs(structure)
    return np.asarray(structure / (cv2.blur(strength, (15, 15)) + strength.mean() / 2 + 1e-3))


def run_quality_model(weights: Mapping[str, np.ndarray], patch: np.ndarray) -> np.ndarray:
    """``[3]``: the logarithm of the detail per px if ``patch`` is coarse; the same if it is fine; its compression."""
    values = normalise_patch(patch)[..., None]
    for at, stride in enumerate(STRIDES):
        kernels = weights[f"{2 * at}.weight"]
        windows = sliding_window_view(values, (*kernels.shape[2:], kernels.shape[1]))[::stride, ::stride, 0]
        values = np.maximum(np.tensordot(windows, kernels.transpose(2, 3, 1, 0), 3) + weights[f"{2 * at}.bias"], 0)
    hidden = weights["10.weight"] @ values.mean(axis=(0, 1)) + weights["10.bias"]
    hidden *= (1 + np.tanh(hidden / 2)) / 2  # SiLU
    return np.asarray(weights["12.weight"] @ hidden + weights["12.bias"])
