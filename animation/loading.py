"""Loads a checkpoint into the pipeline that animates with it, within the memory that is free."""

from pathlib import Path
from typing import TYPE_CHECKING

import torch

from faceloom.animation.animate_config import LoadConfig
from faceloom.animation.checkpoint import Found, find_checkpoint
from faceloom.animation.memory_plan import MemoryPlan, plan_memory, sizes_of
from faceloom.animation.out_of_memory import telling_remedy
from faceloom.errors import UserError
from faceloom.host._old_gpus import is_old_gpu
from faceloom.host.device import torch_device
from faceloom.host.machine import memory_bytes

if TYPE_CHECKING:
    from faceloom.animation.pipeline import PortraitAnimationPipeline


def load_pipeline(checkpoint: str | Path, config: LoadConfig, gpu_share: float = 1.0) -> "PortraitAnimationPipeline":
    """Load the pipeline of ``checkpoint`` with the settings in ``config``.

    Its ``memory`` says how it uses memory. ``gpu_share`` is the share of the GPU that it may use. Raises :class:`UserError`
    like :meth:`faceloom.animation.pipeline.PortraitAnimationPipeline.from_pretrained`, for offloading without a GPU, and if
    memory runs out.
    """
    from faceloom.animation._parts import choose_dtype
    from faceloom.animation.pipeline import PortraitAnimationPipeline

    check_device(config)
    found = find_checkpoint(checkpoint, config.siglip_model, config.adapter)
    plan = plan_loading(found, config, gpu_share)
    usual = choose_dtype(torch.device("cpu" if plan.cpu else "cuda"))
    with telling_remedy(plan):
        pipeline = PortraitAnimationPipeline._load(found, torch.float32 if config.dtype == "fp32" else usual)
        # Offloading brings the parts to the GPU one by one, so that they never have to fit into its memory together.
        # They are on the CPU already, and `to("cpu")` would warn that fp16 cannot run there.
        if not plan.offload:
            pipeline.to(torch_device(config.device, "device"))
        if config.dtype == "fp32" and pipeline.vae is not None:
            # In float32, these two would not fit a GPU of 16 GB.
            torch.nn.ModuleList([pipeline.vae, pipeline.guider]).to(usual)
        if plan.offload == "blocks":
            _offload_blocks(pipeline)
        elif plan.offload:
            pipeline.enable_model_cpu_offload()
        if plan.tiling:
            pipeline.enable_vae_tiling()
    pipeline.set_progress_bar_config(disable=True)
    pipeline.memory = plan
    return pipeline


def plan_loading(found: Found, config: LoadConfig, gpu_share: float = 1.0) -> MemoryPlan:
    """How :func:`load_pipeline` will use the memory that is free now."""
    sizes = sizes_of(found)
    if (device := torch_device(config.device, "device")).type == "cpu":
        return MemoryPlan(False, config.tiling is True, sizes, cpu=True, free=memory_bytes())
    free, total = torch.cuda.mem_get_info()
    dtype = "fp32" if config.dtype == "fp32" else "fp16" if is_old_gpu(device) else "bf16"
    return plan_memory(min(free, gpu_share * total), sizes, config.offload, config.tiling, dtype)


def _offload_blocks(pipeline: "PortraitAnimationPipeline", device: str = "cuda") -> None:
    """Keep the transformer in main memory and bring its blocks to ``device`` one by one. All other networks stay there.

    diffusers' ``enable_sequential_cpu_offload`` would save more, but fails under ``torch.inference_mode``.
    """
    for part in pipeline.components.values():
        if isinstance(part, torch.nn.Module) and part is not pipeline.transformer:
            part.to(device)
    pipeline.transformer.enable_group_offload(
        onload_device=torch.device(device), offload_type="block_level", num_blocks_per_group=1
    )


def check_device(config: LoadConfig) -> None:
    """Raise :class:`UserError` if this machine lacks the GPU that ``config`` requires."""
    found = torch_device(config.device, "device")
    if config.offload not in ("auto", False) and found.type == "cpu":
        raise UserError("offloading saves GPU memory, but this model would run on the CPU; leave out --offload")
