"""Run a small convolutional model, in NumPy, that estimates a face's detail and its compression artefacts.

``bench.picture`` trains the model. It sees grey patches at two scales: a *coarse* patch shows the eyes and the mouth,
and a *fine* patch shows one eye.
"""

from collections.abc import Mapping

import cv2
import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from PIL import Image

from faceloom.landmarks.topology import LEFT_EYE, MOUTH_CORNERS, RIGHT_EYE

STRIDES = 2, 2, 2, 1
"""The strides of the model's four convolutions."""
SIDE = 112
"""The width and height of a patch in px."""
COARSE_PX = 160
"""The height to which a face is scaled for the coarse patch, which shows the eyes and the mouth."""
FINE_PX = 400
"""The height to which a face is scaled for a fine patch, which shows one eye."""
EYES = (list(RIGHT_EYE.corners), list(LEFT_EYE.corners))
"""The landmarks of the two corners of each eye."""
MOUTH_CORNER_INDICES = list(MOUTH_CORNERS)
"""The landmarks of the corners of the mouth."""


def crop_patch(image: np.ndarray, centre: np.ndarray, scale: float) -> np.ndarray:
    """Return a grey patch of an image as float32 ``[112, 112]``. The patch is shifted so that it lies inside the image.

    Args:
        image: RGB ``[H, W, 3]`` or grey ``[H, W]``.
        centre: The patch's centre, x and y in px.
        scale: The enlargement, in patch px per image px.
    """
    size = np.array(image.shape[1::-1])
    side = min(SIDE / scale, *size)
    corner = np.clip(centre - side / 2, 0, size - side)
    x, y = corner.astype(int)
    extent = int(side) + 2
    pixels = image[y : y + extent, x : x + extent].astype(np.float32)
    grey = cv2.cvtColor(pixels, cv2.COLOR_RGB2GRAY) if pixels.ndim == 3 else pixels
    left, top = corner % 1
    # Resize with Pillow. OpenCV's filters alias when they shrink, which would reveal the source's resolution to the
    # model.
    box = left, top, min(left + side, grey.shape[1]), min(top + side, grey.shape[0])
    return np.asarray(Image.fromarray(grey).resize((SIDE, SIDE), Image.Resampling.LANCZOS, box))


def normalise_patch(patch: np.ndarray) -> np.ndarray:
    """Return the fine structure of ``patch`` without brightness and contrast, so that skin tone and light do not count."""
    structure = patch - cv2.GaussianBlur(patch, (0, 0), 2)
    strength = np.abs(structure)
    return np.asarray(structure / (cv2.blur(strength, (15, 15)) + strength.mean() / 2 + 1e-3))


def run_quality_model(weights: Mapping[str, np.ndarray], patch: np.ndarray) -> np.ndarray:
    """Run the model on one grey patch from :func:`crop_patch`.

    Args:
        weights: The parameters by their names in the ``nn.Sequential`` that was trained. Modules 0, 2, 4 and 6 are
            convolutions, each followed by a ReLU. After global average pooling, 10 and 12 are linear layers.

    Returns:
        Three values: the logarithm of the detail per px, valid for a coarse patch; the logarithm of the detail per px,
        valid for a fine patch; and the strength of the compression.
    """
    values = normalise_patch(patch)[..., None]
    for layer, stride in enumerate(STRIDES):
        kernels = weights[f"{2 * layer}.weight"]
        windows = sliding_window_view(values, (*kernels.shape[2:], kernels.shape[1]))[::stride, ::stride, 0]
        values = np.maximum(np.tensordot(windows, kernels.transpose(2, 3, 1, 0), 3) + weights[f"{2 * layer}.bias"], 0)
    hidden = weights["10.weight"] @ values.mean(axis=(0, 1)) + weights["10.bias"]
    hidden *= (1 + np.tanh(hidden / 2)) / 2  # SiLU
    return np.asarray(weights["12.weight"] @ hidden + weights["12.bias"])
