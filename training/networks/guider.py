"""Encode images into latents during training: landmark drawings with gradients, and reference frames without.

The guider encodes the drawings. For the latents of the codec ``pixels``, see :mod:`faceloom.training.encoding.pixels`.

Pixels are RGB floats in [-1, 1], ``[B, 3, 4F−3, 8h, 8w]``. Latents are ``[B, C, F, h, w]``, and are computed in the
same way as the stored ones. Each latent frame covers four video frames (``STRIDE``), except that the first covers one.
A cell has 8×8 px (``CELL``), and each of its four *quarters* has 4×4 px (``QUARTER``).
"""

import itertools

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.checkpoint import checkpoint

from faceloom.training.config import CodecConfig
from faceloom.training.cpu_models.drawing_encoder import DrawingEncoder
from faceloom.training.device_dtype import DeviceAndDtype
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE
from faceloom.training.encoding.pixels import BLACK, CHROMA_GAIN, DETAIL_GAIN, DRAWING_GAIN, LUMA_GAIN, QUARTER
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.encoding.vae import load_vae, read_config

_FRAMES_PER_GROUP = 8
"""The ``num_sample_frames_batch_size`` of diffusers' ``AutoencoderKLCogVideoX``. Another value would give other latents."""


class LandmarkGuider(DeviceAndDtype):
    """The landmark guider of SkyReels-A1 (§3.2): the trainable encoder of a CogVideoX VAE, without its decoder.

    Gradients reach every parameter, and the parameters are named ``encoder.*`` as in the VAE. Activations are not kept
    for the backward pass, but recomputed in groups of eight frames. For 49 frames of 480×720 in bfloat16, this takes 34
    GiB instead of 112 GiB: 21 GiB while a group is recomputed, and the rest for the caches between groups and for
    gradients.
    """

    def __init__(self, encoder: nn.Module, scaling_factor: float) -> None:
        super().__init__()
        self.encoder = encoder
        self.scaling_factor = scaling_factor

    def forward(self, pixels: Tensor) -> Tensor:
        """Encode drawings ``[B, 3, 4F−3, 8h, 8w]`` into latents ``[B, 16, F, h, w]``: the mode, times the VAE's scaling
        factor.
        """
        moments = _encode_in_groups(self.encoder, pixels.to(self.dtype))
        latents: Tensor = self.scaling_factor * moments[:, :CHANNELS]
        return latents


class PixelsGuider(DeviceAndDtype):
    """A small guider for machines without the VAE: the latents of the codec ``pixels``, plus a learnt term that starts
    at zero.

    It only provides something to train in place of the real guider's encoder.

    Args:
        grid: The height and width of the output latents. If it is coarser than cells of 8×8 px, the latents are
            downsampled as by :func:`faceloom.training.encoding.shrink.shrunk`.
        channels: The width of the :class:`DrawingEncoder` that computes the learnt term. With 0, one convolution does.
    """

    def __init__(self, grid: tuple[int, int], channels: int = 0) -> None:
        super().__init__()
        self.grid = grid
        self.channels = channels
        if channels:
            self.encoder = DrawingEncoder(grid, channels)
            return
        self.conv = nn.Conv3d(CHANNELS, CHANNELS, kernel_size=3, padding=1)
        nn.init.zeros_(self.conv.weight)
        if self.conv.bias is not None:
            nn.init.zeros_(self.conv.bias)

    def forward(self, pixels: Tensor) -> Tensor:
        """Encode drawings ``[B, 3, 4F−3, H, W]`` into latents ``[B, 16, F, *grid]``."""
        if self.channels:
            # Pooling the frames gives the same latents as shrinking afterwards, apart from the last bits, and is
            # several times as fast.
            # Pool each frame to twice the size of the output grid, which gives one value per quarter of an output cell.
            frames = pixels.transpose(1, 2).flatten(0, 1)
            quarters = functional.avg_pool2d(frames, pixels.shape[-1] * QUARTER // (CELL * self.grid[1]))
            quarters = torch.unflatten(quarters, 0, (len(pixels), -1)).transpose(1, 2)
            latents = _subtract_black(_encode_quarters(quarters))
            residual: Tensor = self.encoder(quarters.to(self.dtype))
        else:
            latents = shrunk(drawing_latents(pixels), pixels.shape[-2] // (CELL * self.grid[0]))
            residual = self.conv(latents.to(self.dtype))
        return latents.to(self.dtype) + residual


class PictureEncoder(nn.Module):
    """A frozen copy of the dataset's codec, for images that change during training, such as a reference with added noise.

    Raises:
        UserError: If the codec's model is missing or cannot be loaded.
    """

    def __init__(self, codec: CodecConfig) -> None:
        super().__init__()
        self.vae = None
        if codec.codec == "vae":
            self.vae = load_vae(codec.vae_model, codec.dtype)
            self.vae.decoder = None
            if codec.tiling:
                self.vae.enable_tiling()
        self.requires_grad_(False)

    @torch.no_grad()
    def forward(self, pixels: Tensor) -> Tensor:
        """Encode pixels ``[B, 3, 4F−3, 8h, 8w]`` into float32 moments ``[B, 16 or 32, F, h, w]``, unscaled as in the
        dataset.
        """
        if self.vae is None:
            return pixel_latents(pixels)
        moments: Tensor = self.vae.encode(pixels.to(self.vae.dtype)).latent_dist.parameters
        return moments.float()


def latent_scale(codec: CodecConfig) -> float:
    """Return the factor from stored latents to those that the transformer sees: the VAE's scaling factor, or 1 for
    ``pixels``.
    """
    return float(read_config(codec.vae_model)["scaling_factor"]) if codec.codec == "vae" else 1.0


def pixel_latents(pixels: Tensor) -> Tensor:
    """Encode pixels ``[B, 3, 4F−3, 8h, 8w]`` into float32 latents ``[B, 16, F, h, w]`` of the codec ``pixels``.

    They equal those of :class:`faceloom.training.encoding.pixels.PixelsCodec` before it rounds to bfloat16.
    """
    # Average first, because there are 16 times as many pixels as quarters. `avg_pool3d` would copy frames that are in
    # their stored memory layout.
    *leading_dims, height, width = pixels.shape
    quarter_pixels = pixels.reshape(*leading_dims, height // QUARTER, QUARTER, width // QUARTER, QUARTER)
    return _encode_quarters(quarter_pixels.mean(dim=(-1, -3), dtype=torch.float32))


def _encode_quarters(quarters: Tensor) -> Tensor:
    """Encode the mean colours of the cells' quarters ``[B, 3, 4F−3, 2h, 2w]``, in [-1, 1], into latents
    ``[B, 16, F, h, w]``.

    Channels 0 to 11 are a cell's mean luma, orange and green (YCoCg), each for four frames. Channels 12 to 15 are the
    differences in luma between its left and right halves and between its upper and lower halves, each for two pairs of
    frames. The gains bring the channels of ordinary footage to a standard deviation of 0.2 to 1.3.
    """
    # Return to values from 0 to 255, and normalise them as the codec does, to (value - 128) / 128.
    r, g, b = (((quarters + 1) * 127.5 - 128) / 128).unbind(1)
    luma = (r + 2 * g + b) / 4
    orange = (r - b) / 2
    green = (2 * g - r - b) / 4

    # Sum the two quarters in each row and in each column of a cell. `across` is then half the difference between the
    # means of the left and right halves, and `down` that of the upper and lower halves.
    rows = luma[..., 0::2] + luma[..., 1::2]
    columns = luma[..., 0::2, :] + luma[..., 1::2, :]
    across = (columns[..., 0::2] - columns[..., 1::2]) / 4
    down = (rows[..., 0::2, :] - rows[..., 1::2, :]) / 4

    channels = [
        gain * _frames_to_channels(functional.avg_pool2d(colour, CELL // QUARTER))
        for gain, colour in ((LUMA_GAIN, luma), (CHROMA_GAIN, orange), (CHROMA_GAIN, green))
    ]
    channels += [DETAIL_GAIN * _average_frame_pairs(_frames_to_channels(detail)) for detail in (across, down)]
    return torch.cat(channels, dim=1)


def drawing_latents(pixels: Tensor) -> Tensor:
    """Encode landmark drawings ``[B, 3, 4F−3, 8h, 8w]`` into float32 latents ``[B, 16, F, h, w]``, as the codec
    ``pixels`` does.
    """
    return _subtract_black(pixel_latents(pixels))


def _subtract_black(latents: Tensor) -> Tensor:
    """Turn ordinary latents of the codec ``pixels`` into those of a drawing: their amplified difference from black."""
    return DRAWING_GAIN * (latents - torch.from_numpy(BLACK).to(latents.device))


def _frames_to_channels(values: Tensor) -> Tensor:
    """Regroup values per frame ``[B, 4F−3, h, w]`` into four channels per latent frame, ``[B, 4, F, h, w]``.

    Frame 0 fills all four channels of latent frame 0.
    """
    padded = torch.cat([values[:, :1].expand(-1, STRIDE - 1, -1, -1), values], dim=1)
    return padded.reshape(len(padded), -1, STRIDE, *padded.shape[2:]).transpose(1, 2)


def _average_frame_pairs(channels: Tensor) -> Tensor:
    """Average the first two and the last two frames of each latent frame, from ``[B, 4, F, h, w]`` to
    ``[B, 2, F, h, w]``.
    """
    return (channels[:, 0::2] + channels[:, 1::2]) / 2


def _encode_in_groups(encoder: nn.Module, pixels: Tensor) -> Tensor:
    """Run a VAE's encoder on groups of frames with activation checkpointing, and return the moments ``[B, 32, F, h, w]``.

    The groups and the caches between them are those of ``AutoencoderKLCogVideoX.encode``, but that method would keep
    the activations of all groups for the backward pass.
    """
    num_frames = pixels.shape[2]

    # The first group also takes the frames that do not fill a group.
    group_edges = [
        0,
        *range(_FRAMES_PER_GROUP + num_frames % _FRAMES_PER_GROUP, num_frames, _FRAMES_PER_GROUP),
        num_frames,
    ]

    # The cache carries the last frames of each causal convolution into the next group. The encoder's second argument is
    # a time embedding, which is not used.
    cache = None
    moments = []
    for start, end in itertools.pairwise(group_edges):
        group = pixels[:, :, start:end]
        if torch.is_grad_enabled():
            group_moments, cache = checkpoint(
                encoder, group, None, cache, use_reentrant=False, preserve_rng_state=False
            )
        else:
            group_moments, cache = encoder(group, None, cache)
        moments.append(group_moments)
    return torch.cat(moments, dim=2)
