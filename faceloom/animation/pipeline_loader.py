"""Load a checkpoint into an animation pipeline, with as much offloading and VAE tiling as the free memory requires.

*Offloading* keeps weights in main memory, and moves them to the GPU only while they are in use. The choice is made by
:mod:`faceloom.animation.memory_plan`.
"""

from pathlib import Path
from typing import TYPE_CHECKING

import torch

from faceloom.animation.animate_config import LoadConfig
from faceloom.animation.checkpoint import CheckpointFiles, find_checkpoint
from faceloom.animation.memory_plan import MemoryPlan, plan_memory, read_weight_sizes
from faceloom.animation.out_of_memory import explain_out_of_memory
from faceloom.errors import UserError
from faceloom.host.gpu.device import torch_device
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.host.machine import memory_bytes
from faceloom.training.compilation import prepare_compiler

if TYPE_CHECKING:
    from faceloom.animation.pipeline import PortraitAnimationPipeline


def load_pipeline(checkpoint: str | Path, config: LoadConfig, gpu_share: float = 1.0) -> "PortraitAnimationPipeline":
    """Load the pipeline of a checkpoint, and store the chosen :class:`MemoryPlan` in its attribute ``memory``.

    Args:
        gpu_share: The fraction of the GPU's memory to plan for.

    Raises:
        UserError: If the checkpoint is incomplete or cannot be loaded, if ``config`` asks for a missing GPU or for
            offloading without a GPU, or if memory runs out.
    """
    from faceloom.animation.components import choose_dtype
    from faceloom.animation.pipeline import PortraitAnimationPipeline

    check_device(config)
    checkpoint_info = find_checkpoint(checkpoint, config.siglip_model, config.adapter)
    plan = plan_loading(checkpoint_info, config, gpu_share)
    default_dtype = choose_dtype(torch.device("cpu" if plan.cpu else "cuda"))

    with explain_out_of_memory(plan):
        pipeline = PortraitAnimationPipeline.load_checkpoint(
            checkpoint_info, torch.float32 if config.dtype == "fp32" else default_dtype
        )
        # Offloading brings the components to the GPU one by one, so that they never have to fit into its memory
        # together. They are on the CPU already, and `to("cpu")` would warn that fp16 cannot run there.
        if not plan.offload:
            pipeline.to(torch_device(config.device, "device"))
        if config.dtype == "fp32" and pipeline.vae is not None:
            # Keep the VAE and the guider in the default precision. In float32, they would not fit a GPU of 16 GB.
            torch.nn.ModuleList([pipeline.vae, pipeline.guider]).to(default_dtype)

        # ``blocks`` keeps one transformer block at a time on the GPU, and True one whole model at a time.
        if plan.offload == "blocks":
            _offload_blocks(pipeline)
        elif plan.offload:
            pipeline.enable_model_cpu_offload()
        if plan.tiling:
            pipeline.enable_vae_tiling()
        if config.compile and prepare_compiler(torch_device(config.device, "device")):
            compile_pipeline(pipeline, with_transformer=plan.offload != "blocks")
    pipeline.set_progress_bar_config(disable=True)
    pipeline.memory = plan
    return pipeline


def plan_loading(found: CheckpointFiles, config: LoadConfig, gpu_share: float = 1.0) -> MemoryPlan:
    """Return the memory plan that :func:`load_pipeline` would choose at this moment.

    Args:
        found: The checkpoint to load.
        gpu_share: The fraction of the GPU's memory to plan for.
    """
    sizes = read_weight_sizes(found)

    # The first two arguments are offloading, which needs a GPU, and tiling, for which ``auto`` means off on the CPU.
    if (device := torch_device(config.device, "device")).type == "cpu":
        return MemoryPlan(False, config.tiling is True, sizes, cpu=True, free_bytes=memory_bytes())
    free_bytes, total_bytes = torch.cuda.mem_get_info()

    # GPUs below compute capability 8.0 have no fused attention for bf16, so they use fp16.
    dtype = "fp32" if config.dtype == "fp32" else "fp16" if is_old_gpu(device) else "bf16"
    return plan_memory(min(free_bytes, gpu_share * total_bytes), sizes, config.offload, config.tiling, dtype)


def compile_pipeline(pipeline: "PortraitAnimationPipeline", *, with_transformer: bool = True) -> None:
    """Make the blocks of the VAE, of the guider and optionally of the transformer run compiled."""
    from faceloom.training.encoding.fused_vae import fuse_vae_blocks

    fuse_vae_blocks(torch.nn.ModuleList([pipeline.vae, pipeline.guider]))
    for block in pipeline.transformer.transformer_blocks if with_transformer else ():
        block.compile(dynamic=False)


def _offload_blocks(pipeline: "PortraitAnimationPipeline", device: str = "cuda") -> None:
    """Keep the transformer in main memory and move its blocks to ``device`` one by one. All other models stay on
    ``device``.

    diffusers' ``enable_sequential_cpu_offload`` would save more, but fails under ``torch.inference_mode``.
    """
    for component in pipeline.components.values():
        if isinstance(component, torch.nn.Module) and component is not pipeline.transformer:
            component.to(device)
    pipeline.transformer.enable_group_offload(
        onload_device=torch.device(device), offload_type="block_level", num_blocks_per_group=1
    )


def check_device(config: LoadConfig) -> None:
    """Raise :class:`UserError` if this machine lacks the GPU that ``config`` requires."""
    device = torch_device(config.device, "device")
    if config.offload not in ("auto", False) and device.type == "cpu":
        raise UserError("offloading saves GPU memory, but this model would run on the CPU; remove --offload")
