"""Measure the pixel differences between a generated frame and the ground truth, such as a frame of a held-out sample.

Differences are in *levels*, the steps of an 8-bit value from 0 to 255.
"""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame

_SSIM_SIGMA_PX = 1.5
_SSIM_WINDOW_PX = 11
_C1 = (0.01 * 255) ** 2
"""The constant that stabilises the luminance term of SSIM."""
_C2 = (0.03 * 255) ** 2
"""The constant that stabilises the contrast and structure term of SSIM."""


def absolute_error(a: Frame, b: Frame) -> float:
    """Return the mean absolute difference between two frames, uint8 ``[H, W, 3]``, in levels out of 255."""
    return float(cv2.absdiff(a, b).mean())


def squared_error(a: Frame, b: Frame) -> float:
    """Return the mean squared difference between two frames, in levels², as :func:`psnr_db` takes it."""
    return float(cv2.norm(a, b, cv2.NORM_L2SQR) / a.size)


def psnr_db(squared_error: float) -> float:
    """Convert a mean squared error in levels² to the peak signal-to-noise ratio in dB, which is infinite for an error
    of 0.
    """
    return float(10 * np.log10(255**2 / squared_error)) if squared_error > 0 else float("inf")


def structural_similarity(a: Frame, b: Frame) -> float:
    """Return the SSIM of the luma of two RGB frames, which is 1 if they are equal.

    This follows Wang et al., *Image quality assessment: from error visibility to structural similarity* (2004), with
    Gaussian windows of 11 px, σ = 1.5 and K = (0.01, 0.03). Only windows that lie inside the frame count, so its sides
    must be at least 11 px.
    """
    x, y = (cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY).astype(np.float64) for frame in (a, b))
    mean_x = _average_locally(x)
    mean_y = _average_locally(y)
    variance_sum = _average_locally(x * x) - mean_x**2 + _average_locally(y * y) - mean_y**2
    covariance = _average_locally(x * y) - mean_x * mean_y
    ssim_map = (2 * mean_x * mean_y + _C1) * (2 * covariance + _C2)
    ssim_map /= (mean_x**2 + mean_y**2 + _C1) * (variance_sum + _C2)
    return float(ssim_map.mean())


def _average_locally(values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return the Gaussian-weighted mean of each SSIM window that lies entirely inside the image."""
    radius = _SSIM_WINDOW_PX // 2
    blurred = cv2.GaussianBlur(values, (_SSIM_WINDOW_PX, _SSIM_WINDOW_PX), _SSIM_SIGMA_PX)
    return np.asarray(blurred[radius:-radius, radius:-radius], np.float64)
