"""Encodes pictures into latents during training: drawn landmarks with gradients, reference frames without.

Pixels are floats in [-1, 1], [B, 3, 4F−3, 8h, 8w] in R, G, B. Latents are [B, C, F, h, w], computed in the same way as the
stored latents of :mod:`faceloom.training.encoding.codec`.
"""

import itertools

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.utils.checkpoint import checkpoint

from faceloom.training._device_dtype import DeviceAndDtype
from faceloom.training._stand_ins.drawing_encoder import DrawingEncoder
from faceloom.training.config import CodecConfig
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE
from faceloom.training.encoding.pixels import BLACK, CHROMA_GAIN, DETAIL_GAIN, DRAWING_GAIN, LUMA_GAIN, QUARTER
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.encoding.vae import load_vae, read_config

_FRAMES_AT_A_TIME = 8
"""``num_sample_frames_batch_size`` of diffusers' AutoencoderKLCogVideoX. Another number gives other latents."""


class LandmarkGuider(DeviceAndDtype):
    """The trainable encoder of a CogVideoX VAE, which is the guider of SkyReels-A1 (§3.2). The VAE's decoder is not used.

    Gradients reach every parameter; the names are ``encoder.*`` as in the VAE. The encoder's activations are not kept for the
    backward pass, but recomputed for eight frames at a time. For 49 frames of 480×720 in bfloat16, this takes 34 GiB instead
    of 112 GiB: 21 while a group is recomputed, and the rest for the caches between groups and for gradients.
    """

    def __init__(self, encoder: nn.Module, scaling_factor: float) -> None:
        super().__init__()
        self.encoder = encoder
        self.scaling_factor = scaling_factor

    def forward(self, pixels: Tensor) -> Tensor:
        """``pixels`` [B, 3, 4F−3, 8h, 8w] → latents [B, 16, F, h, w]: the mode, times the VAE's scaling factor."""
        moments = _encode(self.encoder, pixels.to(self.dtype))
        latents: Tensor = self.scaling_factor * moments[:, :CHANNELS]
        return latents


class PixelsGuider(DeviceAndDtype):
    """A stand-in for machines without the VAE: the latents of the codec ``pixels`` plus a convolution that starts at zero.

    It only provides something to train in place of the real guider's encoder. ``grid`` is (h, w) of the latents it returns.
    If that is coarser than cells of 8×8 px, they are reduced by :func:`faceloom.training.encoding.shrink.shrunk`.
    With ``channels``, a :class:`DrawingEncoder` of that width takes the place of the convolution.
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
        """``pixels`` [B, 3, 4F−3, H, W] → latents [B, 16, F, *grid]."""
        if self.channels:
            # Pooling gives the same latents several times as fast, but with other last bits.
            frames = pixels.transpose(1, 2).flatten(0, 1)
            quarters = functional.avg_pool2d(frames, pixels.shape[-1] * QUARTER // (CELL * self.grid[1]))
            quarters = torch.unflatten(quarters, 0, (len(pixels), -1)).transpose(1, 2)
            latents = _subtract_black(_encode_quarters(quarters))
            learned: Tensor = self.encoder(quarters.to(self.dtype))
        else:
            latents = shrunk(drawing_latents(pixels), pixels.shape[-2] // (CELL * self.grid[0]))
            learned = self.conv(latents.to(self.dtype))
        return latents.to(self.dtype) + learned


class PictureEncoder(nn.Module):
    """The codec of the stored latents, for pictures that change during training, such as a reference with added noise.

    Frozen. Raises :class:`UserError` if the codec's model is missing or cannot be loaded.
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
        """``pixels`` [B, 3, 4F−3, 8h, 8w] → moments float32 [B, 16 or 32, F, h, w], unscaled, as the dataset stores them."""
        if self.vae is None:
            return pixel_latents(pixels)
        moments: Tensor = self.vae.encode(pixels.to(self.vae.dtype)).latent_dist.parameters
        return moments.float()


def latent_scale(codec: CodecConfig) -> float:
    """Factor between stored latents and those that the transformer sees: the VAE's scaling factor, or 1 for ``pixels``."""
    return float(read_config(codec.vae_model)["scaling_factor"]) if codec.codec == "vae" else 1.0


def pixel_latents(pixels: Tensor) -> Tensor:
    """Latents as :class:`faceloom.training.encoding.pixels.PixelsCodec` makes them, before it rounds to bfloat16.

    ``pixels`` [B, 3, 4F−3, 8h, 8w] → float32 [B, 16, F, h, w].
    """
    # Means first, because there are 16 times as many pixels. `avg_pool3d` would copy frames in their stored memory layout.
    *outer, height, width = pixels.shape
    fine = pixels.reshape(*outer, height // QUARTER, QUARTER, width // QUARTER, QUARTER)
    return _encode_quarters(fine.mean(dim=(-1, -3), dtype=torch.float32))


def _encode_quarters(quarters: Tensor) -> Tensor:
    """Mean colours of the cells' quarters [B, 3, 4F−3, 2h, 2w] → latents [B, 16, F, h, w]."""
    r, g, b = (((quarters + 1) * 127.5 - 128) / 128).unbind(1)
    luma = (r + 2 * g + b) / 4
    orange = (r - b) / 2
    green = (2 * g - r - b) / 4
    rows = luma[..., 0::2] + luma[..., 1::2]
    columns = luma[..., 0::2, :] + luma[..., 1::2, :]
    across = (columns[..., 0::2] - columns[..., 1::2]) / 4
    down = (rows[..., 0::2, :] - rows[..., 1::2, :]) / 4

    channels = [
        gain * _by_latent(functional.avg_pool2d(colour, CELL // QUARTER))
        for gain, colour in ((LUMA_GAIN, luma), (CHROMA_GAIN, orange), (CHROMA_GAIN, green))
    ]
    channels += [DETAIL_GAIN * _halves(_by_latent(detail)) for detail in (across, down)]
    return torch.cat(channels, dim=1)


def drawing_latents(pixels: Tensor) -> Tensor:
    """Like :func:`pixel_latents`, but for drawn landmarks, as the codec's ``encode_landmarks`` encodes them."""
    return _subtract_black(pixel_latents(pixels))


def _subtract_black(latents: Tensor) -> Tensor:
    return DRAWING_GAIN * (latents - torch.from_numpy(BLACK).to(latents.device))


def _by_latent(values: Tensor) -> Tensor:
    """One value per frame [B, 4F−3, h, w] → one channel per frame of a latent [B, 4, F, h, w]. Frame 0 fills latent 0."""
    filled = torch.cat([values[:, :1].expand(-1, STRIDE - 1, -1, -1), values], dim=1)
    return filled.reshape(len(filled), -1, STRIDE, *filled.shape[2:]).transpose(1, 2)


def _halves(channels: Tensor) -> Tensor:
    """Means of the first two and of the last two frames of each latent: [B, 4, F, h, w] → [B, 2, F, h, w]."""
    return (channels[:, 0::2] + channels[:, 1::2]) / 2


def _encode(encoder: nn.Module, pixels: Tensor) -> Tensor:
    """Moments [B, 32, F, h, w], with the same groups of frames and the same caches as ``AutoencoderKLCogVideoX.encode``.

    That method would keep the activations of all groups for the backward pass.
    """
    frames = pixels.shape[2]
    edges = [0, *range(_FRAMES_AT_A_TIME + frames % _FRAMES_AT_A_TIME, frames, _FRAMES_AT_A_TIME), frames]
    cache = None
    moments = []
    for start, end in itertools.pairwise(edges):
        group = pixels[:, :, start:end]
        if torch.is_grad_enabled():
            part, cache = checkpoint(encoder, group, None, cache, use_reentrant=False, preserve_rng_state=False)
        else:
            part, cache = encoder(group, None, cache)
        moments.append(part)
    return torch.cat(moments, dim=2)
