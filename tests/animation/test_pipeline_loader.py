"""How much of a model is loaded into GPU memory. There is no GPU: torch is made to say that there is one."""

import logging

import numpy as np
import pytest
import torch
from diffusers import ModelMixin

from faceloom.animation.animate_config import LoadConfig
from faceloom.animation.pipeline import PortraitAnimationPipeline
from faceloom.animation.pipeline_loader import load_pipeline
from faceloom.errors import UserError

GIB = 2**30


@pytest.mark.parametrize(("free_gib", "tiling", "blocks"), [(200, False, False), (10, True, False), (1, True, True)])
def test_memory_is_saved_if_what_is_free_asks_for_it(release, monkeypatch, free_gib, tiling, blocks):
    moved, by_block = [], []
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda *_: (8, 0))
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda *_: (free_gib * GIB, 200 * GIB))
    monkeypatch.setattr(torch.nn.Module, "to", lambda part, *to, **_: moved.append((part, str(to[0]))) or part)
    monkeypatch.setattr(ModelMixin, "enable_group_offload", lambda part, **_: by_block.append(part))
    pipeline = load_pipeline(release, LoadConfig())
    assert pipeline.vae.use_tiling is tiling
    assert by_block == ([pipeline.transformer] if blocks else [])
    on_gpu = [part for part, device in moved if device == "cuda"]
    assert pipeline.vae in on_gpu
    assert (pipeline.transformer in on_gpu) is not blocks


def test_running_out_of_memory_while_loading_is_one_sentence_with_the_remedy(release, monkeypatch):
    # torch has no class for this error on the CPU.
    monkeypatch.setattr("faceloom.animation.pipeline.load_model", lambda *_: torch.empty(10**15))
    with pytest.raises(
        UserError, match=r"^this machine ran out of memory; the model needs .* GiB; set load.tiling=true"
    ):
        load_pipeline(release, LoadConfig(device="cpu"))


def load_for(release, capability, free_gib, **settings):
    """Load for such a GPU, but stay on the CPU."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(torch.cuda, "is_available", lambda: True)
        patch.setattr(torch.cuda, "get_device_capability", lambda *_: capability)
        patch.setattr(torch.cuda, "mem_get_info", lambda *_: (free_gib * GIB, free_gib * GIB))
        patch.setattr(PortraitAnimationPipeline, "to", lambda pipeline, _: pipeline)
        patch.setattr("faceloom.animation.pipeline_loader._offload_blocks", lambda _: None)
        return load_pipeline(release, LoadConfig(**settings))


@pytest.mark.parametrize(
    ("capability", "free_gib", "dtype", "name"),
    [((7, 0), 32, torch.float16, "fp16"), ((7, 5), 1, torch.float16, "fp16"), ((8, 0), 1, torch.bfloat16, "bf16")],
)
def test_a_gpu_gets_a_type_for_which_it_has_fused_attention(release, capability, free_gib, dtype, name):
    pipeline = load_for(release, capability, free_gib)
    assert pipeline.transformer.dtype == pipeline.vae.dtype == pipeline.guider.dtype == dtype
    assert f"needed in {name}" in pipeline.memory.message


@pytest.mark.parametrize("offload", [True, "blocks"])
def test_fp16_that_only_waits_on_the_cpu_brings_no_warning(release, monkeypatch, offload):
    warned = []
    monkeypatch.setattr(logging.getLogger("diffusers.pipelines.pipeline_utils"), "warning", warned.append)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda *_: (7, 5))
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda *_: (15 * GIB, 15 * GIB))
    monkeypatch.setattr("faceloom.animation.pipeline_loader._offload_blocks", lambda _: None)
    monkeypatch.setattr("diffusers.pipelines.pipeline_utils.get_device", lambda: "cuda")
    pipeline = load_pipeline(release, LoadConfig(device="cuda", offload=offload))
    assert (pipeline.transformer.dtype, warned) == (torch.float16, [])
    PortraitAnimationPipeline.from_pretrained(release, device="cpu", dtype=torch.float16)  # which would run there
    assert sum("cannot run with `cpu`" in line for line in warned) == 4


def test_both_precisions_of_an_old_gpu_give_the_frames_of_float32(release):
    pictures = np.random.default_rng(0).integers(0, 256, (8, 32, 48, 3), np.uint8)
    mixed = load_for(release, (7, 5), 32, dtype="fp32")
    assert (mixed.transformer.dtype, mixed.vae.dtype) == (torch.float32, torch.float16)
    exact, *others = (
        np.array([*each(pictures[0], np.zeros((512, 512, 3), np.uint8), pictures, pictures[0], steps=2)], float)
        for each in (load_pipeline(release, LoadConfig(device="cpu")), load_for(release, (7, 5), 32), mixed)
    )
    assert max(np.abs(each - exact).mean() for each in others) < 1 < exact.std()
