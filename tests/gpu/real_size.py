"""Networks and samples of the real size, without values."""

from unittest import mock

import torch
from diffusers import AutoencoderKLCogVideoX
from transformers import SiglipVisionConfig, SiglipVisionModel

from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.batches.randomness import Draws
from faceloom.training.encoding import vae
from faceloom.training.networks import cogvideox_5b
from tests.gpu.fake_cuda import loaded, on_meta

BLOCKS = 42
GRID = (60, 90)


def with_blocks(blocks):
    """A context in which CogVideoX-5B has this many blocks. With fewer than all, its VAE is shallower, too."""
    return mock.patch.multiple(
        cogvideox_5b,
        TRANSFORMER=cogvideox_5b.TRANSFORMER | {"num_layers": blocks},
        VAE=cogvideox_5b.VAE | ({"layers_per_block": 1} if blocks < BLOCKS else {}),
    )


def real_siglip(layers):
    """The real one has 27 layers."""
    sizes = {"hidden_size": 1152, "intermediate_size": 4304, "num_attention_heads": 16}
    return on_meta(
        SiglipVisionModel, SiglipVisionConfig(image_size=384, patch_size=14, num_hidden_layers=layers, **sizes)
    )


def real_vae():
    return on_meta(AutoencoderKLCogVideoX, **cogvideox_5b.VAE).bfloat16()


def with_vae():
    """A context in which the codec finds its VAE. Enter it before ``fake_tensors``."""
    network = real_vae()
    return mock.patch.multiple(vae, load_vae=lambda *_: loaded(network), read_config=lambda _: {})


def batch(landmarks):
    """One sample in host memory, whose ``landmarks`` are ``cached`` or ``rendered``."""

    def empty(*shape, dtype=torch.float32):
        return torch.empty(1, *shape, dtype=dtype)

    noises = [empty(frames, 16, *GRID) for frames in (13, 13, 1)]
    return PreparedBatch(
        clip_ids=("clip",),
        video=empty(32, 13, *GRID, dtype=torch.bfloat16),
        reference=empty(32, 1, *GRID, dtype=torch.bfloat16),
        reference_pixels=None,
        landmarks=empty(16, 13, *GRID, dtype=torch.bfloat16) if landmarks == "cached" else None,
        renders=empty(49, 480, 720, 3, dtype=torch.uint8) if landmarks == "rendered" else None,
        face_tokens=empty(729, 1152, dtype=torch.float16),
        weight=empty(13, *GRID),
        draws=Draws(empty(dtype=torch.int64), *noises, None, None, *[empty(dtype=torch.bool)] * 3),
        scale=0.7,
        mean_weight=1.0,
        above_1=0.0,
    )
