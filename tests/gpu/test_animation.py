"""A window of an animation on a fake GPU, with each kind of offloading."""

import numpy as np
import pytest
import torch

from faceloom.animation.memory_plan import MemoryPlan
from faceloom.animation.pipeline import PortraitAnimationPipeline
from faceloom.animation.pipeline_loader import _offload_blocks
from faceloom.training.config import CodecConfig, ModelConfig
from faceloom.training.diffusion.sampling import load_scheduler
from faceloom.training.networks.cogvideox_5b import SCHEDULER
from faceloom.training.networks.model import build_model
from tests.gpu.fake_cuda import CUDA, GIB, fake_tensors, loaded, on_fake_gpu
from tests.gpu.real_size import BLOCKS, GRID, real_siglip, real_vae, with_blocks


def animating(offload, blocks):
    with with_blocks(blocks):
        model = build_model(ModelConfig(), CodecConfig(codec="vae"), GRID, guider=True, device="meta").bfloat16().eval()
        others = real_vae(), real_siglip(layers=min(blocks, 27))
    scheduler = load_scheduler(SCHEDULER)
    with fake_tensors() as watch:
        loaded(model)
        pipeline = PortraitAnimationPipeline(
            model.transformer, model.face, model.guider, scheduler, *map(loaded, others)
        )
        if offload == "blocks":
            _offload_blocks(pipeline)
        elif offload:
            pipeline.enable_model_cpu_offload(device="cuda")
        else:
            pipeline.to(CUDA)
        watch.take()
        pictures = np.zeros((48, 480, 720, 3), np.uint8)
        list(pipeline(pictures[0], np.zeros((512, 512, 3), np.uint8), pictures, pictures[0], steps=1))
        return watch.take()


@pytest.mark.parametrize(
    ("offload", "blocks"),
    [(True, 1), *(pytest.param(*case, marks=pytest.mark.slow) for case in [(False, BLOCKS), ("blocks", 2)])],
)
def test_an_animation_stays_within_its_memory_plan(offload, blocks):
    counts, needed = on_fake_gpu(animating, offload, blocks), MemoryPlan(offload, tiling=False).needed_bytes
    print(f"peak {counts.peak / GIB:.2f} GiB, planned {needed / GIB:.2f}")  # noqa: T201
    assert counts.peak < needed
    assert counts.flops[torch.bfloat16] > 0.99 * counts.flops.total(), "only SigLIP computes in float32"
