"""The animation pipeline, with its networks brought to the GPU one by one, and a VAE that decodes tiles."""

import tempfile
from pathlib import Path

import numpy as np
import torch
from transformers import SiglipVisionConfig, SiglipVisionModel

from bench.training.gpu_paths.finding import Finding, compare, measure
from bench.training.gpu_paths.sizes import SIZES, SMALL_GRID, Size, moving
from bench.training.gpu_paths.vae import save_vae
from faceloom.animation.memory_plan import GIB, MemoryPlan, WeightSizes
from faceloom.animation.pipeline import PortraitAnimationPipeline
from faceloom.animation.pipeline_loader import _offload_blocks
from faceloom.shards.schema import FACE_DIM, FACE_SIZE
from faceloom.training.config import CodecConfig, ModelConfig
from faceloom.training.diffusion.sampling import load_scheduler
from faceloom.training.encoding.latents import CELL
from faceloom.training.encoding.vae import load_vae
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config


def attempt(found: Finding, device: str, offload: str) -> None:
    """48 frames in two steps in bfloat16; in float32 and small, they are compared."""
    size = SIZES[found.size]
    with tempfile.TemporaryDirectory() as folder:
        vae = save_vae(Path(folder), size, device)
        exact = [
            frames(offloaded(pipeline(size, SMALL_GRID, vae, torch.float32), each, offload), SMALL_GRID)
            for each in (device, "cpu")
        ]
        compare(found, "CPU", *exact)
        timed = offloaded(pipeline(size, size.grid, vae, torch.bfloat16), device, offload)
    measure(found, device, lambda: frames(timed, size.grid))
    if found.size == "full":  # the plan is for whole pictures
        found.estimated_gib = planned_gib(timed, offload)


def pipeline(size: Size, grid: tuple[int, int], vae: str, dtype: torch.dtype) -> PortraitAnimationPipeline:
    """A pipeline for latents of ``grid``, on the CPU."""
    config = ModelConfig.model_validate({"init": "scratch", "scratch": size.scratch})
    model = build_model(config, CodecConfig(codec="vae", vae_model=vae), grid, guider=True).to(dtype).eval()
    return assemble(model, config, size, vae)


def assemble(model: PortraitModel, config: ModelConfig, size: Size, vae: str) -> PortraitAnimationPipeline:
    """A pipeline around ``model``, with the VAE in the same precision."""
    assert model.guider is not None
    torch.manual_seed(0)
    siglip = SiglipVisionConfig(hidden_size=FACE_DIM, image_size=378, patch_size=14, **size.siglip)
    return PortraitAnimationPipeline(
        transformer=model.transformer,
        face_projector=model.face,
        guider=model.guider,
        scheduler=load_scheduler(load_schedule_config(config)),
        vae=load_vae(vae, "bf16" if model.transformer.dtype == torch.bfloat16 else "fp32"),
        image_encoder=SiglipVisionModel(siglip).eval(),
    )


def offloaded(made: PortraitAnimationPipeline, device: str, offload: str) -> PortraitAnimationPipeline:
    """``made`` with the settings that save memory. ``offload``: what is brought to the device, ``networks`` or ``blocks``."""
    if offload == "blocks":
        _offload_blocks(made, device)
    else:
        made.enable_model_cpu_offload(device=device)
    made.enable_vae_tiling()
    made.set_progress_bar_config(disable=True)
    return made


def planned_gib(made: PortraitAnimationPipeline, offload: str) -> float:
    """The memory that ``faceloom animate`` would expect ``made`` to need."""
    parts = {name: part for name, part in made.components.items() if isinstance(part, torch.nn.Module)}
    size = {name: float(sum(weight.nbytes for weight in part.parameters())) for name, part in parts.items()}
    transformer = size.pop("transformer") + size.pop("face_projector")
    return (
        MemoryPlan("blocks" if offload == "blocks" else True, True, WeightSizes(transformer, **size)).needed_bytes / GIB
    )


def frames(made: PortraitAnimationPipeline, grid: tuple[int, int], steps: int = 2) -> np.ndarray:
    """The frames uint8 [48, H, W, 3] of one window."""
    drawings = moving(48, CELL * grid[0], CELL * grid[1])
    face = moving(1, FACE_SIZE, FACE_SIZE)[0]
    return np.stack(list(made(drawings[0], face, drawings, drawings[-1], steps=steps)))
