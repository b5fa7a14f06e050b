"""Loads the networks of a checkpoint."""

from pathlib import Path
from typing import Any

import torch

from faceloom.animation.checkpoint import REMEDY, SIGLIP, Found, reason
from faceloom.curation.face_tokens._face_tokens import load_siglip
from faceloom.errors import UserError
from faceloom.host._old_gpus import is_old_gpu
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.training._lora.base import check_base_model
from faceloom.training._lora.files import read_adapter
from faceloom.training._lora.layers import merge_adapter
from faceloom.training.config import CodecConfig, ModelConfig, ScratchConfig, TrainConfig
from faceloom.training.encoding.vae import load_vae
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.networks.pretrained import CONFIG, read_json
from faceloom.training.run_folder import BASE, EXPORT_RECORD


def choose_dtype(device: torch.device) -> torch.dtype:
    """Float32 for the CPU. For a GPU, a type of 16 bits for which it has fused attention."""
    if device.type != "cuda":
        return torch.float32
    return torch.float16 if is_old_gpu(device) else torch.bfloat16


def load_model(found: Found, dtype: torch.dtype) -> PortraitModel:
    """Load transformer, face projector and guider in evaluation mode. Raises :class:`UserError` if they do not match.

    An adapter is merged in float32, as ``faceloom export`` does it, and is refused if it was trained on other weights.
    """
    model = _load_base(found) if found.adapter is None else _load_adapted(found, found.adapter)
    return model.to(dtype).eval().requires_grad_(False)


def _load_adapted(found: Found, adapter: Path) -> PortraitModel:
    record = read_json(adapter / EXPORT_RECORD)
    weights = read_adapter(adapter)
    config = TrainConfig.model_validate(record["config"])
    check_base_model(found.folder, record[BASE], config.model.init, adapter)
    model = _load_base(found)
    merge_adapter(model, config.lora, weights, str(adapter))
    return model


def _load_base(found: Found) -> PortraitModel:
    config = read_json(found.folder / "transformer" / CONFIG)
    grid = (config.get("sample_height", 60), config.get("sample_width", 90))
    scratch = ScratchConfig(preview=found.trained_on.is_preview)
    init = ModelConfig(init=str(found.folder), guider=str(found.guider), scratch=scratch)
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
    # diffusers' own method warns about every cast.
    return torch.nn.Module.to(vae, dtype).requires_grad_(False)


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
