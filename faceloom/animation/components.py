"""Load the models that make up an animation checkpoint.

These are the transformer, the projector of face tokens, the guider, the VAE and the SigLIP image encoder. A
:class:`CheckpointFiles` holds their folders, and in ``trained_on`` the input format of the model.
"""

from pathlib import Path
from typing import Any

import torch

from faceloom.animation.checkpoint import REMEDY, SIGLIP, CheckpointFiles, reason
from faceloom.curation.face_tokens.encoder import load_siglip
from faceloom.errors import UserError
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.training.config import CodecConfig, ModelConfig, ScratchConfig, TrainConfig
from faceloom.training.encoding.vae import load_vae
from faceloom.training.lora.base import check_base_model
from faceloom.training.lora.files import read_adapter
from faceloom.training.lora.layers import merge_adapter
from faceloom.training.networks.model import PortraitModel, build_model
from faceloom.training.networks.pretrained import CONFIG, read_json
from faceloom.training.run_folder import BASE, EXPORT_RECORD


def choose_dtype(device: torch.device) -> torch.dtype:
    """Return float32 for the CPU, and for a GPU the 16-bit type for which it has fused attention kernels."""
    if device.type != "cuda":
        return torch.float32
    return torch.float16 if is_old_gpu(device) else torch.bfloat16


def load_model(found: CheckpointFiles, dtype: torch.dtype) -> PortraitModel:
    """Load the transformer, the face projector and the guider as one frozen model in evaluation mode.

    If there is an adapter, it is merged in float32, as ``faceloom export`` does it.

    Args:
        found: The checkpoint to load.

    Raises:
        UserError: If the components do not match, or if the adapter was trained on other weights.
    """
    model = _load_base_model(found) if found.adapter is None else _load_model_with_adapter(found, found.adapter)
    return model.to(dtype).eval().requires_grad_(False)


def _load_model_with_adapter(checkpoint: CheckpointFiles, adapter: Path) -> PortraitModel:
    """Load the checkpoint's model and merge an adapter into it, after checking that the adapter was trained on it."""
    # The adapter's export record holds its training configuration, and under ``BASE`` the hash of the weights that it
    # was trained on.
    record = read_json(adapter / EXPORT_RECORD)
    adapter_weights = read_adapter(adapter)
    config = TrainConfig.model_validate(record["config"])
    check_base_model(checkpoint.folder, record[BASE], config.model.init, adapter)
    model = _load_base_model(checkpoint)
    merge_adapter(model, config.lora, adapter_weights, str(adapter))
    return model


def _load_base_model(checkpoint: CheckpointFiles) -> PortraitModel:
    """Load the checkpoint's transformer, face projector and guider, without any adapter."""
    transformer_config = read_json(checkpoint.folder / "transformer" / CONFIG)

    # The defaults are the height and width of the latents of a 480×720 frame.
    latent_grid = (transformer_config.get("sample_height", 60), transformer_config.get("sample_width", 90))

    # Training's model builder is reused, with the checkpoint as its initial weights. ``preview`` selects the small CPU
    # model of ``--config preview``, which has another structure, and ``warp`` the demo's variant of it.
    scratch_config = ScratchConfig(preview=checkpoint.trained_on.is_preview, warp=checkpoint.trained_on.is_warp)
    model_config = ModelConfig(init=str(checkpoint.folder), guider=str(checkpoint.guider), scratch=scratch_config)
    try:
        return build_model(
            model_config,
            CodecConfig(codec=checkpoint.trained_on.codec, vae_model=str(checkpoint.folder)),
            latent_grid,
            guider=True,
        )
    except UserError as error:
        raise UserError(f"{checkpoint.folder} cannot be loaded: {reason(error)}; {REMEDY}") from None


def load_picture_vae(found: CheckpointFiles, dtype: torch.dtype) -> Any:
    """Load the checkpoint's ``AutoencoderKLCogVideoX`` in evaluation mode, or return None if its codec needs no VAE.

    Raises:
        UserError: If the VAE cannot be loaded.
    """
    if found.vae is None:
        return None
    try:
        vae = load_vae(str(found.vae), "bf16" if dtype is torch.bfloat16 else "fp32")
    except UserError as error:
        raise UserError(f"{found.vae} cannot be loaded: {reason(error)}; {REMEDY}") from None
    # Call PyTorch's `to` directly, because the override in diffusers warns about every cast.
    return torch.nn.Module.to(vae, dtype).requires_grad_(False)


def load_image_encoder(found: CheckpointFiles) -> Any:
    """Load SigLIP's vision encoder, or return None if the checkpoint's face tokens do not come from SigLIP.

    It is loaded in float32, as it is when a dataset is built.

    Raises:
        UserError: If the encoder cannot be loaded, or if its tokens have the wrong shape.
    """
    if found.siglip is None:
        return None
    try:
        encoder = load_siglip(found.siglip)
    except UserError as error:
        raise UserError(
            f"the face encoder cannot be loaded: {reason(error)}; download it with: hf download {SIGLIP} --local-dir "
            f"{found.folder / SIGLIP.rpartition('/')[2]}\nor set load.siglip_model to its folder"
        ) from None
    token_shape = ((encoder.config.image_size // encoder.config.patch_size) ** 2, encoder.config.hidden_size)
    if token_shape != (FACE_TOKENS, FACE_DIM):
        raise UserError(
            f"{found.siglip} produces {token_shape[0]} face tokens of {token_shape[1]} values, but the model needs "
            f"{FACE_TOKENS} of {FACE_DIM}; use {SIGLIP}"
        )
    return encoder.requires_grad_(False)
