"""The codec ``vae``, which encodes frames with the causal 3D autoencoder of CogVideoX from a local checkpoint.

A *pipeline* is a diffusers checkpoint with one subfolder per model, such as ``vae/``.
"""

import hashlib
import logging
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.gpu.device import Device, repeatable_inference, torch_device
from faceloom.host.gpu.old_gpus import is_old_gpu
from faceloom.shards.reading.local_copy import local_model
from faceloom.training.config import CodecConfig
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE, bfloat16_bits, check_frames, check_latents
from faceloom.weights import hub
from faceloom.weights.permissions import check_readable

if TYPE_CHECKING:
    from torch import Tensor


class VaeCodec:
    """A codec that wraps ``AutoencoderKLCogVideoX`` of diffusers.

    Videos and reference images are stored as moments: 16 channels of mean, then 16 of log-variance as the model returns
    it, before diffusers clamps it to [−30, 20]. Landmark drawings are stored as the mean, which is what SkyReels-A1
    uses. Nothing is random, but on the CPU the last bits depend on the number of torch's threads.

    Raises:
        UserError: If the checkpoint is missing or incomplete, or is not a VAE with 16 channels, 8×8 px per cell and 4
            frames per latent frame.
    """

    name = "vae"
    moment_channels = 2 * CHANNELS

    def __init__(
        self,
        model: str,
        dtype: Literal["fp32", "bf16"] = "bf16",
        *,
        tiling: bool = False,
        slicing: bool = False,
        device: Device = "auto",
        compiles: bool = False,
    ) -> None:
        from faceloom.training.compilation import prepare_compiler
        from faceloom.training.encoding.fused_vae import fuse_vae_blocks

        self.device = torch_device(device, "codec.device")
        if dtype == "bf16" and is_old_gpu(self.device):
            logging.getLogger(__name__).warning(
                "in bf16, the VAE needs several times more memory on this GPU; if it runs out of memory, encode another "
                "layer with --set codec.dtype=fp32"
            )
        self._config = read_config(model)
        self._vae = load_vae(model, dtype).to(self.device)
        if compiles and prepare_compiler(self.device):
            fuse_vae_blocks(self._vae)
        if tiling:
            self._vae.enable_tiling()
        if slicing:
            self._vae.enable_slicing()
        self._tiling = tiling
        self._fingerprint: str | None = None

    @property
    def fingerprint(self) -> str:
        """A hash of the settings and the weights, wherever these were loaded from. The first access takes seconds."""
        if self._fingerprint is None:
            self._fingerprint = fingerprint(
                codec="vae",
                version=1,
                config=self._config,
                dtype=str(self._vae.dtype),
                tiling=self._tiling,
                weights=_hash_weights(self._vae.state_dict()),
            )
        return self._fingerprint

    def encode_video(self, frames: np.ndarray) -> np.ndarray:
        """Encode uint8 frames ``[4F−3, 8h, 8w, 3]`` into mean and log-variance ``[32, F, h, w]``, as uint16 bit
        patterns of bfloat16.
        """
        import torch

        check_frames(frames)
        pixels = torch.tensor(frames, device=self.device).permute(3, 0, 1, 2)[None].float() / 127.5 - 1
        with repeatable_inference():
            moments = self._vae.encode(pixels.to(self._vae.dtype).contiguous()).latent_dist.parameters[0]
        return bfloat16_bits(moments.float().cpu().numpy())

    def encode_landmarks(self, frames: np.ndarray) -> np.ndarray:
        """Encode uint8 landmark drawings ``[4F−3, 8h, 8w, 3]`` into latents ``[16, F, h, w]``, as uint16 bit patterns
        of bfloat16.

        The latents are the mean of the Gaussian, which is also its mode.
        """
        return self.encode_video(frames)[:CHANNELS]

    def encode_reference(self, image: np.ndarray) -> np.ndarray:
        """Encode one uint8 image ``[8h, 8w, 3]`` into mean and log-variance ``[32, 1, h, w]``, as uint16 bit patterns
        of bfloat16.
        """
        return self.encode_video(image[None])

    def decode_landmarks(self, latents: np.ndarray) -> np.ndarray:
        """Decode the latents of landmark drawings with :meth:`decode`, because drawings are encoded like any other video."""
        return self.decode(latents)

    def decode(self, latents: np.ndarray) -> np.ndarray:
        """Decode float32 latents ``[16, F, h, w]`` into uint8 frames ``[4F−3, 8h, 8w, 3]``.

        Raises:
            ValueError: If ``F`` is even, because diffusers would then decode latent frame 0 as four frames instead of
                one.
        """
        import torch

        check_latents(latents)
        if latents.shape[1] % 2 == 0:
            raise ValueError(f"the VAE decodes an odd number of latent frames, not {latents.shape[1]}")
        with repeatable_inference():
            pixels = self._vae.decode(torch.tensor(latents[None], device=self.device, dtype=self._vae.dtype)).sample[0]
            return to_frames(pixels)


def to_frames(pixels: "Tensor") -> np.ndarray:
    """Convert a VAE's output ``[3, T, H, W]``, nominally in [-1, 1], to uint8 frames ``[T, H, W, 3]``."""
    frames = ((pixels.float() + 1) * 127.5).round().clamp(0, 255).byte().permute(1, 2, 3, 0)
    result: np.ndarray = frames.contiguous().cpu().numpy()
    return result


def fetch_vae(codec: CodecConfig) -> None:
    """Download the codec's VAE if it is a model on the Hugging Face hub that this machine lacks.

    Loading never downloads from the hub, because planning a run also loads the VAE.

    Raises:
        UserError: If the download fails.
    """
    if codec.codec == "vae":
        try:
            hub.fetch(codec.vae_model, "vae", wanted_by="codec.vae_model")
        except UserError as error:
            raise UserError(f"{error}\n{_format_remedy(codec.vae_model, 'codec.vae_model')}") from None


def describe_missing_vae(codec: CodecConfig) -> str | None:
    """Return a message on how to get the codec's VAE if this machine lacks it, and otherwise None.

    A URL or an existing folder gives None even if it holds no VAE, because that is a different error.
    """
    model = codec.vae_model
    if codec.codec != "vae" or "://" in model or Path(model).exists() or hub.cached(model, "vae"):
        return None
    reason = "is not on this machine; the run will download it" if hub.is_id(model) else "is not a folder"
    return f"codec.vae_model: {model!r} {reason}\n{_format_remedy(model, 'codec.vae_model')}"


def read_config(model: str) -> dict[str, Any]:
    """Read the ``config.json`` of a VAE, without the entries that diffusers adds for itself.

    Raises:
        UserError: If there is no such file, or if it belongs to another class of model.
    """
    from diffusers import AutoencoderKLCogVideoX

    key = "codec.vae_model"
    model = local_model(model)
    try:
        config = AutoencoderKLCogVideoX.load_config(
            _resolve_model_path(model), subfolder=_find_subfolder(model), local_files_only=True
        )
    except (OSError, ValueError) as error:
        reason = "neither a folder that contains a VAE nor the id of a pipeline in the local Hugging Face cache"
        raise UserError(f"{key}: {model!r} is {reason}\n{_format_remedy(model, key)}") from error
    class_name = config.get("_class_name")
    if class_name != "AutoencoderKLCogVideoX":
        raise UserError(
            f"{key}: {model!r} is a model of class {class_name}, not AutoencoderKLCogVideoX\n{_format_remedy(model, key)}"
        )
    return {name: value for name, value in config.items() if not name.startswith("_")}


def load_vae(model: str, dtype: Literal["fp32", "bf16"], key: str = "codec.vae_model") -> Any:
    """Load the ``AutoencoderKLCogVideoX`` of a checkpoint, in evaluation mode.

    Args:
        model: A folder, a URL, or the id of a pipeline in the local Hugging Face cache.
        key: The setting that names the model, for error messages.

    Raises:
        UserError: If the weights cannot be read, if some are missing or unused, or if the latent grid is not that of
            :mod:`faceloom.training.encoding.latents`.
    """
    import torch
    from diffusers import AutoencoderKLCogVideoX

    model = local_model(model)
    try:
        vae, loading_info = AutoencoderKLCogVideoX.from_pretrained(
            _resolve_model_path(model),
            subfolder=_find_subfolder(model),
            torch_dtype={"fp32": torch.float32, "bf16": torch.bfloat16}[dtype],
            local_files_only=True,
            use_safetensors=True,
            low_cpu_mem_usage=False,  # True requires accelerate
            output_loading_info=True,
        )
    except (OSError, RuntimeError, ValueError) as error:
        for folder in (Path(model), Path(model) / "vae"):
            check_readable(folder)
        reason = " ".join(line.strip() for line in str(error).splitlines()[:2])  # the first line may be only a heading
        raise UserError(f"{key}: cannot load {model!r}: {reason}\n{_format_remedy(model, key)}") from error
    for problem, names in (
        ("is missing", loading_info["missing_keys"]),
        ("has a tensor that does not match its config.json:", loading_info["unexpected_keys"]),
    ):
        if names:
            example = f"{min(names)} (and {len(names) - 1} more)"
            raise UserError(f"{key}: the checkpoint {model!r} {problem} {example}\n{_format_remedy(model, key)}")
    _check_grid(model, vae.config, key)
    return vae.eval()


def _check_grid(model: str, config: Any, key: str) -> None:
    """Raise :class:`UserError` unless the VAE takes RGB and has the expected latent channels and compression in space
    and time.
    """
    checks = (
        ("channels per latent (latent_channels)", config.latent_channels, CHANNELS),
        ("px per cell (2 to the power of its downsamplings)", 2 ** (len(config.block_out_channels) - 1), CELL),
        ("frames per latent (temporal_compression_ratio)", config.temporal_compression_ratio, STRIDE),
        ("colour channels (in_channels)", config.in_channels, 3),
    )
    for description, actual, expected in checks:
        if actual != expected:
            raise UserError(
                f"{key}: {model!r} has {actual} {description}, but samples need {expected}\n{_format_remedy(model, key)}"
            )


def _resolve_model_path(model: str) -> str:
    """Return the folder of the cached snapshot if ``model`` is a cached hub id, and otherwise ``model`` itself.

    diffusers would not find an id that is cached at a pinned revision or under the model's other name.
    """
    return model if Path(model).is_dir() else str(hub.cached(model, "vae") or model)


def _find_subfolder(model: str) -> str | None:
    """Return the VAE's subfolder in a checkpoint: ``vae`` for a pipeline, or None for the VAE's own folder."""
    return None if (Path(model) / "config.json").is_file() else "vae"


def _format_remedy(model: str, key: str) -> str:
    """Return the end of an error message that explains how to download the VAE, or how to do without it."""
    source = model if hub.is_id(model) else CodecConfig.model_fields["vae_model"].default
    source = hub_entry.hub_id if (hub_entry := hub.recorded(source)) else source
    return (
        f"download it with: hf download {source} --include 'vae/*'\n"
        f"or, into a folder to copy elsewhere: hf download {source} --include 'vae/*' --local-dir DIR, "
        f"then --set {key}=DIR\n"
        "or use latents that need no model: --set codec.codec=pixels"
    )


def _hash_weights(weights: dict[str, Any]) -> str:
    """Return the SHA-256 hash of the names, dtypes, shapes and values in a state dict."""
    import torch

    digest = hashlib.sha256()
    for name, value in sorted(weights.items()):
        digest.update(f"{name} {value.dtype} {tuple(value.shape)}".encode())
        digest.update(value.cpu().contiguous().flatten().view(torch.uint8).numpy().data)
    return digest.hexdigest()
