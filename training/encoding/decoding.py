"""Decode the model's latents into full-size frames for viewing."""

from collections.abc import Callable

import cv2
import numpy as np
from torch import Tensor

from faceloom.shards.schema import HEIGHT, WIDTH


def whole_frames(decode: Callable[[np.ndarray], np.ndarray], latents: Tensor, scale: float) -> np.ndarray:
    """Decode the latents of one sample into uint8 frames ``[4F−3, 480, 720, 3]``.

    Downsampled latents (see :mod:`faceloom.training.encoding.shrink`) decode to smaller frames, which are then enlarged.

    Args:
        decode: The codec's ``decode`` or ``decode_landmarks``.
        latents: The scaled latents that the model works with, ``[1, F, 16, h, w]``.
        scale: The factor by which the codec's latents were multiplied.
    """
    frames = decode((latents[0].float() / scale).transpose(0, 1).contiguous().cpu().numpy())
    if frames.shape[1:3] == (HEIGHT, WIDTH):
        return frames
    return np.stack([cv2.resize(frame, (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC) for frame in frames])
