"""The model of SkyReels-A1: CogVideoX's transformer, a projector for face tokens, and a landmark guider.

:func:`build_model` creates the model with its initial weights. ``config.init`` names the pipeline that they come from:
CogVideoX-5B-I2V, the release, or an export of an earlier run. :mod:`faceloom.training.networks.convert` describes how
each kind is converted. With ``scratch``, the weights are random, and ``config.scratch`` gives the sizes.

*Scaled* latents have been multiplied by the VAE's scaling factor.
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
from faceloom.host.messages.advice import Suggestion
from faceloom.shards.reading.local_copy import local_model
from faceloom.training.config import SCRATCH, CodecConfig, ModelConfig
from faceloom.training.cpu_models.preview.guider import PreviewGuider
from faceloom.training.cpu_models.preview.warp import WarpGuider, assemble_preview
from faceloom.training.encoding.latents import CELL, CHANNELS, STRIDE
from faceloom.training.encoding.vae import fetch_vae, load_vae, read_config
from faceloom.training.networks import cogvideox_5b
from faceloom.training.networks.convert import check_fit, from_base, from_release, kind_of, portrait_config
from faceloom.training.networks.face_projector import FaceProjector
from faceloom.training.networks.guider import LandmarkGuider, PixelsGuider
from faceloom.training.networks.pretrained import CONFIG, Weights, fetch_pipeline, find_pipeline, read_json
from faceloom.weights import hub

_RELEASE_HUB_ID = "Skywork/SkyReels-A1"
"""The Hugging Face id of SkyReels-A1, which has the sizes of CogVideoX-5B."""


class PortraitModel(nn.Module):
    """A diffusion model that predicts the velocity of a noisy video from a reference frame, landmarks and face tokens.

    Attributes:
        transformer: diffusers' own ``CogVideoXTransformer3DModel``, with face tokens in place of text. Its 48 input
            channels are the noisy latents, the landmarks and the reference, in the order of SkyReels-A1's pipeline.
        face: Projects SigLIP's 729 tokens to the transformer's tokens.
        guider: Encodes drawings into landmark latents. It may be None if those latents are always passed in.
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
        """The cached rotary position embedding for each device."""

    @property
    def latent_shape(self) -> tuple[int, int, int, int]:
        """The latent shape ``(F, C, h, w)`` of the only video size that the model supports."""
        config = self.transformer.config
        num_frames = (config.sample_frames - 1) // config.temporal_compression_ratio + 1
        return num_frames, CHANNELS, config.sample_height, config.sample_width

    @property
    def drawing_shape(self) -> tuple[int, int, int]:
        """The size ``(T, H, W)`` of the landmark drawings that correspond to :attr:`latent_shape`, at 8×8 px per latent
        cell.
        """
        num_frames, _, height, width = self.latent_shape
        return STRIDE * (num_frames - 1) + 1, CELL * height, CELL * width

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
        """Predict the velocity ``[B, F, 16, h, w]`` of a noisy video, in the video's dtype unless autocast changes it.

        Args:
            noisy: The scaled latents of the video with noise, ``[B, F, 16, h, w]``.
            timestep: The noise levels from 0 to 999, int64 ``[B]``.
            reference: The scaled latents of the reference, ``[B, F, 16, h, w]``.
            face_tokens: The embedding of the face, ``[B, 729, 1152]``.
            landmarks: The scaled latents of the landmark drawings, ``[B, F, 16, h, w]``.
            renders: The drawings themselves, uint8 ``[B, 4F−3, H, W, 3]``, which the guider encodes.
            drop_landmarks: Selects the samples whose landmark latents are set to zero, bool ``[B]``.

        Raises:
            ValueError: If the latents have another size than :attr:`latent_shape`, because diffusers would silently
                replace the learnt position embeddings. Also unless exactly one of ``landmarks`` and ``renders`` is
                passed.
        """
        if noisy.shape[1:] != self.latent_shape:
            raise ValueError(
                f"the model is for latents [B, F, C, h, w] of {self.latent_shape}, not {list(noisy.shape)}"
            )
        if (landmarks is None) == (renders is None):
            raise ValueError("pass either landmarks or renders")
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
        """Encode uint8 drawings ``[B, 4F−3, H, W, 3]`` into scaled latents ``[B, F, 16, h, w]``, with gradients for the
        guider.
        """
        if self.guider is None:
            raise ValueError("the model was built without its landmark guider")
        if renders.is_cuda and len(renders) > 1 and not torch.is_grad_enabled():
            # Guidance doubles the batch, and two videos at once would not fit a GPU of 24 GB beside the transformer.
            return torch.cat([self.landmark_latents(sample_renders[None]) for sample_renders in renders])
        pixels = renders.permute(0, 4, 1, 2, 3).float().div_(127.5).sub_(1)
        latents: Tensor = self.guider(pixels)
        return latents.transpose(1, 2)

    def _rotary_embedding(self, device: torch.device) -> tuple[Tensor, Tensor]:
        """Return the rotary position embedding of the video tokens, which is computed once per device."""
        # The embeddings are not buffers, because casting the model to bfloat16 would round them.
        if device not in self._rotary:
            config = self.transformer.config
            num_frames, _, height, width = self.latent_shape
            patch_grid = (height // config.patch_size, width // config.patch_size)
            # The base grid is the whole grid, so the pipeline's crop covers everything.
            self._rotary[device] = get_3d_rotary_pos_embed(
                config.attention_head_dim, ((0, 0), patch_grid), patch_grid, num_frames, device=device
            )
        return self._rotary[device]


def build_model(
    config: ModelConfig,
    codec: CodecConfig,
    grid: tuple[int, int],
    *,
    guider: bool,
    device: Literal["cpu", "meta"] = "cpu",
    maps_blocks: bool = False,
) -> PortraitModel:
    """Build the model with its initial weights, in float32.

    The same configuration and checkpoint give identical bits in every process. Memory holds only one copy of the
    weights. On ``cpu``, a known pipeline and the VAE from which the guider starts are downloaded if this machine lacks
    them.

    Args:
        grid: The height and width of the latents.
        guider: Whether to include the landmark guider.
        device: With ``meta``, only the structure is built, for which configuration files are enough.
        maps_blocks: Leave the weights of pretrained transformer blocks in their files, mapped in the stored dtype, for
            :func:`faceloom.training.distributed.parallel.parallelize` to load. They are 97% of CogVideoX-5B.

    Raises:
        UserError: If a checkpoint is missing or incomplete, or belongs to another model or another grid.
    """
    pipeline = _find_init(config, device)
    transformer_kwargs = _make_transformer_kwargs(config, pipeline, grid)
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(config.seed)
        # The checkpoint's tensors replace parameters that never took any memory.
        with torch.device("meta" if pipeline else device):
            transformer = CogVideoXTransformer3DModel(**transformer_kwargs).float()  # its positions would be float64
        with torch.device(device):
            face = FaceProjector(transformer_kwargs["text_embed_dim"], transformer_kwargs["max_text_seq_length"])
        guider_module = _build_guider(config, codec, grid, device) if guider else None
        assemble: Any = assemble_preview if isinstance(guider_module, PreviewGuider) else PortraitModel
        model: PortraitModel = assemble(transformer, face, guider_module)
    if config.init == SCRATCH:
        # As after conversion from CogVideoX: landmarks have no effect until a stage learns to read them.
        nn.init.zeros_(transformer.patch_embed.proj.weight[:, CHANNELS : 2 * CHANNELS].data)
    if pipeline and device == "cpu":
        _load_pipeline_weights(model, pipeline, maps_blocks=maps_blocks)
    return model


def load_schedule_config(config: ModelConfig) -> dict[str, Any]:
    """Return the noise schedule with which ``config.init`` was trained.

    It is read from the checkpoint's ``scheduler_config.json``, and not from the defaults of a class. A model from
    scratch gets the schedule of CogVideoX-5B with its own SNR shift.

    Raises:
        UserError: If the checkpoint has no such file.
    """
    if config.init == SCRATCH:
        return cogvideox_5b.SCHEDULER | {"snr_shift_scale": config.scratch.snr_shift}
    return read_json(find_pipeline(config.init, "model.init") / "scheduler" / "scheduler_config.json")


def guider_source(config: ModelConfig, codec: CodecConfig) -> str:
    """Return the folder or Hugging Face id of the model from which the landmark guider starts.

    This is ``model.guider`` if that is set, or else the guider of ``model.init``, or else the codec's VAE.
    """
    # `local_model` downloads a remote folder and returns the path of the copy. It leaves a Hugging Face id unchanged.
    if config.guider is not None:
        guider = local_model(config.guider)
        return str(_find_guider_folder(Path(guider)) or guider)
    # `meta` avoids a download. Before one, there is no folder to look into.
    pipeline = _find_init(config, "meta")
    return str((pipeline and _find_guider_folder(pipeline)) or codec.vae_model)


def _find_guider_folder(folder: Path) -> Path | None:
    """Return the guider's subfolder in the release (``pose_guider``) or in an export (``guider``), or None if there is
    none.
    """
    return next((folder / name for name in ("pose_guider", "guider") if (folder / name).is_dir()), None)


def _find_init(config: ModelConfig, device: str) -> Path | None:
    """Return the folder of the pipeline ``config.init``, or None for a model from scratch.

    Unless ``device`` is ``meta``, a known pipeline is downloaded if necessary. On ``meta``, the result is also None if
    CogVideoX-5B or the release is absent, because their sizes are known.
    """
    if config.init == SCRATCH:
        return None
    if device != "meta":
        fetch_pipeline(config.init, "model.init")
    try:
        return find_pipeline(config.init, "model.init")
    except UserError:
        if device == "meta" and (config.init == _RELEASE_HUB_ID or _is_cogvideox_5b(config.init)):
            return None
        raise


def _is_cogvideox_5b(model: str) -> bool:
    """Return whether ``model`` is one of the Hugging Face ids of CogVideoX-5B-I2V."""
    # `hub.recorded` finds a model's entry in `models.toml` by its current or a former id.
    return hub.recorded(model) == hub.recorded(cogvideox_5b.HUB_ID)


def _make_transformer_kwargs(config: ModelConfig, pipeline: Path | None, grid: tuple[int, int]) -> dict[str, Any]:
    """Return the constructor arguments of the transformer.

    Raises:
        UserError: If the checkpoint has arguments that this version of diffusers does not know, or another latent grid.
    """
    if config.init == SCRATCH:
        # The excluded settings are not arguments of the transformer. `portrait_config` then sets the 48 input channels
        # and checks the number of face tokens, which diffusers calls `max_text_seq_length`.
        scratch_kwargs = config.scratch.model_dump(exclude={"guider_channels", "snr_shift", "preview", "warp"})
        scratch_kwargs |= {
            "max_text_seq_length": scratch_kwargs.pop("face_tokens"),
            "sample_height": grid[0],
            "sample_width": grid[1],
            "use_learned_positional_embeddings": not config.scratch.preview,
        }
        return portrait_config(SCRATCH, cogvideox_5b.TRANSFORMER | scratch_kwargs)

    # There is no folder only if CogVideoX-5B or the release is built on `meta` before it has been downloaded.
    stored_config = read_json(pipeline / "transformer" / CONFIG) if pipeline else cogvideox_5b.TRANSFORMER
    kwargs = portrait_config(config.init, stored_config)
    unknown_keys = kwargs.keys() - inspect.signature(CogVideoXTransformer3DModel.__init__).parameters.keys()
    if unknown_keys:
        raise UserError(f"model.init: {config.init} is not a CogVideoX: its config.json has {min(unknown_keys)}")
    checkpoint_grid = (kwargs.get("sample_height", 60), kwargs.get("sample_width", 90))
    if checkpoint_grid != grid:
        raise UserError(
            f"model.init: {config.init} is for latents of {checkpoint_grid[0]}×{checkpoint_grid[1]} cells, but these have "
            f"{grid[0]}×{grid[1]}; set data.shrink to 1 for pretrained weights, or to the value that the checkpoint was "
            "trained with"
        )
    return kwargs


def _load_pipeline_weights(model: PortraitModel, pipeline: Path, *, maps_blocks: bool) -> None:
    """Load a pipeline's weights into the model in float32, or with ``maps_blocks`` map those of the transformer's blocks.

    The guider keeps its current weights, and so does the face projector if the pipeline has none.
    """
    folder = pipeline / "transformer"
    projector_folder = pipeline / "face_projector"
    config = read_json(folder / CONFIG)
    weights = Weights(folder)
    kind = kind_of(str(pipeline), config, weights.shapes, projector_folder.is_dir())

    # The kind is "base" for CogVideoX-5B-I2V, whose patch and position embeddings must be widened, and which has no
    # face projector. The "release" keeps its projector among the transformer's tensors, and an "export" in a folder of
    # its own.
    def convert_tensor(name: str, tensor: Tensor) -> tuple[str, Tensor]:
        if kind == "release":
            return from_release(name), tensor
        return f"transformer.{name}", from_base(name, tensor, config) if kind == "base" else tensor

    # Check the names and shapes on the meta device before the transformer's weights are read.
    converted_meta_tensors = dict(
        convert_tensor(name, torch.empty(shape, device="meta")) for name, shape in weights.shapes.items()
    )
    kept_prefixes = ("guider.", "face.") if kind == "base" else ("guider.",)
    state = {name: tensor for name, tensor in model.state_dict().items() if name.startswith(kept_prefixes)}
    if kind == "export":
        state.update((f"face.{name}", tensor) for name, tensor in Weights(projector_folder))
    check_fit(str(pipeline), _get_shapes(converted_meta_tensors | state), _get_shapes(model.state_dict()))
    for stored_name, mapped in weights.iter_mapped():
        stays_mapped = maps_blocks and stored_name.startswith("transformer_blocks.")
        name, tensor = convert_tensor(stored_name, mapped if stays_mapped else mapped.to(torch.float32, copy=True))
        state[name] = tensor
    model.load_state_dict(state, strict=True, assign=True)


def _get_shapes(tensors: Mapping[str, Tensor]) -> dict[str, tuple[int, ...]]:
    """Return the shape of each tensor, by name."""
    return {name: tuple(tensor.shape) for name, tensor in tensors.items()}


def _build_guider(
    config: ModelConfig, codec: CodecConfig, grid: tuple[int, int], device: str
) -> LandmarkGuider | PixelsGuider | PreviewGuider:
    """Build the landmark guider: a VAE's encoder, or a small stand-in if the codec is ``pixels``."""
    source = guider_source(config, codec)
    if codec.codec == "pixels":
        return _build_stand_in(config, source, grid, device)
    if device == "meta":
        with torch.device("meta"):
            vae = AutoencoderKLCogVideoX(**_read_vae_kwargs(source))
    else:
        # Only the codec's own VAE is downloaded automatically. `key` is the setting that an error message names.
        if source == codec.vae_model:
            fetch_vae(codec)
        vae = load_vae(source, "fp32", key="model.guider" if source != codec.vae_model else "codec.vae_model")
    if vae.quant_conv is not None:
        raise UserError(
            f"model.guider: {source} has a quant_conv after its encoder, which no CogVideoX VAE has; use another guider"
        )
    return LandmarkGuider(vae.encoder, vae.config.scaling_factor)


def _read_vae_kwargs(source: str) -> Mapping[str, Any]:
    """Return the constructor arguments of a VAE. For CogVideoX-5B, fall back on the built-in ones if its files are
    absent.
    """
    try:
        return read_config(source)
    except UserError:
        if _is_cogvideox_5b(source):
            return cogvideox_5b.VAE
        raise


def _build_stand_in(
    config: ModelConfig, source: str, grid: tuple[int, int], device: str
) -> PixelsGuider | PreviewGuider:
    """Build the small guider for the codec ``pixels``, with the weights of an earlier run if ``source`` holds such a
    guider.

    Raises:
        UserError: If the stored guider does not fit the model, or if ``model.guider`` names a model without such a
            guider. On ``meta``, only a mix-up of preview and ordinary guiders is detected.
    """
    folder = Path(source)
    stored_config = read_json(folder / CONFIG) if (folder / CONFIG).is_file() else {}
    stored_class = stored_config.get("_class_name")
    is_stored = stored_class in (PixelsGuider.__name__, PreviewGuider.__name__, WarpGuider.__name__)
    is_preview = config.scratch.preview
    preview_class = WarpGuider if config.scratch.warp else PreviewGuider
    if is_stored and is_preview == (stored_class == PixelsGuider.__name__):
        raise UserError(
            f"model.init: {source} does not match this configuration; a preview model can be trained only with "
            f"`{Suggestion.TRAIN_PREVIEW.format()}`, which cannot train any other model"
        )
    if is_stored and is_preview and stored_class != preview_class.__name__:
        raise UserError(
            f"model.init: the preview and the demo's warp model cannot start from each other's weights; to start from "
            f"{source}, pass --set model.scratch.warp={str(not config.scratch.warp).lower()}"
        )
    channels = stored_config.get("channels", 0) if is_stored else config.scratch.guider_channels
    with torch.device(device):
        guider = preview_class(channels) if is_preview else PixelsGuider(grid, channels)
    if device == "cpu" and is_stored:
        weights = Weights(folder)
        check_fit(source, weights.shapes, _get_shapes(guider.state_dict()))
        guider.load_state_dict(dict(weights), strict=True, assign=True)
    elif device == "cpu" and config.guider is not None:
        raise UserError(
            f"model.guider: {source} contains no guider for the codec pixels; remove model.guider, or set codec.codec to vae"
        )
    return guider
