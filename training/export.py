"""Export a training checkpoint as a model folder that other programs can load.

There are three layouts:

- ``release`` is what SkyReels-A1's published inference code loads. The face projector is among the transformer's
  tensors, and the guider's whole VAE is in ``pose_guider/``.
- ``diffusers`` has a stock ``CogVideoXTransformer3DModel``, with ``face_projector/`` and ``guider/`` beside it.
- ``adapter`` holds only the LoRA adapter of a run that trained one.

The first two are float32, have any adapter merged into the weights, and are accepted by ``model.init``.

The *face projector* maps face tokens to the transformer's text input.
"""

import contextlib
import json
import os
import secrets
import shutil
import stat
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import diffusers
import torch
from huggingface_hub import save_torch_state_dict
from pydantic import ValidationError
from safetensors import SafetensorError
from torch import Tensor
from torch.distributed.checkpoint.filesystem import FileSystemReader
from torch.distributed.checkpoint.metadata import TensorStorageMetadata
from torch.distributed.checkpoint.state_dict_loader import load as dcp_load

import faceloom
from faceloom.errors import CheckFailed, UserError
from faceloom.host.messages.commands import format_command
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.local_copy import local_folder, local_model
from faceloom.shards.schema import FPS
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, move_folder
from faceloom.training.batches.towers import TowerIdentity, describe_towers, serialise_towers
from faceloom.training.checkpoint_files import Checkpoint, compute_crc32c, latest_checkpoint, read_checkpoint
from faceloom.training.checkpoints.model_tensors import iter_model_tensors
from faceloom.training.checkpoints.release_components import (
    copy_siglip,
    copy_tower,
    describe_tower_remedy,
    write_text_parts,
)
from faceloom.training.checkpoints.release_drawings import drawings_note
from faceloom.training.config import ModelConfig, TrainConfig
from faceloom.training.cpu_models.preview import get_preview_note
from faceloom.training.encoding.vae import load_vae
from faceloom.training.lora.base import check_base_model, find_base_model, is_based_on_release
from faceloom.training.lora.files import read_adapter, write_adapter
from faceloom.training.lora.layers import merge_adapter
from faceloom.training.networks.convert import to_release
from faceloom.training.networks.guider import LandmarkGuider
from faceloom.training.networks.model import PortraitModel, build_model, guider_source, load_schedule_config
from faceloom.training.networks.pretrained import CONFIG, WEIGHTS, find_part
from faceloom.training.run_folder import (
    BASE,
    CHECKPOINT_RECORD,
    CHECKPOINTS,
    EXPORT_RECORD,
    FROM_RELEASE_KEY,
    read_record,
)
from faceloom.training.run_folder import RECORD as RUN_RECORD
from faceloom.training.runs.towers import find_run_towers

Layout = Literal["release", "diffusers", "adapter"]


_FILE_SIZE = "5GB"
"""The maximum size of one safetensors file."""

_MAX_VERIFIED_PARAMETERS = 50_000_000
"""Verification also compares the predictions of the model and its export, unless it has more parameters than this."""


@dataclass(frozen=True)
class Export:
    """A summary of a finished export."""

    path: Path
    step: int
    parameters: int
    """The number of exported parameter values."""
    trained: int
    """How many of these values come from the checkpoint. The others still have their initial values."""
    drawings: Mapping[str, str]
    """How the landmarks were drawn in training: their ``backend``, ``mode``, ``style`` and ``layout``."""
    notes: tuple[str, ...]
    """Messages for the users of the exported model."""
    verified: str | None
    """A description of what verification compared, or None if it was not requested."""


def export(checkpoint: AnyPath, layout: Layout, out: AnyPath, *, ema: bool = False, verify: bool = False) -> Export:
    """Export the model of a checkpoint to a new folder, which is written completely or not at all.

    Args:
        checkpoint: A checkpoint (``RUN/checkpoints/step-N``), or a run's folder to export its latest checkpoint.
        layout: The format of the folder: ``release`` for SkyReels-A1's code, ``diffusers``, or the LoRA ``adapter``
            alone.
        ema: Export the moving average of the trained parameters.
        verify: Read the weights back and compare them before the folder gets its final name.

    Raises:
        UserError: If the checkpoint is incomplete, ``out`` is not empty or cannot be written, the layout cannot hold
            the model, or an adapter is to be merged into a base model that has changed.
        CheckFailed: If verification finds that the files differ from the model.
    """
    checkpoint = location(checkpoint)
    out = location(out)
    if (checkpoint / CHECKPOINTS).is_dir():
        if (newest_checkpoint := latest_checkpoint(checkpoint / CHECKPOINTS)) is None:
            raise UserError(f"{checkpoint} is a run that has no checkpoint yet")
        checkpoint = newest_checkpoint.path
    if is_remote(checkpoint):
        checkpoint = _download_checkpoint(checkpoint)
    stored_checkpoint = _read_local_checkpoint(checkpoint)

    # A checkpoint lies at RUN/checkpoints/step-N, and the run's record supplies the configuration.
    run = checkpoint.absolute().parent.parent
    config, drawings = _read_run_settings(run)
    drawing_settings = {**drawings, "layout": config.data.layout}

    if layout == "release" and config.codec.codec != "vae":
        raise UserError(
            f"{checkpoint} was trained with the codec {config.codec.codec}, but --layout release needs the codec "
            "vae; export it with --layout diffusers"
        )
    if layout == "adapter" and not config.lora.rank:
        raise UserError(f"{checkpoint} contains no adapter, because lora.rank was 0; export it with --layout diffusers")
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise UserError(f"{out} already exists and is not an empty folder; choose another --out")

    weights = trained_weights(stored_checkpoint, ema=ema)
    num_trained = sum(weight.numel() for weight in weights.values())
    record: dict[str, Any] = {
        "faceloom": faceloom.__version__,
        "layout": layout,
        "step": stored_checkpoint.step,
        "ema": ema,
    }
    record |= {"drawings": drawings, "fps": FPS, "config": config.model_dump(mode="json")}

    # Record which SigLIP made the face tokens. A tower's fingerprint is a hash of its weights, and there may be several
    # if the run mixed datasets.
    towers = find_run_towers(run)
    record |= serialise_towers(towers)
    notes: tuple[str, ...] = ()
    if config.model.scratch.preview:
        # The record carries the note too, for those who get only the folder.
        record["note"] = get_preview_note(config.model.scratch.warp)
        notes += (f"note: {record['note']}",)
    if len({tower.fingerprint for tower in towers}) > 1:
        notes += (f"warning: the run mixed face tokens from {describe_towers(towers)}; `animate` accepts any of them",)

    # An adapter is written without building the model. Its record gets the hash of the base model's weights (`BASE`),
    # which the run stored among the settings that determine its result (`deciding`).
    if layout == "adapter":
        with _create_folder_atomically(out) as folder:
            write_adapter(folder, config.lora, weights)
            _write_json(folder / EXPORT_RECORD, record | {BASE: read_record(run)["deciding"][BASE]})
            verification = _compare(read_adapter(folder).items(), weights) if verify else None
        animate_command = format_command("animate", "--checkpoint", config.model.init, "--adapter", out)
        return Export(
            out,
            stored_checkpoint.step,
            num_trained,
            num_trained,
            drawing_settings,
            (f"use it with its base model: {animate_command} …", *notes),
            verification,
        )

    if config.lora.rank:
        # Merge an adapter only into the very weights on which it was trained. Also record whether these are the
        # release's, because such a model is animated with the smoothing of SkyReels-A1's code, unless it was trained in
        # the landmark mode `first`.
        base_folder = find_base_model(config)
        check_base_model(base_folder, read_record(run)["deciding"][BASE], config.model.init, checkpoint)
        record[FROM_RELEASE_KEY] = is_based_on_release(base_folder)

    # A checkpoint holds only the trained parameters, so the rest comes from the run's initial model.
    model = build_model(config.model, config.codec, config.data.grid, guider=True)
    if config.lora.rank:
        merge_adapter(model, config.lora, weights, str(checkpoint))
    else:
        _assign_trained_weights(model, weights, stored_checkpoint)
    with _create_folder_atomically(out) as folder:
        _write_export(folder, layout, model, config)
        notes += (
            _copy_siglip_and_list_notes(folder, out, config, run, drawing_settings, towers)
            if layout == "release"
            else ()
        )
        _write_json(folder / EXPORT_RECORD, record)
        verification = _verify_export(folder, model, config) if verify else None
    num_parameters = sum(parameter.numel() for parameter in model.parameters())
    return Export(out, stored_checkpoint.step, num_parameters, num_trained, drawing_settings, notes, verification)


@contextlib.contextmanager
def _create_folder_atomically(out: Path) -> Iterator[Path]:
    """Yield a temporary folder, which is renamed to ``out`` if the ``with`` block succeeds and is removed otherwise.

    Raises:
        UserError: If writing fails.
    """
    staging_folder = out.absolute().with_name(f".{out.name}.{secrets.token_hex(4)}.faceloom-tmp")
    try:
        make_folder(staging_folder)
        yield staging_folder
        _apply_umask(staging_folder)
        _flush_folder(staging_folder)
        move_folder(staging_folder, out.absolute())
    except (OSError, SafetensorError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise UserError(f"cannot write {out}: {reason}; choose another --out, or free some space") from None
    finally:
        shutil.rmtree(staging_folder, ignore_errors=True)


def trained_weights(checkpoint: Checkpoint, *, ema: bool) -> dict[str, Tensor]:
    """Load the parameters that the run has trained so far onto the CPU, by name. This needs no process group.

    Args:
        ema: Load their moving averages instead.

    Raises:
        UserError: If the run kept no such average, or if the checksum of a file does not match.
    """
    section = "ema" if ema else "model"
    names = checkpoint.names(section)
    if not names:
        raise UserError(f"{checkpoint.path} contains no moving average, because ema.decay was 0; export without --ema")
    for name, file in checkpoint.files.items():
        if compute_crc32c(checkpoint.path / name) != file["crc32c"]:
            raise UserError(
                f"{checkpoint.path / name} is damaged: its checksum does not match; export the checkpoint of another step"
            )

    reader = FileSystemReader(checkpoint.path)
    tensor_metadata = reader.read_metadata().state_dict_metadata
    tensors: dict[str, Any] = {}
    for name in names:
        metadata = tensor_metadata[f"{section}.{name}"]
        assert isinstance(metadata, TensorStorageMetadata)
        tensors[f"{section}.{name}"] = torch.empty(metadata.size, dtype=metadata.properties.dtype)
    with warnings.catch_warnings():
        # Loading without a process group is intended, so the warning about it is noise.
        warnings.filterwarnings("ignore", "torch.distributed is disabled", UserWarning)
        dcp_load(tensors, storage_reader=reader, no_dist=True)
    return {name: tensors[f"{section}.{name}"] for name in sorted(names)}


def _download_checkpoint(checkpoint: Path) -> Path:
    """Download a remote checkpoint together with its run's ``run.json``, and return the checkpoint's local path."""
    relative_path = f"{CHECKPOINTS}/{checkpoint.name}/"
    if checkpoint.parent.name != CHECKPOINTS or not (checkpoint / CHECKPOINT_RECORD).is_file():
        raise UserError(f"{checkpoint} is not a checkpoint; pass a run, or a folder such as RUN/checkpoints/step-N")
    local_run = local_folder(
        str(checkpoint.parent.parent), lambda name: name == RUN_RECORD or name.startswith(relative_path)
    )
    return local_run / relative_path


def _read_local_checkpoint(checkpoint: Path) -> Checkpoint:
    """Read the checkpoint in a local folder. Raise :class:`UserError` if there is none, or if it is incomplete."""
    if not checkpoint.is_dir():
        raise UserError(f"{checkpoint} is not a folder; pass a run, or a checkpoint such as RUN/checkpoints/step-N")
    return read_checkpoint(checkpoint)


def _read_run_settings(run: Path) -> tuple[TrainConfig, dict[str, str]]:
    """Return a run's configuration, and the settings with which the landmarks of its data were drawn.

    Raises:
        UserError: If the run's record cannot be read, or was written by an incompatible version.
    """
    record = read_record(run)
    if "drawings" not in record:
        raise UserError(
            f"{run / RUN_RECORD} does not say how the landmarks were drawn; "
            "run the same `faceloom train` command with --resume to add this, even if no steps are left"
        )
    try:
        return TrainConfig.model_validate(record["config"]), record["drawings"]
    except ValidationError as error:
        first_error = error.errors()[0]
        key = ".".join(str(name) for name in first_error["loc"])
        raise UserError(
            f"{run / RUN_RECORD} was written by another version of Faceloom: {key}: {first_error['msg']}; "
            "export with that version"
        ) from None


def _copy_siglip_and_list_notes(
    folder: Path,
    out: Path,
    config: TrainConfig,
    run: Path,
    drawings: Mapping[str, str],
    towers: Sequence[TowerIdentity],
) -> tuple[str, ...]:
    """Copy SigLIP into an export in the release's layout, and return notes for users of SkyReels-A1's inference code.

    Args:
        folder: The temporary folder that is being written.
        out: The export's final path, which the notes mention.
        towers: The SigLIP models that made the run's face tokens. It is empty if they are unknown.
    """
    init = config.model.init
    notes = []

    # If the towers are known, only a SigLIP with the same weights is copied. Otherwise the first complete one that is
    # found will do. Both functions return whether they found one.
    if not (
        copy_tower(folder, init, towers) if towers else copy_siglip(folder, init, _list_dataset_siglip_models(run))
    ):
        notes.append(describe_tower_remedy(out, towers))
    if note := drawings_note(drawings):
        notes.append(f"warning: {note}")
    return tuple(notes)


def _list_dataset_siglip_models(run: Path) -> list[str]:
    """Return the SigLIP models named in the configurations of a run's datasets. Unreadable datasets are skipped."""
    models = []
    for root in read_record(run).get("data", []):
        with contextlib.suppress(UserError):
            models.append(DatasetRecord.load(location(root)).config.get("face", {}).get("siglip_model"))
    return [str(model) for model in models if model]


def _assign_trained_weights(model: PortraitModel, weights: Mapping[str, Tensor], checkpoint: Checkpoint) -> None:
    """Replace the model's parameters with the trained ones. Raise :class:`UserError` if a name or a shape does not match."""
    parameters = dict(model.named_parameters())
    for name, weight in weights.items():
        if name not in parameters or parameters[name].shape != weight.shape:
            raise UserError(
                f"{checkpoint.path}: the model of the run's configuration has no {name} of shape {list(weight.shape)}; "
                "model.init must be the same model as when the run started"
            )
        parameters[name].data = weight.to(torch.float32)


def _write_export(folder: Path, layout: Layout, model: PortraitModel, config: TrainConfig) -> None:
    """Write the model's components, its scheduler and any VAE to ``folder``, in the ``release`` or ``diffusers`` layout."""
    components = {
        "transformer": ["diffusers", "CogVideoXTransformer3DModel"],
        "scheduler": ["diffusers", "CogVideoXDDIMScheduler"],
    }
    transformer_state = model.transformer.state_dict()
    if layout == "release":
        transformer_state.update(
            (to_release(f"face.{name}"), tensor) for name, tensor in model.face.state_dict().items()
        )
    else:
        projector_config = {"text_embed_dim": model.transformer.config.text_embed_dim}
        _write_model(folder / "face_projector", "FaceProjector", projector_config, model.face.state_dict())
    # The release's class does not know these arguments. In CogVideoX 1.0, they have their defaults.
    omitted_arguments = ("patch_size_t", "ofs_embed_dim", "patch_bias")
    transformer_config = {
        name: value
        for name, value in model.transformer.config.items()
        if not name.startswith("_") and name not in omitted_arguments
    }
    _write_model(folder / "transformer", "CogVideoXTransformer3DModel", transformer_config, transformer_state)

    _write_guider(folder / ("pose_guider" if layout == "release" else "guider"), model, config)
    if config.codec.codec == "vae":
        _copy_vae(config.codec.vae_model, folder / "vae")
        components["vae"] = ["diffusers", "AutoencoderKLCogVideoX"]
    scheduler_config = load_schedule_config(config.model) | {"_class_name": "CogVideoXDDIMScheduler"}
    (folder / "scheduler").mkdir()
    _write_json(folder / "scheduler" / "scheduler_config.json", scheduler_config)
    if layout == "release":
        components |= write_text_parts(folder)
        pipeline_header = {
            "_class_name": "SkyReelsA1ImagePoseToVideoPipeline",
            "_diffusers_version": diffusers.__version__,
        }
        _write_json(folder / "model_index.json", pipeline_header | components)


def _write_guider(folder: Path, model: PortraitModel, config: TrainConfig) -> None:
    """Write the landmark guider to ``folder``.

    A guider that is a VAE encoder is saved inside its whole VAE, as in the release. The guider of a small CPU model is
    saved on its own.
    """
    guider = model.guider

    # `LandmarkGuider` is the VAE encoder. Load the VAE from which it started, and put the trained encoder into it. The
    # string "model.guider" names the setting for error messages.
    if isinstance(guider, LandmarkGuider):
        vae = load_vae(guider_source(config.model, config.codec), "fp32", "model.guider")
        vae.encoder = guider.encoder
        vae.save_pretrained(folder)
    else:
        assert guider is not None
        guider_config = {"grid": list(config.data.grid), **({"channels": guider.channels} if guider.channels else {})}
        _write_model(folder, type(guider).__name__, guider_config, guider.state_dict())


def _write_model(folder: Path, class_name: str, model_config: Mapping[str, Any], tensors: Mapping[str, Tensor]) -> None:
    """Create ``folder``, and write one component to it in diffusers' format: safetensors files and a ``config.json``."""
    folder.mkdir()

    # `{suffix}` goes before the file's extension, where it numbers the files if there are several.
    save_torch_state_dict(
        dict(tensors), folder, filename_pattern=WEIGHTS.replace(".", "{suffix}.", 1), max_shard_size=_FILE_SIZE
    )
    _write_json(
        folder / CONFIG, {"_class_name": class_name, "_diffusers_version": diffusers.__version__, **model_config}
    )


def _copy_vae(model: str, folder: Path) -> None:
    """Copy the files of the VAE that ``model`` names to a new folder. Raise :class:`UserError` if it holds no VAE."""
    model = local_model(model)
    source = Path(model) if (Path(model) / CONFIG).is_file() else find_part(model, "vae")
    if source is None:
        raise UserError(
            f"codec.vae_model: {model!r} no longer contains a VAE; restore it, because the export needs a copy"
        )
    folder.mkdir()
    for file in (path for pattern in ("*.json", "*.safetensors") for path in source.glob(pattern)):
        shutil.copy(file, folder / file.name)


def _compare(reloaded_tensors: Iterable[tuple[str, Tensor]], original_tensors: Mapping[str, Tensor]) -> str:
    """Check that the tensors read back from disk equal the originals, and return a phrase that says so.

    Raises:
        CheckFailed: If a tensor differs, is missing, or was not expected.
    """
    unmatched_tensors = dict(original_tensors)
    for name, tensor in reloaded_tensors:
        if name not in unmatched_tensors or not torch.equal(unmatched_tensors.pop(name), tensor):
            raise CheckFailed(
                f"{name} differs from what was written when it is read back; check the disk, and export again"
            )
    if unmatched_tensors:
        raise CheckFailed(f"{min(unmatched_tensors)} was not written (and {len(unmatched_tensors) - 1} more)")
    return f"{len(original_tensors)} tensors are identical to those in memory"


def _verify_export(folder: Path, model: PortraitModel, config: TrainConfig) -> str:
    """Compare the export in ``folder`` with the model, and return a description of what was compared.

    The tensors must be identical. A small model is also reloaded, and must then make identical predictions.

    Raises:
        CheckFailed: If they differ.
    """
    summary = _compare(iter_model_tensors(folder), model.state_dict())
    if sum(parameter.numel() for parameter in model.parameters()) > _MAX_VERIFIED_PARAMETERS:
        return f"{summary}; the model is too large to also compare its output here"

    reload_config = config.model.model_copy(update={"init": str(folder), "guider": None})
    reloaded_model = build_model(
        ModelConfig.model_validate(reload_config.model_dump()), config.codec, config.data.grid, guider=True
    )
    inputs = _make_random_inputs(model)
    with torch.inference_mode():
        difference = float((model(**inputs) - reloaded_model(**inputs)).abs().max())
    if difference != 0:
        raise CheckFailed(f"the reloaded model predicts different velocities; they differ by up to {difference:.3g}")
    return f"{summary}; the reloaded model predicts the same velocities (max|Δ| = 0)"


def _make_random_inputs(model: PortraitModel) -> dict[str, Tensor]:
    """Return reproducible random arguments for one forward pass of the model, with a batch size of 1."""
    generator = torch.Generator().manual_seed(0)
    noisy, reference = torch.randn(2, 1, *model.latent_shape, generator=generator)

    # Any timestep would do. SigLIP gives 729 face tokens of 1152 channels, and `renders` are the landmark drawings.
    return {
        "noisy": noisy,
        "timestep": torch.tensor([500]),
        "reference": reference,
        "face_tokens": torch.randn(1, 729, 1152, generator=generator),
        "renders": torch.randint(0, 256, (1, *model.drawing_shape, 3), dtype=torch.uint8, generator=generator),
    }


def _write_json(path: Path, value: Mapping[str, Any]) -> None:
    """Write a mapping to a file as indented JSON."""
    path.write_text(json.dumps(value, indent=2) + "\n", "utf-8")


def _apply_umask(folder: Path) -> None:
    """Give everything below a newly created folder the permissions of a new file or folder.

    safetensors writes files that only their owner can read, and copies keep the permissions of their originals.
    """
    # The folder's mode shows the umask or the default ACL. Reading the umask itself would change it for all threads.
    folder_mode = stat.S_IMODE(folder.stat().st_mode)
    for path in folder.rglob("*"):
        with contextlib.suppress(OSError):  # Some file systems, such as FAT and mounted buckets, have no permissions.
            path.chmod(folder_mode if path.is_dir() else folder_mode & 0o666)


def _flush_folder(folder: Path) -> None:
    """Flush ``folder`` and every file and folder below it to the disk."""
    for path in (*folder.rglob("*"), folder):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
