"""The codec ``vae``: the causal 3D autoencoder of CogVideoX, from a local checkpoint."""

import hashlib
import logging
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._old_gpus import is_old_gpu
from faceloom.host.device import Device, repeatable_inference, torch_device
from faceloom.shards._reading.local_copy import local_model
from faceloom.training.config import CodecConfig
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE, bfloat16_bits, check_frames, check_latents
from faceloom.weights import hub

if TYPE_CHECKING:
    from torch import Tensor


class VaeCodec:
    """``AutoencoderKLCogVideoX`` of diffusers.

    Video and reference are stored as moments: 16 channels of mean, then 16 of log-variance as the network returns it, before
    diffusers clamps it to [−30, 20]. Landmarks are stored as the mean, which is what SkyReels-A1 feeds. Nothing is random. On
    the CPU, the last bits depend on the number of torch's threads.

    Raises :class:`UserError` if the checkpoint is missing or incomplete, or if it is not a VAE with 16 channels, 8×8 px per
    cell and 4 frames per latent.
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
    ) -> None:
        self.device = torch_device(device, "codec.device")
        if dtype == "bf16" and is_old_gpu(self.device):
            logging.getLogger(__name__).warning(
                "in bf16, the VAE takes several times the memory on this GPU; if that runs out, encode another layer with "
                "--set codec.dtype=fp32"
            )
        self._config = read_config(model)
        self._vae = load_vae(model, dtype).to(self.device)
        if tiling:
            self._vae.enable_tiling()
        if slicing:
            self._vae.enable_slicing()
        self._tiling = tiling
        self._fingerprint: str | None = None

    @property
    def fingerprint(self) -> str:
        """Covers the weights themselves, wherever they were loaded from. The first use takes seconds."""
        if self._fingerprint is None:
            self._fingerprint = fingerprint(
                codec="vae",
                version=1,
                config=self._config,
                dtype=str(self._vae.dtype),
                tiling=self._tiling,
                weights=_digest(self._vae.state_dict()),
            )
        return self._fingerprint

    def encode_video(self, frames: np.ndarray) -> np.ndarray:
        """``frames`` uint8 [4F−3, 8h, 8w, 3] → bits uint16 [32, F, h, w]: mean, log-variance."""
        import torch

        check_frames(frames)
        pixels = torch.tensor(frames, device=self.device).permute(3, 0, 1, 2)[None].float() / 127.5 - 1
        with repeatable_inference():
            moments = self._vae.encode(pixels.to(self._vae.dtype).contiguous()).latent_dist.parameters[0]
        return bfloat16_bits(moments.float().cpu().numpy())

    def encode_landmarks(self, frames: np.ndarray) -> np.ndarray:
        """``frames`` uint8 [4F−3, 8h, 8w, 3] → bits uint16 [16, F, h, w]: the mean, which is a Gaussian's mode."""
        return self.encode_video(frames)[:CHANNELS]

    def encode_reference(self, image: np.ndarray) -> np.ndarray:
        """``image`` uint8 [8h, 8w, 3] → bits uint16 [32, 1, h, w]: mean, log-variance."""
        return self.encode_video(image[None])

    def decode_landmarks(self, latents: np.ndarray) -> np.ndarray:
        """Like :meth:`decode`, because drawings are encoded like any other video."""
        return self.decode(latents)

    def decode(self, latents: np.ndarray) -> np.ndarray:
        """``latents`` float32 [16, F, h, w], F odd → frames uint8 [4F−3, 8h, 8w, 3].

        Raises ``ValueError`` for an even F, because diffusers would decode latent 0 as four frames instead of one.
        """
        import torch

        check_latents(latents)
        if latents.shape[1] % 2 == 0:
            raise ValueError(f"the VAE decodes an odd number of latent frames, not {latents.shape[1]}")
        with repeatable_inference():
            pixels = self._vae.decode(torch.tensor(latents[None], device=self.device, dtype=self._vae.dtype)).sample[0]
            return to_frames(pixels)


def to_frames(pixels: "Tensor") -> np.ndarray:
    """Output of a VAE, [3, T, H, W], nominally in [-1, 1] → frames uint8 [T, H, W, 3]."""
    frames = ((pixels.float() + 1) * 127.5).round().clamp(0, 255).byte().permute(1, 2, 3, 0)
    result: np.ndarray = frames.contiguous().cpu().numpy()
    return result


def fetch_vae(codec: CodecConfig) -> None:
    """Fetch the codec's VAE if it is one of the hub that this machine lacks. Loading never does, because plans load, too.

    Raises :class:`UserError` if that fails.
    """
    if codec.codec == "vae":
        try:
            hub.fetch(codec.vae_model, "vae", wanted_by="codec.vae_model")
        except UserError as error:
            raise UserError(f"{error}\n{_remedy(codec.vae_model, 'codec.vae_model')}") from None


def _describe_missing_vae(codec: CodecConfig) -> str | None:
    """Say how to get the codec's VAE, if this machine lacks it. A folder or a URL that holds none is another fault."""
    model = codec.vae_model
    if codec.codec != "vae" or "://" in model or Path(model).exists() or hub.cached(model, "vae"):
        return None
    reason = "is not on this machine; the run downloads it" if hub.is_id(model) else "is no folder"
    return f"codec.vae_model: {model!r} {reason}\n{_remedy(model, 'codec.vae_model')}"


def read_config(model: str, key: str = "codec.vae_model") -> dict[str, Any]:
    """The ``config.json`` of the VAE ``model``, without diffusers' own entries. ``key`` is the config key that names it.

    Raises :class:`UserError` if there is no such file, or if it belongs to another class of model.
    """
    from diffusers import AutoencoderKLCogVideoX

    model = local_model(model)
    try:
        config = AutoencoderKLCogVideoX.load_config(_place(model), subfolder=_subfolder(model), local_files_only=True)
    except (OSError, ValueError) as error:
        reason = "neither a folder that holds a VAE nor the id of a pipeline in the local Hugging Face cache"
        raise UserError(f"{key}: {model!r} is {reason}\n{_remedy(model, key)}") from error
    kind = config.get("_class_name")
    if kind != "AutoencoderKLCogVideoX":
        raise UserError(
            f"{key}: {model!r} holds a model of class {kind}, not AutoencoderKLCogVideoX\n{_remedy(model, key)}"
        )
    return {name: value for name, value in config.items() if not name.startswith("_")}


def load_vae(model: str, dtype: Literal["fp32", "bf16"], key: str = "codec.vae_model") -> Any:
    """The ``AutoencoderKLCogVideoX`` of a checkpoint in evaluation mode.

    ``model`` is a folder, a URL or the id of a pipeline in the local Hugging Face cache; ``key`` is its config key.
    Raises :class:`UserError` if its weights cannot be read, if some are missing or unused, or if its latent grid is not that
    of :mod:`faceloom.training.encoding.latents`.
    """
    import torch
    from diffusers import AutoencoderKLCogVideoX

    model = local_model(model)
    try:
        vae, report = AutoencoderKLCogVideoX.from_pretrained(
            _place(model),
            subfolder=_subfolder(model),
            torch_dtype={"fp32": torch.float32, "bf16": torch.bfloat16}[dtype],
            local_files_only=True,
            use_safetensors=True,
            low_cpu_mem_usage=False,  # True requires accelerate
            output_loading_info=True,
        )
    except (OSError, RuntimeError, ValueError) as error:
        reason = " ".join(line.strip() for line in str(error).splitlines()[:2])  # the first line may be only a heading
        raise UserError(f"{key}: cannot load {model!r}: {reason}\n{_remedy(model, key)}") from error
    for problem, names in (
        ("lacks", report["missing_keys"]),
        ("has a tensor that does not fit its config.json:", report["unexpected_keys"]),
    ):
        if names:
            first = f"{min(names)} (and {len(names) - 1} more)"
            raise UserError(f"{key}: the checkpoint {model!r} {problem} {first}\n{_remedy(model, key)}")
    _check_grid(model, vae.config, key)
    return vae.eval()


def _check_grid(model: str, config: Any, key: str) -> None:
    grid = (
        ("channels per latent (latent_channels)", config.latent_channels, CHANNELS),
        ("px per cell (2 to the power of its downsamplings)", 2 ** (len(config.block_out_channels) - 1), CELL),
        ("frames per latent (temporal_compression_ratio)", config.temporal_compression_ratio, STRIDE),
        ("colour channels (in_channels)", config.in_channels, 3),
    )
    for what, found, wanted in grid:
        if found != wanted:
            raise UserError(f"{key}: {model!r} has {found} {what}, but samples need {wanted}\n{_remedy(model, key)}")


def _place(model: str) -> str:
    """Diffusers would find an id in the cache neither at a recorded revision nor under its other name."""
    return model if Path(model).is_dir() else str(hub.cached(model, "vae") or model)


def _subfolder(model: str) -> str | None:
    """Folder of the VAE within a checkpoint: ``vae`` in a pipeline, None in a VAE's own folder."""
    return None if (Path(model) / "config.json").is_file() else "vae"


def _remedy(model: str, key: str) -> str:
    source = model if hub.is_id(model) else CodecConfig.model_fields["vae_model"].default
    source = row.hub_id if (row := hub.recorded(source)) else source
    return (
        f"download it with: hf download {source} --include 'vae/*'\n"
        f"or, into a folder to copy elsewhere: hf download {source} --include 'vae/*' --local-dir DIR, "
        f"then --set {key}=DIR\n"
        "or use latents that need no model: --set codec.codec=pixels"
    )


def _digest(weights: dict[str, Any]) -> str:
    import torch

    digest = hashlib.sha256()
    for name, value in sorted(weights.items()):
        digest.update(f"{name} {value.dtype} {tuple(value.shape)}".encode())
        digest.update(value.cpu().contiguous().flatten().view(torch.uint8).numpy().data)
    return digest.hexdigest()
