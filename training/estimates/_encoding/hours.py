"""How long encoding takes, computed without encoding anything."""

import math
from collections.abc import Mapping

import torch

from faceloom.host._plural import pluralize
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.training.config import CodecConfig, EncodeConfig
from faceloom.training.encoding.vae import _describe_missing_vae, read_config
from faceloom.training.estimates.flops import forward_flops, peak_flops
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.guider import LandmarkGuider

_UTILISATION = 0.4
"""Share of a GPU's peak. A guess, as in the plan of a training run."""
_CPU_S = 0.6
"""CPU seconds for a real sample with the codec ``pixels``. A GPU is taken to wait as long for decoding and drawing."""
_USUAL_GPU = "A800"
_RAY_GPU = "accelerator_type:"


def describe_encoding_time(config: EncodeConfig, samples: int, resources: Mapping[str, float], workers: int) -> str:
    """Say how long ``workers`` encoders need for ``samples``, on a cluster with Ray's ``resources``."""
    cpu_s = samples * _CPU_S / workers
    if config.codec.codec == "pixels":
        return f"about {_format_time(cpu_s)}, at {_CPU_S:g} s per sample and worker"
    flops = count_sample_flops(config.codec)
    kinds = [name.removeprefix(_RAY_GPU) for name in resources if name.startswith(_RAY_GPU)]
    known = [(peak, kind) for kind in kinds if (peak := peak_flops(kind, "bf16"))]
    peak, kind = min(known, default=(peak_flops(_USUAL_GPU, "bf16") or 0.0, _USUAL_GPU))
    gpu_s = samples * flops / (peak * _UTILISATION)
    basis = f"{flops / 1e12:.3g} TFLOP per sample, at a guessed {_UTILISATION:.0%} of the {kind}'s peak for bf16"
    if not config.run.gpus:
        return f"not known for CPUs; one GPU would need about {_format_time(gpu_s)} ({basis})"
    gpus = math.ceil(workers * min(1.0, config.run.gpus))
    how = "about" if config.codec.dtype == "bf16" and not config.codec.tiling else "more than"
    return f"{how} {_format_time(gpu_s / gpus + cpu_s)} on {pluralize(gpus, 'GPU')} ({basis})"


def count_sample_flops(codec: CodecConfig) -> int:
    """Operations of the VAE for video, drawings and reference, without tiling. Reads no weights.

    A VAE that this machine lacks counts as CogVideoX-5B's.
    """
    from diffusers import AutoencoderKLCogVideoX

    sizes = cogvideox_5b.VAE if _describe_missing_vae(codec) else read_config(codec.vae_model)
    with torch.device("meta"):
        encoder = LandmarkGuider(AutoencoderKLCogVideoX.from_config(dict(sizes)).encoder, 1.0)
        video, picture = (forward_flops(encoder, torch.empty(1, 3, frames, HEIGHT, WIDTH)) for frames in (FRAMES, 1))
    return 2 * video + picture


def _format_time(seconds: float) -> str:
    return f"{seconds / 3600:,.1f} hours" if seconds >= 3600 else pluralize(math.ceil(seconds / 60), "minute")
