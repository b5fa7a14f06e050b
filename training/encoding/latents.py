"""Define the latent grid that all codecs share, and convert to and from bfloat16, which NumPy lacks.

A cell covers 8×8 px. In time, latent frame 0 stands for video frame 0 alone, and latent frame k for frames 4k−3 … 4k,
as in CogVideoX's causal VAE. 49 frames thus give 13 latent frames.
"""

import numpy as np

CELL = 8
"""The side length of a latent cell, in pixels."""

STRIDE = 4
"""The number of video frames per latent frame, after the first."""

CHANNELS = 16
"""The number of latent channels. A codec that also stores the log-variance after the mean has twice as many."""


def check_frames(frames: np.ndarray) -> None:
    """Raise ``ValueError`` unless ``frames`` are uint8 [4k+1, H, W, 3] with H and W multiples of 8."""
    shape = frames.shape
    is_video_shape = frames.ndim == 4 and shape[0] % STRIDE == 1 and shape[3] == 3
    if frames.dtype != np.uint8 or not is_video_shape or shape[1] % CELL or shape[2] % CELL:
        raise ValueError(f"expected frames uint8 [4k+1, 8h, 8w, 3], got {frames.dtype} {list(shape)}")


def check_latents(latents: np.ndarray) -> None:
    """Raise ``ValueError`` unless ``latents`` are float32 [16, F, h, w]."""
    if latents.dtype != np.float32 or latents.ndim != 4 or latents.shape[0] != CHANNELS:
        raise ValueError(f"expected latents float32 [16, F, h, w], got {latents.dtype} {list(latents.shape)}")


def bfloat16_bits(values: np.ndarray) -> np.ndarray:
    """Round float32 values to the nearest bfloat16, with ties to even, and return the bit patterns as uint16.

    Raises:
        ValueError: If a value is NaN or infinite, because rounding could turn its bits into a finite number.
    """
    if not np.isfinite(values).all():
        raise ValueError("the latents contain a value that is not finite")
    bits = np.ascontiguousarray(values, np.float32).view(np.uint32)

    # A bfloat16 is the upper half of a float32. Adding just under half of its last place rounds to the nearest, and
    # adding its lowest bit as well rounds a tie up only if that bit is odd.
    tie_breaker = (bits >> 16) & 1
    return np.asarray((bits + np.uint32(0x7FFF) + tie_breaker) >> 16, np.uint16)


def bfloat16_values(bits: np.ndarray) -> np.ndarray:
    """Convert uint16 bit patterns of bfloat16 numbers to float32, without any rounding."""
    return (bits.astype(np.uint32) << 16).view(np.float32)
