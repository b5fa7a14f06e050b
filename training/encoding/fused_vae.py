"""Compiled forward passes for the blocks of CogVideoX's VAE, which serve its encoder, its decoder and the landmark guider.

diffusers normalises, activates and pads in separate passes over tensors of a gigabyte, and cuDNN changes their layout
around each convolution. Here the channels stay last, and the compiler fuses all that lies between two convolutions.
Parameters, groups of frames and tiling remain those of diffusers, and the results differ only by rounding.

*Frames* in this module have the shape ``[B, T, H, W, C]``, whereas diffusers' *videos* have ``[B, C, T, H, W]``.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import torch
from diffusers.models.autoencoders.autoencoder_kl_cogvideox import CogVideoXResnetBlock3D
from diffusers.models.downsampling import CogVideoXDownsample3D
from torch import Tensor, nn
from torch._dynamo import config as dynamo_config
from torch.nn import functional

_MAX_GRAPHS = 256
"""The limit on the compiled variants of a function. Each size of block, tile and group of frames needs one."""
_PAST_FRAMES = 2
"""The number of earlier frames that a causal convolution sees."""


def fuse_vae_blocks(model: nn.Module) -> None:
    """Make all blocks of a VAE within ``model`` run compiled. Their parameters keep their names, shapes and layout."""
    for module in model.modules():
        if type(module) in _FUSED_CLASSES:
            module.__class__ = _FUSED_CLASSES[type(module)]


class _FusedResnet(CogVideoXResnetBlock3D):  # type: ignore[misc]
    """A residual block that runs :func:`_run_resnet`."""

    def forward(
        self,
        inputs: Tensor,
        _temb: None = None,
        zq: Tensor | None = None,
        conv_cache: dict[str, Tensor] | None = None,
    ) -> tuple[Tensor, dict[str, Tensor]]:
        """Return the block's output video, and the frames that the next group of frames needs.

        Args:
            _temb: diffusers' time embedding, which the VAE does not have.
            zq: The latents that modulate the norms of the decoder.
            conv_cache: The second result for the previous group of frames.
        """
        latents = None if zq is None else zq.contiguous()
        frames, new_cache = _call_compiled(
            _run_resnet, self, _to_frames(inputs).contiguous(), latents, conv_cache or {}
        )
        return _to_video(frames), new_cache


class _FusedDownsampler(CogVideoXDownsample3D):  # type: ignore[misc]
    """A downsampler that runs :func:`_downsample`."""

    def forward(self, video: Tensor) -> Tensor:
        """Halve a video's height and width, and in some blocks its frame rate."""
        return _to_video(_call_compiled(_downsample, self, _to_frames(video).contiguous()))


_FUSED_CLASSES: dict[type, type] = {CogVideoXResnetBlock3D: _FusedResnet, CogVideoXDownsample3D: _FusedDownsampler}


def _run_resnet(
    block: _FusedResnet, frames: Tensor, latents: Tensor | None, past_frames: dict[str, Tensor]
) -> tuple[Tensor, dict[str, Tensor]]:
    """Apply a residual block to frames, and also return the last input frames of each of its convolutions."""
    hidden = frames
    last_frames = {}
    for name, norm, causal_conv in (("conv1", block.norm1, block.conv1), ("conv2", block.norm2, block.conv2)):
        if latents is None:
            normalised = _normalise_groups(norm, hidden)
        else:
            # These convolutions see one position, so they may run before the upsampling instead of after it.
            scale = _upsample(_to_frames(norm.conv_y.conv(latents)), hidden.shape)
            shift = _upsample(_to_frames(norm.conv_b.conv(latents)), hidden.shape)
            normalised = _normalise_groups(norm.norm_layer, hidden) * scale + shift
        activated = block.nonlinearity(normalised).to(hidden.dtype)

        # Before the first group, the first frame stands in for the earlier ones.
        past = past_frames[name] if past_frames else activated[:, :1].expand(-1, _PAST_FRAMES, -1, -1, -1)
        padded = torch.cat([past, activated], dim=1).contiguous()
        last_frames[name] = padded[:, -_PAST_FRAMES:].clone()
        hidden = _to_frames(causal_conv.conv(_to_video(padded)))
    if block.in_channels != block.out_channels:
        frames = functional.linear(frames, block.conv_shortcut.weight.flatten(1), block.conv_shortcut.bias)
    return (hidden + frames).contiguous(), last_frames


def _normalise_groups(norm: nn.GroupNorm, frames: Tensor) -> Tensor:
    """Apply a group norm to frames, and return float32."""
    # Reduce each channel first. That reads the memory in order, and gives a GPU far more than 32 sums to share out.
    values = frames.float()
    channel_variance, channel_mean = torch.var_mean(values.flatten(1, 3), dim=1, correction=0)
    channel_mean = channel_mean.view(len(frames), norm.num_groups, -1)
    mean = channel_mean.mean(dim=2, keepdim=True)
    variance = (channel_variance.view_as(channel_mean) + (channel_mean - mean) ** 2).mean(dim=2, keepdim=True)

    gain: Tensor = norm.weight.view(norm.num_groups, -1) * torch.rsqrt(variance + norm.eps)
    per_channel = (len(frames), 1, 1, 1, -1)
    centred = values - mean.expand_as(gain).reshape(per_channel)
    return centred * gain.reshape(per_channel) + norm.bias


def _upsample(frames: Tensor, shape: torch.Size) -> Tensor:
    """Repeat the values of latent frames up to a shape. Of an odd number of frames, the first is not repeated in time."""
    times, rows, columns = (torch.arange(length, device=frames.device) for length in shape[1:4])
    num_single = shape[1] % 2 if shape[1] > 1 else 0
    times = (times - num_single) * (frames.shape[1] - num_single) // (shape[1] - num_single) + num_single
    rows = rows * frames.shape[2] // shape[2]
    columns = columns * frames.shape[3] // shape[3]
    return frames[:, times[:, None, None], rows[:, None], columns]


def _downsample(downsampler: _FusedDownsampler, frames: Tensor) -> Tensor:
    """Apply a downsampler to frames. One that compresses time averages pairs of frames, except for an odd first one."""
    if downsampler.compress_time and frames.shape[1] > 1:
        num_single = frames.shape[1] % 2
        pairs = frames[:, num_single:]
        frames = torch.cat([frames[:, :num_single], (pairs[:, 0::2] + pairs[:, 1::2]) / 2], dim=1)
    images = functional.pad(frames.flatten(0, 1), (0, 0, 0, 1, 0, 1))
    halved: Tensor = downsampler.conv(images.permute(0, 3, 1, 2)).permute(0, 2, 3, 1)
    return halved.reshape(*frames.shape[:2], *halved.shape[1:])


def _to_frames(video: Tensor) -> Tensor:
    """Return a view of a video with the channels last."""
    return video.permute(0, 2, 3, 4, 1)


def _to_video(frames: Tensor) -> Tensor:
    """Return a view of frames with diffusers' order of dimensions."""
    return frames.permute(0, 4, 1, 2, 3)


def _call_compiled(function: Callable[..., Any], *args: Any) -> Any:
    """Call the compiled form of a function, which may have more variants than torch's default allows."""
    with dynamo_config.patch(recompile_limit=_MAX_GRAPHS):
        return _compile_once(function)(*args)


@cache
def _compile_once(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return the compiled form of a function, for static shapes."""
    return torch.compile(function, dynamic=False)
