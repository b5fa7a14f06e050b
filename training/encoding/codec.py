"""Define the interface of a codec, and load the one that the configuration names."""

from typing import Protocol

import numpy as np

from faceloom.training.config import CodecConfig


class Codec(Protocol):
    """An encoder from frames to latents, with the matching decoder.

    Sizes follow from the input: 49 frames of 480×720 give a latent grid of ``[13, 60, 90]``. Frames are uint8 RGB,
    their sides are multiples of 8, and a video has 4k+1 of them. Any other input raises ``ValueError``.

    Latents are not multiplied by a scaling factor. The encoders return the bit patterns of bfloat16 numbers as uint16,
    which :func:`faceloom.training.encoding.latents.bfloat16_values` converts to float32.
    """

    name: str
    moment_channels: int
    """The number of channels of the moments: 16, or 32 if a log-variance follows the mean."""

    @property
    def fingerprint(self) -> str:
        """A SHA-256 hash of everything that affects the latents of a given input."""

    def encode_video(self, frames: np.ndarray) -> np.ndarray:
        """Encode frames ``[4F−3, 8h, 8w, 3]`` into moments ``[moment_channels, F, h, w]``."""

    def encode_landmarks(self, frames: np.ndarray) -> np.ndarray:
        """Encode landmark drawings ``[4F−3, 8h, 8w, 3]`` into latents ``[16, F, h, w]``, the mode of their distribution."""

    def encode_reference(self, image: np.ndarray) -> np.ndarray:
        """Encode one image ``[8h, 8w, 3]`` into moments ``[moment_channels, 1, h, w]``."""

    def decode_landmarks(self, latents: np.ndarray) -> np.ndarray:
        """Decode the float32 latents ``[16, F, h, w]`` of landmark drawings into uint8 frames ``[4F−3, 8h, 8w, 3]``."""

    def decode(self, latents: np.ndarray) -> np.ndarray:
        """Decode the float32 latents ``[16, F, h, w]`` of a video into uint8 frames ``[4F−3, 8h, 8w, 3]``."""


def load_codec(config: CodecConfig, *, compiles: bool = False) -> Codec:
    """Create the codec that ``config`` names. Raise :class:`UserError` if its model is missing or cannot be loaded.

    Args:
        compiles: Whether to compile a VAE, which pays off only for many samples.
    """
    if config.codec == "vae":
        from faceloom.training.encoding.vae import VaeCodec

        return VaeCodec(
            config.vae_model,
            config.dtype,
            tiling=config.tiling,
            slicing=config.slicing,
            device=config.device,
            compiles=compiles,
        )
    from faceloom.training.encoding.pixels import PixelsCodec

    return PixelsCodec()
