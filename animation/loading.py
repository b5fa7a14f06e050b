"""Loads a checkpoint into the pipeline that animates with it.

:mod:`faceloom.animation.checkpoint` finds the parts; this module loads them.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Any

import torch

from faceloom.animation.animate_config import LoadConfig
from faceloom.animation.checkpoint import REMEDY, SIGLIP, Found, find_checkpoint, reason
from faceloom.animation.memory_plan import MemoryPlan, plan_memory, sizes_of
from faceloom.animation.out_of_memory import telling_remedy
from faceloom.curation._features.face_tokens import load_siglip
from faceloom.errors import UserError
from faceloom.host.device import torch_device
from faceloom.host.machine import memory_bytes
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.training._lora.base import check_base
from faceloom.training._lora.files import read_adapter
from faceloom.training._lora.layers import merge_adapter
from faceloom.training.config import CodecConfig, ModelConfig, TrainConfig
from faceloom.training.encoding.vae import load_vae
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.networks.pretrained import CONFIG, read_json
from faceloom.training.run_folder import BASE, EXPORT_RECORD

if TYPE_CHECKING:
    from faceloom.animation.pipeline import PortraitAnimationPipeline


def load_pipeline(checkpoint: str | Path, config: LoadConfig, gpu_share: float = 1.0) -> "PortraitAnimationPipeline":
    """Load the pipeline of ``checkpoint`` with the settings in ``config``.

    Its ``memory`` says how it uses memory. ``gpu_share`` is the share of the GPU that it may use. Raises :class:`UserError`
    like :meth:`faceloom.animation.pipeline.PortraitAnimationPipeline.from_pretrained`, for offloading without a GPU, and if
    memory runs out.
    """
    from faceloom.animation.pipeline import PortraitAnimationPipeline

    check_device(config)
    plan = plan_loading(find_checkpoint(checkpoint, config.siglip_model, config.adapter), config, gpu_share)
    with telling_remedy(plan):
        pipeline = PortraitAnimationPipeline.from_pretrained(
            checkpoint,
            # Offloading brings the parts to the GPU one by one, so that they never have to fit into its memory together.
            device="cpu" if plan.offload else config.device,
            dtype=torch.bfloat16 if plan.offload else None,
            siglip_model=config.siglip_model,
            adapter=config.adapter,
        )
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
    if torch_device(config.device, "device").type == "cpu":
        return MemoryPlan(False, config.tiling is True, sizes, cpu=True, free=memory_bytes())
    free, total = torch.cuda.mem_get_info()
    return plan_memory(min(free, gpu_share * total), sizes, config.offload, config.tiling)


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


def load_model(found: Found, dtype: torch.dtype) -> PortraitModel:
    """Load transformer, face projector and guider in evaluation mode. Raises :class:`UserError` if they do not match.

    An adapter is merged in float32, as ``faceloom export`` does it, and is refused if it was trained on other weights.
    """
    model = _load_base(found) if found.adapter is None else _load_adapted(found, found.adapter)
    return model.to(dtype).eval().requires_grad_(False)


def _load_adapted(found: Found, adapter: Path) -> PortraitModel:
    record, weights = read_json(adapter / EXPORT_RECORD), read_adapter(adapter)
    config = TrainConfig.model_validate(record["config"])
    check_base(found.folder, record[BASE], config.model.init, adapter)
    model = _load_base(found)
    merge_adapter(model, config.lora, weights, str(adapter))
    return model


def _load_base(found: Found) -> PortraitModel:
    config = read_json(found.folder / "transformer" / CONFIG)
    grid = (config.get("sample_height", 60), config.get("sample_width", 90))
    init = ModelConfig(init=str(found.folder), guider=str(found.guider))
    try:
        return build_model(
            init, CodecConfig(codec=found.trained_on.codec, vae_model=str(found.folder)), grid, guider=True
        )
    except UserError as error:
        raise UserError(f"{found.folder} cannot be loaded: {reason(error)}; {REMEDY}") from None


def load_picture_vae(found: Found, dtype: torch.dtype) -> Any:
    """Load the ``AutoencoderKLCogVideoX`` in evaluation mode. Raises :class:`UserError` if that fails.

    Returns ``None`` if the codec needs no VAE.
    """
    if found.vae is None:
        return None
    try:
        vae = load_vae(str(found.vae), "bf16" if dtype is torch.bfloat16 else "fp32")
    except UserError as error:
        raise UserError(f"{found.vae} cannot be loaded: {reason(error)}; {REMEDY}") from None
    # diffusers warns about a cast that changes nothing.
    return (vae if vae.dtype is dtype else vae.to(dtype)).requires_grad_(False)


def load_image_encoder(found: Found) -> Any:
    """Load SigLIP's vision tower in float32, as in curation. Raises :class:`UserError` if that fails.

    Returns ``None`` if the face tokens need no network.
    """
    if found.siglip is None:
        return None
    try:
        tower = load_siglip(found.siglip)
    except UserError as error:
        raise UserError(
            f"the face encoder cannot be loaded: {reason(error)}; get it with: hf download {SIGLIP} --local-dir "
            f"{found.folder / SIGLIP.rpartition('/')[2]}\nor set load.siglip_model to its folder"
        ) from None
    shape = ((tower.config.image_size // tower.config.patch_size) ** 2, tower.config.hidden_size)
    if shape != (FACE_TOKENS, FACE_DIM):
        raise UserError(
            f"{found.siglip} makes {shape[0]} face tokens of {shape[1]} values, but the model needs {FACE_TOKENS} of "
            f"{FACE_DIM}; use {SIGLIP}"
        )
    return tower.requires_grad_(False)
