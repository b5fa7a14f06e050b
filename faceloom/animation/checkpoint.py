"""Locate the components of an animation model and find out which inputs it was trained on, without loading its weights.

A *checkpoint* here is either the release or an *export*, which is a folder written by ``faceloom export``. The
checkpoints of a training run must be exported first. An export's *record* is its ``faceloom.json``, which holds the
training configuration. The release has none.

The drawing *mode* says how training drew the landmarks. With ``self`` and ``first``, each frame's face is drawn where
it is, and ``first`` also takes frame 0 as the portrait. With the others, the head keeps the portrait's place and size.
"""

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from pydantic import ValidationError

from faceloom.curation.face_tokens.config import FaceConfig
from faceloom.curation.face_tokens.encoder import fetch_encoder
from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.landmarks.config import BackendName
from faceloom.shards.reading.local_copy import local_model
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location
from faceloom.training.batches.towers import (
    TowerIdentity,
    describe_towers,
    find_tower_folders,
    identify_tower,
    is_tower_among,
    probe_tower,
    read_towers,
)
from faceloom.training.config import Layout, RenderConfig, TrainConfig
from faceloom.training.cpu_models.preview import get_preview_note
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.networks.pretrained import CONFIG, Weights, find_part, read_json
from faceloom.training.run_folder import BASE, CHECKPOINT_RECORD, CHECKPOINTS, EXPORT_RECORD, FROM_RELEASE_KEY
from faceloom.training.run_folder import RECORD as RUN_RECORD
from faceloom.weights.models import file_sha256
from faceloom.weights.permissions import check_readable

SIGLIP = str(FaceConfig.model_fields["siglip_model"].default)
"""The Hugging Face id of the default SigLIP model, which the paper uses."""


@dataclass(frozen=True)
class TrainedOn:
    """The kind of input that a checkpoint was trained on. Any other kind gives wrong frames.

    Attributes:
        layout: Which frames make up the 49 that the model generates at once (see :mod:`faceloom.animation.windows`).
        codec: How images are converted to latents.
        face_tokens: How the portrait's face is encoded: by SigLIP, as raw pixel patches, or not at all.
    """

    layout: Layout
    backend: BackendName
    """The backend that computed the landmarks."""
    render: RenderConfig
    """How the landmarks were drawn."""
    codec: Literal["pixels", "vae"]
    face_tokens: Literal["siglip", "patches", "none"]
    shrink: int
    """The factor by which the codec's latents are average-pooled along each side before the model sees them."""
    fps: int
    """Frames per second."""
    inertia: float = 0.0
    """The smoothing of the head's rotation in SMIRK's landmarks: the fraction that each frame takes from the previous
    one.
    """
    robust_pupils: bool = False
    """Whether SMIRK's pupils were placed with :func:`faceloom.landmarks.smirk.backend.carry_robustly`."""
    ignores_bars: bool = False
    """Whether black bars had no weight in the loss, so that the model may draw anything there."""
    is_preview: bool = False
    """Whether this is the small CPU model that ``--config preview`` trains, or its variant, the warp model."""
    is_warp: bool = False
    """Whether this is the demo's warp model, whose lips move by a geometric warp."""

    @property
    def travels(self) -> bool:
        """Whether the drawn head starts at the portrait's head, and then changes position and size as the driving head
        does.
        """
        return self.render.has_head_translation

    @property
    def style(self) -> str:
        """Drawing style of the driving landmarks (:mod:`faceloom.landmarks.drawing`)."""
        return self.render.style


RELEASE = TrainedOn(
    layout="ref1+48",
    backend="smirk",
    render=RenderConfig(mode="relative", style="a1_3d"),
    codec="vae",
    face_tokens="siglip",
    shrink=1,
    fps=FPS,
    inertia=0.3,
    robust_pupils=True,
)
"""The input format of SkyReels-A1's published weights. How they were trained is unknown, so this follows their
inference code.
"""


_DIGEST_PATTERNS = ("*.json", "*/*.json", "*/*.safetensors", "adapter_model.safetensors")
"""The glob patterns of the files that :func:`checkpoint_digest` hashes."""
_MIN_REAL_MODEL_PARAMETERS = 100_000_000
"""A transformer with fewer parameters counts as a toy. The smallest CogVideoX has 1.7 billion, and the demo's model
less than one million.
"""


@dataclass(frozen=True)
class CheckpointFiles:
    """The locations and properties of a checkpoint whose required components are present.

    Attributes:
        guider: The folder of the landmark guider.
        vae: The folder of the VAE, or None if the codec needs none.
    """

    folder: Path
    trained_on: TrainedOn
    guider: Path
    vae: Path | None
    siglip: str | None
    """SigLIP's folder or its id on the Hugging Face hub, or None if the face tokens do not come from SigLIP."""
    scheduler: dict[str, Any]
    """The contents of ``scheduler_config.json``, with the class from ``model_index.json`` if that names one."""
    parameters: int
    """Number of parameters of the transformer."""
    adapter: Path | None = None
    """Folder of an adapter to merge into the transformer. Loading checks that it was trained on these weights."""

    @property
    def extra_models(self) -> tuple[Path, ...]:
        """The folders to search for the FLAME and SMIRK face models.

        The first is where a download of SkyReels-A1's release has them, and the second is where its inference code
        expects them.
        """
        return self.folder / "extra_models", self.folder.parent

    @property
    def is_toy(self) -> bool:
        """Whether the model is too small to draw faces, like the demo's model and others trained from scratch.

        This is judged by size, because a run that continues from an export does not record how that model began.
        """
        return self.parameters < _MIN_REAL_MODEL_PARAMETERS

    @property
    def note(self) -> str | None:
        """The warning for users if this is a toy model, and otherwise None."""
        return self.toy_warning if self.is_toy else None

    @property
    def toy_warning(self) -> str:
        """The warning that users should see with the videos of a toy model. It is meaningful only if :attr:`is_toy` is
        true.
        """
        if self.trained_on.is_preview:
            return get_preview_note(self.trained_on.is_warp)
        return (
            f"this is a toy model with {self.parameters:,} parameters, while SkyReels-A1 has five billion. Its videos "
            "show that the pipeline runs, and do not indicate the quality of the full-size model"
        )


def find_checkpoint(
    checkpoint: str | Path, siglip_model: str | None = None, adapter: str | Path | None = None
) -> CheckpointFiles:
    """Locate and check the components of a checkpoint.

    Args:
        checkpoint: A folder, the URL of a folder (which is downloaded), or the id of a pipeline in the local Hugging
            Face cache.
        siglip_model: The folder or id of a SigLIP model, to use in place of the checkpoint's ``siglip*`` folder. If an
            export records which SigLIP it was trained with, only those weights are accepted.
        adapter: The folder or URL of an adapter. The result then describes the landmarks that the adapter was trained on.

    Raises:
        UserError: If a component is missing, or the folder holds something else. The message says what to do.
    """
    folder = _resolve_checkpoint_folder(checkpoint)
    record_path = folder / EXPORT_RECORD
    trained_on = _read_input_format(record_path) if record_path.is_file() else RELEASE
    num_parameters = _check_transformer(folder, is_export=record_path.is_file())
    guider = next((folder / name for name in ("pose_guider", "guider") if (folder / name / CONFIG).is_file()), None)
    if guider is None:
        raise UserError(f"{folder} is missing the landmark guider (pose_guider/ or guider/); {REMEDY}")
    vae = folder / "vae" if trained_on.codec == "vae" else None
    if vae is not None and not (vae / CONFIG).is_file():
        raise UserError(f"{folder} is missing vae/, which decodes latents to frames; {REMEDY}")

    scheduler_config = read_json(_require_file(folder, "scheduler/scheduler_config.json", "the noise schedule"))

    # In diffusers' ``model_index.json``, each component is a pair ``[library, class name]``.
    index_path = folder / "model_index.json"
    if index_path.is_file():
        scheduler_entry = read_json(index_path).get("scheduler")
        if isinstance(scheduler_entry, list) and len(scheduler_entry) == 2:
            scheduler_config["_class_name"] = scheduler_entry[1]

    checkpoint_info = CheckpointFiles(folder, trained_on, guider, vae, None, scheduler_config, num_parameters)
    if adapter is not None:
        checkpoint_info = _attach_adapter(checkpoint_info, adapter)
    return (
        replace(checkpoint_info, siglip=_choose_siglip(checkpoint_info, siglip_model))
        if trained_on.face_tokens == "siglip"
        else checkpoint_info
    )


def checkpoint_digest(folder: AnyPath) -> str:
    """Return the SHA-256 of the names and contents of a checkpoint's JSON and tensor files. This takes seconds for 10 GB."""
    folder = location(folder)
    digest = hashlib.sha256()
    for path in sorted({path for pattern in _DIGEST_PATTERNS for path in folder.glob(pattern)}):
        digest.update(f"{path.relative_to(folder).as_posix()} {file_sha256(path)}\n".encode())
    return digest.hexdigest()


def check_steps(steps: int, schedule: Mapping[str, Any]) -> None:
    """Raise :class:`UserError` unless the number of denoising steps is between 1 and the length of the noise schedule.

    Args:
        schedule: The contents of a ``scheduler_config.json``.
    """
    num_timesteps = int(schedule.get("num_train_timesteps", 1000))
    if not 1 <= steps <= num_timesteps:
        raise UserError(f"steps must be from 1 to {num_timesteps}, not {steps}; most videos need no more than 50")


REMEDY = "export it again with `faceloom export`, or download it again"
"""The advice that ends error messages about an incomplete or damaged checkpoint."""


def _choose_siglip(checkpoint: CheckpointFiles, requested_model: str | None) -> str:
    """Return the folder or id of the SigLIP model that produced the face tokens in training.

    If no export record names one, this is the requested model, else the checkpoint's own, else the default. Only the
    requested model and the default one are ever downloaded.

    Raises:
        UserError: If the recorded weights cannot be found, or the requested model has other weights.
    """
    # A tower is identified by its weights, so any copy of the right ones will do. Without a requested model, the
    # candidates are the checkpoint's own folders, the local folders that the records name, and the default model.
    bundled_folders = sorted(path.parent for path in checkpoint.folder.glob(f"siglip*/{CONFIG}"))
    record_paths = [folder / EXPORT_RECORD for folder in (checkpoint.adapter, checkpoint.folder) if folder is not None]
    towers_per_record = [read_towers(read_json(path), path) for path in record_paths if path.is_file()]
    # The adapter's record takes precedence over that of its base model.
    trained_towers = next(filter(None, towers_per_record), ())
    if not trained_towers:
        return requested_model or (str(bundled_folders[0]) if bundled_folders else SIGLIP)

    if requested_model:
        tower = _identify_requested_siglip(requested_model)
        if is_tower_among(tower, trained_towers):
            return requested_model
        problem = f"load.siglip_model is a different SigLIP model, {tower}"
    else:
        candidates: list[Path | str] = [
            *bundled_folders,
            *find_tower_folders(tower for record_towers in towers_per_record for tower in record_towers),
            SIGLIP,
        ]
        for candidate in candidates:
            if is_tower_among(probe_tower(candidate), trained_towers):
                return str(candidate)
        problem = "those weights were not found, and the default SigLIP model has different ones"
    raise UserError(
        f"{checkpoint.adapter or checkpoint.folder} was trained on face tokens of {describe_towers(trained_towers)}, "
        f"but {problem}; set load.siglip_model (for `evaluate`: animate.load.siglip_model) to the folder or id of the "
        "model used in training"
    )


def _identify_requested_siglip(model: str) -> TowerIdentity:
    """Return the identity of the weights that ``load.siglip_model`` names, downloading them if necessary."""
    try:
        if model != SIGLIP:  # The identity of the default model is known without downloading it.
            fetch_encoder(FaceConfig(encoder="siglip", siglip_model=model))
        return identify_tower(model)
    except UserError as error:
        raise UserError(f"load.siglip_model: {reason(error)}") from None


def _attach_adapter(checkpoint: CheckpointFiles, adapter: str | Path) -> CheckpointFiles:
    """Return a copy of ``checkpoint`` that names the adapter and expects the landmarks that the adapter was trained on."""
    folder = Path(local_model(str(adapter)))
    if not _is_adapter(folder):
        raise UserError(
            f"{adapter} is not a Faceloom adapter; pass a folder written by `faceloom export --layout adapter`"
        )
    base_format = checkpoint.trained_on
    adapter_format = _read_input_format(folder / EXPORT_RECORD)
    trained_on = replace(
        base_format,
        layout=adapter_format.layout,
        backend=adapter_format.backend,
        render=adapter_format.render,
        fps=adapter_format.fps,
    )
    # In this mode, the adapter was trained on drawings without the release's head smoothing and pupil placement.
    if adapter_format.render.mode == "first":
        trained_on = replace(trained_on, inertia=0.0, robust_pupils=False)
    trained_on = replace(trained_on, ignores_bars=base_format.ignores_bars or adapter_format.ignores_bars)
    return replace(checkpoint, trained_on=trained_on, adapter=folder)


def _is_adapter(folder: Path) -> bool:
    """Return whether ``folder`` holds an exported adapter, which is an export whose record names a base model."""
    return (folder / EXPORT_RECORD).is_file() and BASE in read_json(folder / EXPORT_RECORD)


def _resolve_checkpoint_folder(checkpoint: str | Path) -> Path:
    """Return the local folder of a checkpoint, or raise :class:`UserError` that says what the argument names instead."""
    checkpoint = local_model(str(checkpoint))
    path = Path(checkpoint)
    check_readable(path / RUN_RECORD)
    if (path / RUN_RECORD).is_file() and (path / CHECKPOINTS).is_dir():
        raise UserError(
            f"{path} is a training run; export one of its checkpoints with `faceloom export "
            f"{quote_path(path / CHECKPOINTS)}/step-… --layout diffusers --out DIR`, then use DIR as the checkpoint"
        )
    if (path / CHECKPOINT_RECORD).is_file():
        raise UserError(
            f"{path} is a checkpoint of a training run; export it with `faceloom export {quote_path(path)} "
            "--layout diffusers --out DIR`, then use DIR as the checkpoint"
        )
    if _is_adapter(path):
        raise UserError(
            f"{path} is an adapter; pass it as --adapter, and the model that it was trained on as --checkpoint"
        )
    transformer_folder = find_part(str(checkpoint), "transformer")
    if transformer_folder is not None:
        return transformer_folder.parent
    if path.is_dir():
        raise UserError(
            f"{path} is not an animation model: it has no transformer/{CONFIG}; pass a folder written by "
            "`faceloom export`, or the published SkyReels-A1 weights"
        )
    raise UserError(
        f"{checkpoint} is neither a folder nor a model in the local Hugging Face cache; pass a folder written by "
        "`faceloom export`, or download SkyReels-A1 with: "
        "hf download Skywork/SkyReels-A1 --exclude 'text_encoder/*' --local-dir DIR"
    )


def _read_input_format(path: Path) -> TrainedOn:
    """Read from an export's record which inputs the model was trained on. Raise :class:`UserError` if it is incompatible."""
    record = read_json(path)
    if not {"config", "drawings", "fps"} <= record.keys():
        raise UserError(f"{path} does not say how the landmarks were drawn; export the checkpoint again")
    try:
        config = TrainConfig.model_validate(record["config"])
        drawings = dict(record["drawings"])
        backend = drawings.pop("backend")

        # A model that consists of the release with merged adapters gets the head smoothing and pupil placement of the
        # release's inference code, unless it was trained in the mode ``first``, whose drawings have neither.
        is_like_release = bool(record.get(FROM_RELEASE_KEY)) and drawings.get("mode") != "first"

        # Only latents of the codec ``pixels`` can be pooled. The loss weight ``landmarks`` gives black bars no weight.
        return TrainedOn(
            layout=config.data.layout,
            backend=backend,
            render=RenderConfig.model_validate(drawings),
            codec=config.codec.codec,
            face_tokens=config.data.face_tokens,
            shrink=config.data.shrink if config.codec.codec == "pixels" else 1,
            fps=int(record["fps"]),
            inertia=RELEASE.inertia if is_like_release else 0.0,
            robust_pupils=is_like_release,
            ignores_bars=config.weight.variant == "landmarks",
            is_preview=config.model.scratch.preview,
            is_warp=config.model.scratch.warp,
        )
    except (ValidationError, KeyError, TypeError, ValueError) as error:
        raise UserError(
            f"{path} is from another version of Faceloom: {reason(error)}; export the checkpoint again with this version"
        ) from None


def _check_transformer(folder: Path, *, is_export: bool) -> int:
    """Check that the checkpoint's transformer can take landmarks and face tokens, and return its number of parameters.

    Raises:
        UserError: If it is a plain CogVideoX, which is recognised by its input channels, or if the face projector is
            missing.
    """
    shapes = Weights(folder / "transformer").shapes

    # A plain CogVideoX takes two sets of latent channels, for the noise and the portrait. Ours has a third for the
    # landmarks.
    num_input_channels = shapes.get("patch_embed.proj.weight", (0, 0))[1]
    if not is_export and num_input_channels == 2 * CHANNELS:
        raise UserError(
            f"{folder} is a plain CogVideoX, which has no inputs for landmarks or faces; train it with `faceloom train`, "
            "then export the result and use that"
        )

    # The release's layout stores the face projector inside the transformer, and the diffusers layout in a folder of its
    # own.
    has_builtin_projector = any(name.startswith("patch_embed.pose_proj.") for name in shapes)
    if not has_builtin_projector:
        _require_file(folder, f"face_projector/{CONFIG}", "the projector of face tokens")
    return sum(math.prod(shape) for shape in shapes.values())


def _require_file(folder: Path, file: str, description: str) -> Path:
    """Return the path of a file in the checkpoint, or raise :class:`UserError` if it is missing."""
    if not (folder / file).is_file():
        raise UserError(f"{folder} is missing {file} ({description}); {REMEDY}")
    return folder / file


def reason(error: Exception) -> str:
    """Return the first line of an error's message without a leading config key, which means nothing to a checkpoint's
    user.
    """
    first_line = str(error).strip().splitlines()[0]
    for key in ("model.init: ", "model.guider: ", "codec.vae_model: ", "face.siglip_model: "):
        first_line = first_line.removeprefix(key)
    return first_line
