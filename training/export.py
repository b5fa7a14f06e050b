"""Exports a checkpoint of a run to folders that other programs load.

``release`` is what the code of SkyReels-A1 loads, with the face projector among the transformer's tensors and the whole
guider in ``pose_guider/``. ``diffusers`` has a stock ``CogVideoXTransformer3DModel``, with ``face_projector/`` and
``guider/`` beside it. Both are float32, and ``model.init`` accepts both. If the run trained an adapter, both have it merged
into the weights, and ``adapter`` holds it alone.
"""

import contextlib
import json
import os
import secrets
import shutil
import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import diffusers
import google_crc32c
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
from faceloom.host._commands import format_command
from faceloom.shards._reading.local_copy import local_folder, local_model
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import FPS
from faceloom.storage._whole_files import make_folder, move_folder
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.training._lora.base import check_base_model, find_base_model, is_based_on_release
from faceloom.training._lora.files import read_adapter, write_adapter
from faceloom.training._lora.layers import merge_adapter
from faceloom.training._model_tensors import iter_model_tensors
from faceloom.training._stand_ins.preview import PREVIEW_NOTE
from faceloom.training._steering.towers import find_run_towers
from faceloom.training.batches._towers import TowerIdentity, describe_towers, serialise_towers
from faceloom.training.checkpoint import Checkpoint, latest_checkpoint, read_checkpoint
from faceloom.training.config import ModelConfig, TrainConfig
from faceloom.training.encoding.vae import load_vae
from faceloom.training.networks.convert import to_release
from faceloom.training.networks.guider import LandmarkGuider
from faceloom.training.networks.model import PortraitModel, build_model, guider_source, load_schedule_config
from faceloom.training.networks.pretrained import CONFIG, WEIGHTS, find_part
from faceloom.training.release_drawings import drawings_note
from faceloom.training.release_parts import _copy_tower, _describe_tower_remedy, copy_siglip, write_text_parts
from faceloom.training.run_folder import (
    _FROM_RELEASE_KEY,
    BASE,
    CHECKPOINT_RECORD,
    CHECKPOINTS,
    EXPORT_RECORD,
    read_record,
)
from faceloom.training.run_folder import RECORD as RUN_RECORD

Layout = Literal["release", "diffusers", "adapter"]

RECORD = EXPORT_RECORD
"""Describes the export: step, configuration, and whether it holds the moving average. ``drawings`` says how the landmarks
were drawn in training (:attr:`faceloom.training.batches.datasets.TrainingData.drawings`), ``fps`` is the frame rate. The
layout of the frames is in ``config``, as ``data.layout``. ``siglip`` lists the towers that made the face tokens."""

_FILE_SIZE = "5GB"
"""Largest size of one file of tensors."""

_SMALL = 50_000_000
"""Largest number of parameters of a model that is run twice to verify its export."""


@dataclass(frozen=True)
class Export:
    """What an export wrote."""

    path: Path
    step: int
    parameters: int
    trained: int
    """Number of parameters that come from the checkpoint. The others have their initial values."""
    drawings: Mapping[str, str]
    """The landmarks that the model was trained on: their ``backend``, ``mode``, ``style`` and ``layout``."""
    notes: tuple[str, ...]
    """What users of the folder should know."""
    verified: str | None
    """What was compared, if verification was requested."""


def export(checkpoint: AnyPath, layout: Layout, out: AnyPath, *, ema: bool = False, verify: bool = False) -> Export:
    """Write the model of ``checkpoint`` (``RUN/checkpoints/step-N``, or a run's last) to ``out``, completely or not at all.

    ``ema`` exports the moving average of the trained parameters. ``verify`` reads everything back before the folder gets its
    name. Raises :class:`UserError` for a checkpoint that is not whole, for a folder ``out`` that is not empty, for a layout
    that cannot hold the model, and if an adapter is to be merged into a base that has changed. Raises :class:`CheckFailed` if
    the files differ from the model when they are read back.
    """
    checkpoint = location(checkpoint)
    out = location(out)
    if (checkpoint / CHECKPOINTS).is_dir():
        if (newest := latest_checkpoint(checkpoint / CHECKPOINTS)) is None:
            raise UserError(f"{checkpoint} is a run that has no checkpoint yet")
        checkpoint = newest.path
    if is_remote(checkpoint):
        checkpoint = _fetched(checkpoint)
    read = _read(checkpoint)
    run = checkpoint.absolute().parent.parent
    config, drawings = _made_by(run)
    seen = {**drawings, "layout": config.data.layout}
    if layout == "release" and config.codec.codec != "vae":
        raise UserError(
            f"{checkpoint} was trained with the codec {config.codec.codec}, whose guider stands in for the release's VAE "
            "encoder; export it with --layout diffusers"
        )
    if layout == "adapter" and not config.lora.rank:
        raise UserError(f"{checkpoint} holds no adapter, because lora.rank was 0; export it with --layout diffusers")
    if out.exists() and (not out.is_dir() or any(out.iterdir())):
        raise UserError(f"{out} already exists and is not an empty folder; choose another --out")
    weights = trained_weights(read, ema=ema)
    trained = sum(weight.numel() for weight in weights.values())
    record: dict[str, Any] = {"faceloom": faceloom.__version__, "layout": layout, "step": read.step, "ema": ema}
    record |= {"drawings": drawings, "fps": FPS, "config": config.model_dump(mode="json")}
    towers = find_run_towers(run)
    record |= serialise_towers(towers)
    notes: tuple[str, ...] = (f"note: {PREVIEW_NOTE}",) if config.model.scratch.preview else ()
    if len({tower.fingerprint for tower in towers}) > 1:
        notes += (f"warning: the run mixed the face tokens of {describe_towers(towers)}; `animate` takes any of them",)
    if layout == "adapter":
        with _whole_folder(out) as folder:
            write_adapter(folder, config.lora, weights)
            _write_json(folder / RECORD, record | {BASE: read_record(run)["deciding"][BASE]})
            verified = _compare(read_adapter(folder).items(), weights) if verify else None
        use = format_command("animate", "--checkpoint", config.model.init, "--adapter", out)
        return Export(out, read.step, trained, trained, seen, (f"use it with its base: {use} …", *notes), verified)

    if config.lora.rank:
        base = find_base_model(config)
        check_base_model(base, read_record(run)["deciding"][BASE], config.model.init, checkpoint)
        record[_FROM_RELEASE_KEY] = is_based_on_release(base)
    model = build_model(config.model, config.codec, config.data.grid, guider=True)
    if config.lora.rank:
        merge_adapter(model, config.lora, weights, str(checkpoint))
    else:
        _overwrite(model, weights, read)
    with _whole_folder(out) as folder:
        _write_export(folder, layout, model, config)
        notes += _release_notes(folder, out, config, run, seen, towers) if layout == "release" else ()
        _write_json(folder / RECORD, record)
        verified = _verify(folder, model, config) if verify else None
    parameters = sum(parameter.numel() for parameter in model.parameters())
    return Export(out, read.step, parameters, trained, seen, notes, verified)


@contextlib.contextmanager
def _whole_folder(out: Path) -> Iterator[Path]:
    """A folder to write to, which becomes ``out`` if the block succeeds. Raises :class:`UserError` if writing fails."""
    unfinished = out.absolute().with_name(f".{out.name}.{secrets.token_hex(4)}.faceloom-tmp")
    try:
        make_folder(unfinished)
        yield unfinished
        _flush(unfinished)
        move_folder(unfinished, out.absolute())
    except (OSError, SafetensorError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise UserError(f"cannot write {out}: {reason}; choose another --out, or free some space") from None
    finally:
        shutil.rmtree(unfinished, ignore_errors=True)


def trained_weights(checkpoint: Checkpoint, *, ema: bool) -> dict[str, Tensor]:
    """All parameters that the run has trained so far, by name, on the CPU. With ``ema``, their moving averages.

    Needs no process group. Raises :class:`UserError` if the run kept no average, or if the checksum of a file does not match.
    """
    part = "ema" if ema else "model"
    names = checkpoint.names(part)
    if not names:
        raise UserError(f"{checkpoint.path} holds no moving average, because ema.decay was 0; export without --ema")
    for name, file in checkpoint.files.items():
        if _crc32c(checkpoint.path / name) != file["crc32c"]:
            raise UserError(
                f"{checkpoint.path / name} is damaged: its checksum does not match; export the checkpoint of another step"
            )
    reader = FileSystemReader(checkpoint.path)
    stored = reader.read_metadata().state_dict_metadata
    tensors: dict[str, Any] = {}
    for name in names:
        found = stored[f"{part}.{name}"]
        assert isinstance(found, TensorStorageMetadata)
        tensors[f"{part}.{name}"] = torch.empty(found.size, dtype=found.properties.dtype)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "torch.distributed is disabled", UserWarning)  # as intended
        dcp_load(tensors, storage_reader=reader, no_dist=True)
    return {name: tensors[f"{part}.{name}"] for name in sorted(names)}


def _fetched(checkpoint: Path) -> Path:
    """A local copy of a remote checkpoint, in a folder with the record of its run."""
    part = f"{CHECKPOINTS}/{checkpoint.name}/"
    if checkpoint.parent.name != CHECKPOINTS or not (checkpoint / CHECKPOINT_RECORD).is_file():
        raise UserError(f"{checkpoint} is not a checkpoint; name one of a run, RUN/checkpoints/step-…")
    run = local_folder(str(checkpoint.parent.parent), lambda name: name == RUN_RECORD or name.startswith(part))
    return run / part


def _read(checkpoint: Path) -> Checkpoint:
    if not checkpoint.is_dir():
        raise UserError(f"{checkpoint} is not a folder; name a checkpoint of a run, RUN/checkpoints/step-…")
    return read_checkpoint(checkpoint)


def _made_by(run: Path) -> tuple[TrainConfig, dict[str, str]]:
    """The configuration of a run, and how the landmarks of its data were drawn."""
    record = read_record(run)
    if "drawings" not in record:
        raise UserError(
            f"{run / RUN_RECORD} does not say how the landmarks were drawn, because an earlier version of Faceloom wrote it; "
            "run the same `faceloom train` command with --resume to add this, even if no steps are left"
        )
    try:
        return TrainConfig.model_validate(record["config"]), record["drawings"]
    except ValidationError as error:
        first = error.errors()[0]
        key = ".".join(str(part) for part in first["loc"])
        raise UserError(
            f"{run / RUN_RECORD} was written by another version of Faceloom: {key}: {first['msg']}; export with that version"
        ) from None


def _release_notes(
    folder: Path,
    out: Path,
    config: TrainConfig,
    run: Path,
    drawings: Mapping[str, str],
    towers: Sequence[TowerIdentity],
) -> tuple[str, ...]:
    """Copy SigLIP into ``folder``. Returns what users of the release's inference should know of this export."""
    init = config.model.init
    notes = []
    if not (_copy_tower(folder, init, towers) if towers else copy_siglip(folder, init, _siglip_of_data(run))):
        notes.append(_describe_tower_remedy(out, towers))
    if note := drawings_note(drawings):
        notes.append(f"warning: {note}")
    return tuple(notes)


def _siglip_of_data(run: Path) -> list[str]:
    """The SigLIP models that the face tokens of a run's datasets were made with, as far as these are still there."""
    models = []
    for root in read_record(run).get("data", []):
        with contextlib.suppress(UserError):
            models.append(DatasetRecord.load(location(root)).config.get("face", {}).get("siglip_model"))
    return [str(model) for model in models if model]


def _overwrite(model: PortraitModel, weights: Mapping[str, Tensor], checkpoint: Checkpoint) -> None:
    parameters = dict(model.named_parameters())
    for name, weight in weights.items():
        if name not in parameters or parameters[name].shape != weight.shape:
            raise UserError(
                f"{checkpoint.path}: the model of the run's configuration has no {name} of shape {list(weight.shape)}; "
                "model.init must be the same model as when the run started"
            )
        parameters[name].data = weight.to(torch.float32)


def _write_export(folder: Path, layout: Layout, model: PortraitModel, config: TrainConfig) -> None:
    components = {
        "transformer": ["diffusers", "CogVideoXTransformer3DModel"],
        "scheduler": ["diffusers", "CogVideoXDDIMScheduler"],
    }
    transformer = model.transformer.state_dict()
    if layout == "release":
        transformer.update((to_release(f"face.{name}"), tensor) for name, tensor in model.face.state_dict().items())
    else:
        face = {"text_embed_dim": model.transformer.config.text_embed_dim}
        _write_model(folder / "face_projector", "FaceProjector", face, model.face.state_dict())
    # The release's class does not know these arguments. In CogVideoX 1.0, they have their defaults.
    absent = ("patch_size_t", "ofs_embed_dim", "patch_bias")
    sizes = {
        name: value
        for name, value in model.transformer.config.items()
        if not name.startswith("_") and name not in absent
    }
    _write_model(folder / "transformer", "CogVideoXTransformer3DModel", sizes, transformer)
    _write_guider(folder / ("pose_guider" if layout == "release" else "guider"), model, config)
    if config.codec.codec == "vae":
        _copy_vae(config.codec.vae_model, folder / "vae")
        components["vae"] = ["diffusers", "AutoencoderKLCogVideoX"]
    schedule = load_schedule_config(config.model) | {"_class_name": "CogVideoXDDIMScheduler"}
    (folder / "scheduler").mkdir()
    _write_json(folder / "scheduler" / "scheduler_config.json", schedule)
    if layout == "release":
        components |= write_text_parts(folder)
        versions = {"_class_name": "SkyReelsA1ImagePoseToVideoPipeline", "_diffusers_version": diffusers.__version__}
        _write_json(folder / "model_index.json", versions | components)


def _write_guider(folder: Path, model: PortraitModel, config: TrainConfig) -> None:
    """Write the whole autoencoder around the trained encoder, as the release has it, or else the stand-in."""
    guider = model.guider
    if isinstance(guider, LandmarkGuider):
        vae = load_vae(guider_source(config.model, config.codec), "fp32", "model.guider")
        vae.encoder = guider.encoder
        vae.save_pretrained(folder)
    else:
        assert guider is not None
        sizes = {"grid": list(config.data.grid), **({"channels": guider.channels} if guider.channels else {})}
        _write_model(folder, type(guider).__name__, sizes, guider.state_dict())


def _write_model(folder: Path, kind: str, sizes: Mapping[str, Any], tensors: Mapping[str, Tensor]) -> None:
    folder.mkdir()
    save_torch_state_dict(
        dict(tensors), folder, filename_pattern=WEIGHTS.replace(".", "{suffix}.", 1), max_shard_size=_FILE_SIZE
    )
    _write_json(folder / CONFIG, {"_class_name": kind, "_diffusers_version": diffusers.__version__, **sizes})


def _copy_vae(model: str, folder: Path) -> None:
    model = local_model(model)
    source = Path(model) if (Path(model) / CONFIG).is_file() else find_part(model, "vae")
    if source is None:
        raise UserError(
            f"codec.vae_model: {model!r} no longer holds a VAE; restore it, because the export needs a copy"
        )
    folder.mkdir()
    for file in (path for pattern in ("*.json", "*.safetensors") for path in source.glob(pattern)):
        shutil.copy(file, folder / file.name)


def _compare(stored: Iterable[tuple[str, Tensor]], written: Mapping[str, Tensor]) -> str:
    """Says that ``stored`` are the tensors that were ``written``, or raises :class:`CheckFailed`."""
    expected = dict(written)
    for name, tensor in stored:
        if name not in expected or not torch.equal(expected.pop(name), tensor):
            raise CheckFailed(
                f"{name} differs from what was written when it is read back; check the disk, and export again"
            )
    if expected:
        raise CheckFailed(f"{min(expected)} was not written (and {len(expected) - 1} more)")
    return f"{len(written)} tensors are identical to those in memory"


def _verify(folder: Path, model: PortraitModel, config: TrainConfig) -> str:
    """Compare ``folder`` with ``model``. Returns what was compared. Raises :class:`CheckFailed` if they differ."""
    compared = _compare(iter_model_tensors(folder), model.state_dict())
    if sum(parameter.numel() for parameter in model.parameters()) > _SMALL:
        return f"{compared}; the model is too large to run it here"
    source = config.model.model_copy(update={"init": str(folder), "guider": None})
    again = build_model(ModelConfig.model_validate(source.model_dump()), config.codec, config.data.grid, guider=True)
    inputs = _any_inputs(model)
    with torch.inference_mode():
        difference = float((model(**inputs) - again(**inputs)).abs().max())
    if difference != 0:
        raise CheckFailed(f"the reloaded model predicts other velocities; they differ by up to {difference:.3g}")
    return f"{compared}; the reloaded model predicts the same velocities (max|Δ| = 0)"


def _any_inputs(model: PortraitModel) -> dict[str, Tensor]:
    generator = torch.Generator().manual_seed(0)
    noisy, reference = torch.randn(2, 1, *model.latent_shape, generator=generator)
    return {
        "noisy": noisy,
        "timestep": torch.tensor([500]),
        "reference": reference,
        "face_tokens": torch.randn(1, 729, 1152, generator=generator),
        "renders": torch.randint(0, 256, (1, *model._drawing_shape, 3), dtype=torch.uint8, generator=generator),
    }


def _write_json(path: Path, value: Mapping[str, Any]) -> None:
    path.write_text(json.dumps(value, indent=2) + "\n", "utf-8")


def _crc32c(path: Path) -> int:
    checksum = 0
    with path.open("rb", buffering=0) as stream:
        while data := stream.read(1 << 24):
            checksum = google_crc32c.extend(checksum, data)
    return checksum


def _flush(folder: Path) -> None:
    """Flush every file and folder below ``folder`` to the disk."""
    for path in (*folder.rglob("*"), folder):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
