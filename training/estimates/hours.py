"""Estimate how long ``faceloom encode`` takes, without encoding anything.

The codec that computes the latents is CogVideoX's VAE, whose operations are counted, or the model-free ``pixels``.
"""

import math
from collections.abc import Mapping

import torch

from faceloom.host.messages.numbers import format_duration
from faceloom.host.messages.plural import pluralize
from faceloom.runtime.nodes.needs import GPU_RESOURCE_PREFIX
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.training.config import CodecConfig, EncodeConfig
from faceloom.training.encoding.vae import describe_missing_vae, read_config
from faceloom.training.estimates.flops import forward_flops, peak_flops
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.guider import LandmarkGuider

_UTILISATION = 0.4
"""The fraction of a GPU's peak rate that encoding sustains. It is a guess, as in the plan of a training run."""
_CPU_S_PER_SAMPLE = 0.6
"""The CPU seconds for a real sample with the codec ``pixels``. A GPU is assumed to wait as long for decoding and drawing.
"""
_DEFAULT_GPU = "A800"
"""The GPU model that is assumed if the cluster has none with a known peak rate."""


def describe_encoding_time(config: EncodeConfig, samples: int, resources: Mapping[str, float], workers: int) -> str:
    """Return a phrase with the estimated encoding time and its basis.

    Args:
        samples: The number of samples to encode.
        resources: The Ray resources of the cluster. The estimate uses its slowest known GPU model.
        workers: The number of encoding workers.
    """
    cpu_s = samples * _CPU_S_PER_SAMPLE / workers
    if config.codec.codec == "pixels":
        return f"about {format_duration(cpu_s)}, at {_CPU_S_PER_SAMPLE:g} s per sample and worker"
    flops = count_sample_flops(config.codec)
    kinds = [name.removeprefix(GPU_RESOURCE_PREFIX) for name in resources if name.startswith(GPU_RESOURCE_PREFIX)]
    known_peaks = [(peak, kind) for kind in kinds if (peak := peak_flops(kind, "bf16"))]
    peak, kind = min(known_peaks, default=(peak_flops(_DEFAULT_GPU, "bf16") or 0.0, _DEFAULT_GPU))
    gpu_s = samples * flops / (peak * _UTILISATION)
    basis = f"{flops / 1e12:.3g} TFLOP per sample, assuming {_UTILISATION:.0%} of the {kind}'s bf16 peak"
    if not config.run.gpus:
        return f"unknown for CPUs; one GPU would need about {format_duration(gpu_s)} ({basis})"

    # `run.gpus` is the GPU share of one worker. Workers may share a GPU, but each computes on at most one. The estimate
    # assumes bf16 without tiling, and is only a lower bound otherwise.
    num_gpus = math.ceil(workers * min(1.0, config.run.gpus))
    qualifier = "about" if config.codec.dtype == "bf16" and not config.codec.tiling else "more than"
    return f"{qualifier} {format_duration(gpu_s / num_gpus + cpu_s)} on {pluralize(num_gpus, 'GPU')} ({basis})"


def count_sample_flops(codec: CodecConfig) -> int:
    """Count the VAE's operations for a sample's video, landmark drawings and reference image, without tiling.

    This reads no weights. A VAE that this machine lacks counts as CogVideoX-5B's.
    """
    from diffusers import AutoencoderKLCogVideoX

    vae_config = cogvideox_5b.VAE if describe_missing_vae(codec) else read_config(codec.vae_model)
    with torch.device("meta"):
        # The guider class is just a wrapper around a VAE's encoder. Its scaling factor, 1.0, does not affect the count.
        encoder = LandmarkGuider(AutoencoderKLCogVideoX.from_config(dict(vae_config)).encoder, 1.0)
        video_flops, image_flops = (
            forward_flops(encoder, torch.empty(1, 3, num_frames, HEIGHT, WIDTH)) for num_frames in (FRAMES, 1)
        )

    # The landmark drawings are a second video of the same size.
    return 2 * video_flops + image_flops
