"""The model of SkyReels-A1: CogVideoX's transformer, a projector for face tokens, and a landmark guider.

``build_model`` creates it with its initial weights. How the weights of each kind of checkpoint are converted is in
:mod:`faceloom.training.networks.convert`.
"""

import inspect
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import torch
from diffusers import AutoencoderKLCogVideoX, CogVideoXTransformer3DModel
from diffusers.models.embeddings import get_3d_rotary_pos_embed
from torch import Tensor, nn

from faceloom.errors import UserError
from faceloom.shards._reading.local_copy import local_model
from faceloom.training._stand_ins.preview.guider import PreviewGuider
from faceloom.training._stand_ins.preview.model import PreviewModel
from faceloom.training.config import SCRATCH, CodecConfig, ModelConfig
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE
from faceloom.training.encoding.vae import fetch_vae, load_vae, read_config
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.convert import check_fit, from_base, from_release, kind_of, portrait_config
from faceloom.training.networks.face_projector import FaceProjector
from faceloom.training.networks.guider import LandmarkGuider, PixelsGuider
from faceloom.training.networks.pretrained import CONFIG, Weights, fetch_pipeline, find_pipeline, read_json
from faceloom.weights import hub

_RELEASE = "Skywork/SkyReels-A1"
"""It has the sizes of CogVideoX-5B."""


class PortraitModel(nn.Module):
    """Predicts the velocity of a noisy clip from a reference frame, drawn landmarks and face tokens.

    ``transformer`` is diffusers' own ``CogVideoXTransformer3DModel`` with 48 input channels (noise | landmarks | reference,
    the order of the released pipeline) and with face tokens in place of text. ``face`` makes these tokens from SigLIP's 729.
    ``guider`` encodes drawings into landmark latents. It may be None if those latents are given.
    """

    def __init__(
        self,
        transformer: CogVideoXTransformer3DModel,
        face: FaceProjector,
        guider: LandmarkGuider | PixelsGuider | None,
    ) -> None:
        super().__init__()
        self.transformer = transformer
        self.face = face
        self.guider = guider
        self._rotary: dict[torch.device, tuple[Tensor, Tensor]] = {}

    @property
    def latent_shape(self) -> tuple[int, int, int, int]:
        """(F, C, h, w) of the only clip size that the model supports."""
        config = self.transformer.config
        frames = (config.sample_frames - 1) // config.temporal_compression_ratio + 1
        return frames, CHANNELS, config.sample_height, config.sample_width

    @property
    def _drawing_shape(self) -> tuple[int, int, int]:
        """(T, H, W) of the drawings that have one cell for each cell of the latents."""
        frames, _, height, width = self.latent_shape
        return STRIDE * (frames - 1) + 1, CELL * height, CELL * width

    def forward(
        self,
        noisy: Tensor,
        timestep: Tensor,
        reference: Tensor,
        face_tokens: Tensor,
        landmarks: Tensor | None = None,
        renders: Tensor | None = None,
        drop_landmarks: Tensor | None = None,
    ) -> Tensor:
        """The velocity [B, F, 16, h, w] of ``noisy``, in its dtype unless autocast changes it.

        ``noisy``, ``reference`` and ``landmarks`` are scaled latents [B, F, 16, h, w], ``timestep`` is int64 [B] in 0…999,
        and ``face_tokens`` are [B, 729, 1152]. Instead of ``landmarks``, ``renders`` uint8 [B, 4F−3, H, W, 3] may be given,
        which the guider encodes. ``drop_landmarks`` bool [B] sets the landmark latents of those samples to zero. Raises
        ``ValueError`` for latents of another size, because diffusers would silently replace the learned positions, and unless
        exactly one of ``landmarks`` and ``renders`` is given.
        """
        if noisy.shape[1:] != self.latent_shape:
            raise ValueError(
                f"the model is for latents [B, F, C, h, w] of {self.latent_shape}, not {list(noisy.shape)}"
            )
        if (landmarks is None) == (renders is None):
            raise ValueError("give either landmarks or renders")
        if landmarks is None:
            assert renders is not None
            landmarks = self.landmark_latents(renders)
        if drop_landmarks is not None:
            landmarks = landmarks.masked_fill(drop_landmarks[:, None, None, None, None], 0)
        latents = torch.cat([noisy, landmarks.to(noisy.dtype), reference], dim=2)
        velocity: Tensor = self.transformer(
            latents,
            self.face(face_tokens),
            timestep,
            image_rotary_emb=self._rotary_embedding(noisy.device),
            return_dict=False,
        )[0]
        return velocity

    def landmark_latents(self, renders: Tensor) -> Tensor:
        """Drawings uint8 [B, 4F−3, H, W, 3] → scaled latents [B, F, 16, h, w], with gradients for the guider."""
        if self.guider is None:
            raise ValueError("the model was built without its landmark guider")
        if renders.is_cuda and len(renders) > 1 and not torch.is_grad_enabled():
            # Guidance doubles the batch, and two videos at once would not fit a GPU of 24 GB beside the transformer.
            return torch.cat([self.landmark_latents(each[None]) for each in renders])
        pixels = renders.permute(0, 4, 1, 2, 3).float().div_(127.5).sub_(1)
        latents: Tensor = self.guider(pixels)
        return latents.transpose(1, 2)

    def _rotary_embedding(self, device: torch.device) -> tuple[Tensor, Tensor]:
        # Not buffers, because casting the model to bfloat16 would round them.
        if device not in self._rotary:
            config = self.transformer.config
            frames, _, height, width = self.latent_shape
            patches = (height // config.patch_size, width // config.patch_size)
            # The base grid is the whole grid, so the pipeline's crop covers everything.
            self._rotary[device] = get_3d_rotary_pos_embed(
                config.attention_head_dim, ((0, 0), patches), patches, frames, device=device
            )
        return self._rotary[device]


def build_model(
    config: ModelConfig,
    codec: CodecConfig,
    grid: tuple[int, int],
    *,
    guider: bool,
    device: Literal["cpu", "meta"] = "cpu",
) -> PortraitModel:
    """The model with its initial weights in float32. On ``meta``, only its structure, for which config files are enough.

    ``grid`` is (h, w) of the latents. Equal configs and checkpoints give identical bits in every process. Memory holds only
    one copy of the weights. Raises :class:`UserError` if a checkpoint is missing, incomplete, of another model or of another
    grid.
    """
    pipeline = _find_init(config, device)
    sizes = _transformer_sizes(config, pipeline, grid)
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(config.seed)
        # The checkpoint's tensors replace parameters that never took any memory.
        with torch.device("meta" if pipeline else device):
            transformer = CogVideoXTransformer3DModel(**sizes).float()  # its positions would be float64
        with torch.device(device):
            face = FaceProjector(sizes["text_embed_dim"], sizes["max_text_seq_length"])
        encoder = _build_guider(config, codec, grid, device) if guider else None
        kind: Any = PreviewModel if isinstance(encoder, PreviewGuider) else PortraitModel
        model: PortraitModel = kind(transformer, face, encoder)
    if config.init == SCRATCH:
        # As after conversion from CogVideoX: landmarks have no effect until a stage learns to read them.
        nn.init.zeros_(transformer.patch_embed.proj.weight[:, CHANNELS : 2 * CHANNELS].data)
    if pipeline and device == "cpu":
        _load(model, pipeline)
    return model


def load_schedule_config(config: ModelConfig) -> dict[str, Any]:
    """The noise schedule that ``config.init`` was trained with: its ``scheduler_config.json``, not the defaults of a class.

    Raises :class:`UserError` if the checkpoint has no such file.
    """
    if config.init == SCRATCH:
        return cogvideox_5b.SCHEDULER | {"snr_shift_scale": config.scratch.snr_shift}
    return read_json(find_pipeline(config.init, "model.init") / "scheduler" / "scheduler_config.json")


def guider_source(config: ModelConfig, codec: CodecConfig) -> str:
    """Folder, or id in the Hugging Face cache, of the model that the landmark guider starts from."""
    if config.guider is not None:
        guider = local_model(config.guider)
        return str(_own_guider(Path(guider)) or guider)
    # Before a download, there is no folder to look into.
    pipeline = _find_init(config, "meta")
    return str((pipeline and _own_guider(pipeline)) or codec.vae_model)


def _own_guider(folder: Path) -> Path | None:
    """The guider in the folder of a release (``pose_guider``) or of an export (``guider``); None if there is none."""
    return next((folder / name for name in ("pose_guider", "guider") if (folder / name).is_dir()), None)


def _find_init(config: ModelConfig, device: str) -> Path | None:
    """Folder of the pipeline ``config.init``. None for ``scratch``, and on ``meta`` for an absent model of known sizes."""
    if config.init == SCRATCH:
        return None
    if device != "meta":
        fetch_pipeline(config.init, "model.init")
    try:
        return find_pipeline(config.init, "model.init")
    except UserError:
        if device == "meta" and (config.init == _RELEASE or _is_cogvideox_5b(config.init)):
            return None
        raise


def _is_cogvideox_5b(model: str) -> bool:
    return hub.recorded(model) == hub.recorded(cogvideox_5b.HUB_ID)


def _transformer_sizes(config: ModelConfig, pipeline: Path | None, grid: tuple[int, int]) -> dict[str, Any]:
    """Arguments of the transformer. Refuses those that this version of diffusers does not know, and another ``grid``."""
    if config.init == SCRATCH:
        scratch = config.scratch.model_dump(exclude={"guider_channels", "snr_shift", "preview"})
        scratch |= {
            "max_text_seq_length": scratch.pop("face_tokens"),
            "sample_height": grid[0],
            "sample_width": grid[1],
            "use_learned_positional_embeddings": not config.scratch.preview,
        }
        return portrait_config(SCRATCH, cogvideox_5b.TRANSFORMER | scratch)
    read = read_json(pipeline / "transformer" / CONFIG) if pipeline else cogvideox_5b.TRANSFORMER
    sizes = portrait_config(config.init, read)
    unknown = sizes.keys() - inspect.signature(CogVideoXTransformer3DModel.__init__).parameters.keys()
    if unknown:
        raise UserError(f"model.init: {config.init} is not a CogVideoX: its config.json has {min(unknown)}")
    made_for = (sizes.get("sample_height", 60), sizes.get("sample_width", 90))
    if made_for != grid:
        raise UserError(
            f"model.init: {config.init} is for latents of {made_for[0]}×{made_for[1]} cells, but these have "
            f"{grid[0]}×{grid[1]}; set data.shrink to 1 for pretrained weights, or to the value that the checkpoint was "
            "trained with"
        )
    return sizes


def _load(model: PortraitModel, pipeline: Path) -> None:
    """Load the weights in ``pipeline``. The guider keeps its own, and so does the face projector if ``pipeline`` has none."""
    folder = pipeline / "transformer"
    projector = pipeline / "face_projector"
    config = read_json(folder / CONFIG)
    weights = Weights(folder)
    kind = kind_of(str(pipeline), config, weights.shapes, projector.is_dir())

    def named(name: str, tensor: Tensor) -> tuple[str, Tensor]:
        if kind == "release":
            return from_release(name), tensor
        return f"transformer.{name}", from_base(name, tensor, config) if kind == "base" else tensor

    found = dict(named(name, torch.empty(shape, device="meta")) for name, shape in weights.shapes.items())
    kept = ("guider.", "face.") if kind == "base" else ("guider.",)
    state = {name: tensor for name, tensor in model.state_dict().items() if name.startswith(kept)}
    if kind == "export":
        state.update((f"face.{name}", tensor) for name, tensor in Weights(projector))
    check_fit(str(pipeline), _shapes(found | state), _shapes(model.state_dict()))
    state.update(named(name, tensor) for name, tensor in weights)
    model.load_state_dict(state, strict=True, assign=True)


def _shapes(tensors: Mapping[str, Tensor]) -> dict[str, tuple[int, ...]]:
    return {name: tuple(tensor.shape) for name, tensor in tensors.items()}


def _build_guider(
    config: ModelConfig, codec: CodecConfig, grid: tuple[int, int], device: str
) -> LandmarkGuider | PixelsGuider | PreviewGuider:
    source = guider_source(config, codec)
    if codec.codec == "pixels":
        return _build_stand_in(config, source, grid, device)
    if device == "meta":
        with torch.device("meta"):
            vae = AutoencoderKLCogVideoX(**_vae_sizes(source))
    else:
        if source == codec.vae_model:
            fetch_vae(codec)
        vae = load_vae(source, "fp32", key="model.guider" if source != codec.vae_model else "codec.vae_model")
    if vae.quant_conv is not None:
        raise UserError(
            f"model.guider: {source} has a quant_conv after its encoder, which no CogVideoX VAE has; use another guider"
        )
    return LandmarkGuider(vae.encoder, vae.config.scaling_factor)


def _vae_sizes(source: str) -> Mapping[str, Any]:
    try:
        return read_config(source)
    except UserError:
        if _is_cogvideox_5b(source):
            return cogvideox_5b.VAE
        raise


def _build_stand_in(
    config: ModelConfig, source: str, grid: tuple[int, int], device: str
) -> PixelsGuider | PreviewGuider:
    """The guider that an earlier run with the codec ``pixels`` trained, if ``source`` holds one, or else a new one."""
    folder = Path(source)
    stored = read_json(folder / CONFIG) if (folder / CONFIG).is_file() else {}
    is_stored = stored.get("_class_name") in (PixelsGuider.__name__, PreviewGuider.__name__)
    is_preview = config.scratch.preview
    if is_stored and is_preview != (stored["_class_name"] == PreviewGuider.__name__):
        raise UserError(
            f"model.init: only --config preview trains a preview, and no other model; {source} does not fit"
        )
    channels = stored.get("channels", 0) if is_stored else config.scratch.guider_channels
    with torch.device(device):
        guider = PreviewGuider(channels) if is_preview else PixelsGuider(grid, channels)
    if device == "cpu" and is_stored:
        weights = Weights(folder)
        check_fit(source, weights.shapes, _shapes(guider.state_dict()))
        guider.load_state_dict(dict(weights), strict=True, assign=True)
    elif device == "cpu" and config.guider is not None:
        raise UserError(
            f"model.guider: {source} holds no guider for the codec pixels; leave model.guider out, or set codec.codec to vae"
        )
    return guider
