"""Finds the parts of a model that animates, and how it was trained: SkyReels-A1's release or an export of Faceloom."""

import hashlib
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

from pydantic import ValidationError

from faceloom.curation.face_tokens._face_tokens import FaceConfig, fetch_encoder
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.landmarks.backend import BackendName
from faceloom.shards._reading.local_copy import local_model
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location
from faceloom.training._stand_ins.preview import PREVIEW_NOTE
from faceloom.training.batches._towers import (
    TowerIdentity,
    describe_towers,
    find_tower_folders,
    identify_tower,
    is_tower_among,
    probe_tower,
    read_towers,
)
from faceloom.training.config import Layout, RenderConfig, TrainConfig
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.networks.pretrained import CONFIG, Weights, find_part, read_json
from faceloom.training.run_folder import _FROM_RELEASE_KEY, BASE, CHECKPOINT_RECORD, CHECKPOINTS, EXPORT_RECORD
from faceloom.training.run_folder import RECORD as RUN_RECORD
from faceloom.weights.models import file_sha256

PIPELINE = "SkyReelsA1ImagePoseToVideoPipeline"
"""The pipeline class that ``model_index.json`` names, in the release and in exports with its layout."""

SIGLIP = str(FaceConfig.model_fields["siglip_model"].default)


@dataclass(frozen=True)
class TrainedOn:
    """The kind of input that a checkpoint was trained on. Any other kind gives wrong frames."""

    layout: Layout
    backend: BackendName
    """Backend of the landmarks."""
    render: RenderConfig
    """How the landmarks were drawn."""
    codec: Literal["pixels", "vae"]
    face_tokens: Literal["siglip", "patches", "none"]
    shrink: int
    """A cell of the model's latents is the mean of this many cells of the codec along each side."""
    fps: int
    """Frames per second."""
    inertia: float = 0.0
    """How much the head rotation of SMIRK's landmarks was smoothed; see :attr:`AnimateConfig.inertia`."""
    robust_pupils: bool = False
    """Whether SMIRK's pupils were placed with :func:`faceloom.landmarks.smirk_backend.carry_robustly`."""
    ignores_bars: bool = False
    """Whether black bars had no weight in the loss, so that the model may draw anything there."""
    is_preview: bool = False
    """Whether it is the model of ``--config preview``."""

    @property
    def travels(self) -> bool:
        """Whether the drawn head starts at the portrait's, and then changes place and size like the driving one."""
        return self.render._has_head_translation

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
"""The published weights. How they were trained is not known; this is the input that their inference code gives them."""


_FILES = ("*.json", "*/*.json", "*/*.safetensors", "adapter_model.safetensors")
_LEAST_PARAMETERS = 100_000_000
"""A transformer with fewer parameters is a toy. The smallest CogVideoX has 1.7 billion, the demo's model less than one
million."""


@dataclass(frozen=True)
class Found:
    """A checkpoint that has all its parts."""

    folder: Path
    trained_on: TrainedOn
    guider: Path
    vae: Path | None
    siglip: str | None
    """SigLIP's folder or its id on the Hugging Face hub; ``None`` if the face tokens need no network."""
    scheduler: dict[str, Any]
    """``scheduler_config.json``, with the class from ``model_index.json`` if that names one."""
    parameters: int
    """Number of parameters of the transformer."""
    adapter: Path | None = None
    """Folder of an adapter to merge into the transformer. Loading checks that it was trained on these weights."""

    @property
    def extra_models(self) -> tuple[Path, ...]:
        """Where FLAME and SMIRK may lie: as the release is downloaded, and as its inference code wants them arranged."""
        return self.folder / "extra_models", self.folder.parent

    @property
    def is_toy(self) -> bool:
        """Whether the model is too small to draw faces, like the demo's model and others trained from scratch.

        This is judged by size, because a run that continues from an export does not record how that model began.
        """
        return self.parameters < _LEAST_PARAMETERS

    @property
    def _note(self) -> str | None:
        return self.described if self.is_toy else None

    @property
    def described(self) -> str:
        """What users should know about videos of a toy model."""
        if self.trained_on.is_preview:
            return PREVIEW_NOTE
        return (
            f"this is a toy model with {self.parameters:,} parameters, while SkyReels-A1 has five billion; its videos "
            "show that the steps work together, not how good a trained model is"
        )


def find_checkpoint(
    checkpoint: str | Path, siglip_model: str | None = None, adapter: str | Path | None = None
) -> Found:
    """Find the parts of ``checkpoint``, which is a folder, a URL or the id of a pipeline in the local Hugging Face cache.

    ``siglip_model`` replaces the folder ``siglip*`` beside the other parts. With ``adapter``, a folder or URL, the model
    takes the landmarks that the adapter was trained on. If an export records its SigLIP, only those weights are taken.
    Raises :class:`UserError` that says what is missing, or what a folder is instead, and what to do.
    """
    folder = _folder(checkpoint)
    record = folder / EXPORT_RECORD
    trained_on = _read_record(record) if record.is_file() else RELEASE
    parameters = _check_transformer(folder, export=record.is_file())
    guider = next((folder / name for name in ("pose_guider", "guider") if (folder / name / CONFIG).is_file()), None)
    if guider is None:
        raise UserError(f"{folder} lacks the landmark guider (pose_guider/ or guider/); {REMEDY}")
    vae = folder / "vae" if trained_on.codec == "vae" else None
    if vae is not None and not (vae / CONFIG).is_file():
        raise UserError(f"{folder} lacks vae/, which decodes latents to frames; {REMEDY}")
    scheduler = read_json(_present(folder, "scheduler/scheduler_config.json", "the noise schedule"))
    index = folder / "model_index.json"
    if index.is_file():
        named = read_json(index).get("scheduler")
        if isinstance(named, list) and len(named) == 2:
            scheduler["_class_name"] = named[1]
    found = Found(folder, trained_on, guider, vae, None, scheduler, parameters)
    if adapter is not None:
        found = _with_adapter(found, adapter)
    return replace(found, siglip=_choose_siglip(found, siglip_model)) if trained_on.face_tokens == "siglip" else found


def checkpoint_digest(folder: AnyPath) -> str:
    """The sha256 over names and bytes of a checkpoint's JSON files and tensors. It takes seconds for 10 GB."""
    folder = location(folder)
    digest = hashlib.sha256()
    for path in sorted({path for pattern in _FILES for path in folder.glob(pattern)}):
        digest.update(f"{path.relative_to(folder).as_posix()} {file_sha256(path)}\n".encode())
    return digest.hexdigest()


def check_steps(steps: int, schedule: Mapping[str, Any]) -> None:
    """Raise :class:`UserError` if there are more ``steps`` than timesteps in ``schedule``, a ``scheduler_config.json``."""
    length = int(schedule.get("num_train_timesteps", 1000))
    if not 1 <= steps <= length:
        raise UserError(f"steps must be from 1 to {length}, not {steps}; most videos need no more than 50")


REMEDY = "export it again with `faceloom export`, or download it again"


def _choose_siglip(found: Found, given: str | None) -> str:
    """Choose the SigLIP that made the tokens of training. Only the ``given`` one and the paper's are ever downloaded."""
    beside = sorted(path.parent for path in found.folder.glob(f"siglip*/{CONFIG}"))
    records = [folder / EXPORT_RECORD for folder in (found.adapter, found.folder) if folder is not None]
    named = [read_towers(read_json(path), path) for path in records if path.is_file()]
    towers = next(filter(None, named), ())  # an adapter has the last word
    if not towers:
        return given or (str(beside[0]) if beside else SIGLIP)
    if given:
        tower = _identify_given(given)
        if is_tower_among(tower, towers):
            return given
        problem = f"load.siglip_model is another SigLIP, {tower}"
    else:
        places: list[Path | str] = [*beside, *find_tower_folders(tower for each in named for tower in each), SIGLIP]
        for place in places:
            if is_tower_among(probe_tower(place), towers):
                return str(place)
        problem = "these weights are not there, and the default SigLIP has others"
    raise UserError(
        f"{found.adapter or found.folder} was trained on face tokens of {describe_towers(towers)}, but {problem}; set "
        "load.siglip_model (for `evaluate`: animate.load.siglip_model) to the folder or id of the right one"
    )


def _identify_given(model: str) -> TowerIdentity:
    try:
        if model != SIGLIP:  # whose weights are known without them
            fetch_encoder(FaceConfig(encoder="siglip", siglip_model=model))
        return identify_tower(model)
    except UserError as error:
        raise UserError(f"load.siglip_model: {reason(error)}") from None


def _with_adapter(found: Found, adapter: str | Path) -> Found:
    folder = Path(local_model(str(adapter)))
    if not _is_adapter(folder):
        raise UserError(
            f"{adapter} is not an adapter of Faceloom; give a folder that `faceloom export --layout adapter` wrote"
        )
    base = found.trained_on
    adapted = _read_record(folder / EXPORT_RECORD)
    trained_on = replace(base, layout=adapted.layout, backend=adapted.backend, render=adapted.render, fps=adapted.fps)
    if adapted.render.mode == "first":  # it has learned drawings without the release's corrections
        trained_on = replace(trained_on, inertia=0.0, robust_pupils=False)
    trained_on = replace(trained_on, ignores_bars=base.ignores_bars or adapted.ignores_bars)
    return replace(found, trained_on=trained_on, adapter=folder)


def _is_adapter(folder: Path) -> bool:
    return (folder / EXPORT_RECORD).is_file() and BASE in read_json(folder / EXPORT_RECORD)


def _folder(checkpoint: str | Path) -> Path:
    checkpoint = local_model(str(checkpoint))
    path = Path(checkpoint)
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
            f"{path} is an adapter; give it as --adapter, and the model that it was trained on as --checkpoint"
        )
    transformer = find_part(str(checkpoint), "transformer")
    if transformer is not None:
        return transformer.parent
    if path.is_dir():
        raise UserError(
            f"{path} is not an animation model: it lacks transformer/{CONFIG}; give a folder that `faceloom export` "
            "wrote, or the SkyReels-A1 release"
        )
    raise UserError(
        f"{checkpoint} is neither a folder nor a model in the local Hugging Face cache; give a folder that `faceloom "
        "export` wrote, or get the release with: hf download Skywork/SkyReels-A1 --exclude 'text_encoder/*' --local-dir DIR"
    )


def _read_record(path: Path) -> TrainedOn:
    record = read_json(path)
    if not {"config", "drawings", "fps"} <= record.keys():
        raise UserError(
            f"{path} does not say how the landmarks were drawn, because an earlier Faceloom wrote it; export the "
            "checkpoint again"
        )
    try:
        config = TrainConfig.model_validate(record["config"])
        drawings = dict(record["drawings"])
        backend = drawings.pop("backend")
        is_like_release = bool(record.get(_FROM_RELEASE_KEY)) and drawings.get("mode") != "first"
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
        )
    except (ValidationError, KeyError, TypeError, ValueError) as error:
        raise UserError(
            f"{path} is from another version of Faceloom: {reason(error)}; export the checkpoint again with this one"
        ) from None


def _check_transformer(folder: Path, *, export: bool) -> int:
    """Refuse models that take no landmarks, recognised by their input channels. Returns the number of parameters."""
    shapes = Weights(folder / "transformer").shapes
    channels = shapes.get("patch_embed.proj.weight", (0, 0))[1]
    if not export and channels == 2 * CHANNELS:
        raise UserError(
            f"{folder} is a plain CogVideoX, which takes neither landmarks nor faces; train it with `faceloom train`, "
            "then export the result and use that"
        )
    projected = any(name.startswith("patch_embed.pose_proj.") for name in shapes)
    if not projected:
        _present(folder, f"face_projector/{CONFIG}", "the projector of face tokens")
    return sum(math.prod(shape) for shape in shapes.values())


def _present(folder: Path, file: str, what: str) -> Path:
    if not (folder / file).is_file():
        raise UserError(f"{folder} lacks {file} ({what}); {REMEDY}")
    return folder / file


def reason(error: Exception) -> str:
    """The first line of an error, without config keys, which mean nothing to the user of a checkpoint."""
    first = str(error).strip().splitlines()[0]
    for key in ("model.init: ", "model.guider: ", "codec.vae_model: ", "face.siglip_model: "):
        first = first.removeprefix(key)
    return first
