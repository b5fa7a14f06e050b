"""Suggest the next command on the way from a dataset to an animated portrait: add, encode, train or animate.

Training may need layers of optical flow, face tokens and latents. ``preview`` and ``stand_in`` are the configurations
of small models that train on a CPU. The setting ``model.scratch.preview`` marks the preview model, which needs neither
flow nor face tokens. Its *verdict* is its run's conclusion on whether the dataset teaches lip motion, which needs
enough held-out people. The *codec* makes the latents: ``vae`` is the real one, and ``pixels`` a substitute that makes
thumbnails. ``leaves`` flattens nested settings into a mapping by dotted key, and ``format_set_options`` omits the
settings that are None.
"""

import json
import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from itertools import chain, count
from pathlib import Path
from typing import Any

from faceloom.config import leaves, read_settings, resolve
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host.launchers import RankLauncher, format_address_option, format_train_command, list_usable_ranks
from faceloom.host.messages.advice import format_next
from faceloom.host.messages.commands import find_free_name, format_command, format_set_options
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord, layer_names
from faceloom.shards.schema import FLOW_LAYER, LATENTS_LAYER, TOKENS_LAYER
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.sides import read_split_sides
from faceloom.splits.earlier_sides import HELD_OUT_SUFFIX
from faceloom.splits.people_needed import MAX_COUNTED_PEOPLE, MIN_PREVIEW_PEOPLE, suggest_held_out_fraction
from faceloom.splits.sample_people import list_people
from faceloom.text.yaml_spelling import resolve_raw_settings

_SMALL_DATASET_SAMPLES = 1000
"""A dataset with fewer samples is small. By default a tenth of it is held out, and its split is tried before it is
suggested.
"""
_TRAINING_DEFAULTS = {"batch.size": 512, "batch.micro": 1, "parallel.replicas": 1}
"""The defaults of these training settings. They are repeated here, because this package must not import the training
code.
"""
_ENCODING_DEFAULTS = {"codec.codec": "pixels", "landmarks.style": "a1_3d", "layout": "contiguous49"}
"""The defaults of the settings of ``encode`` that decide whether it can continue a layer. They are repeated for the same
reason.
"""
_SMALL_CONFIGS = ("preview", "stand_in")
_MIN_GPUS_PER_REPLICA = 8
"""A replica of a sharded model takes whole nodes with at least this many GPUs in total. With fewer, the paper's last
stage needs far more memory.
"""


def advise_on_preparing(
    dataset: Path, source: str | None = None, has_gpus: bool = False, address: str | None = None
) -> list[str]:
    """Return the ``next:`` line that makes what training still lacks: ``add`` if layers are missing, else ``encode``.

    If that command is for a small model, notes come first. They give the command for the full model, which works both
    before and after the other one, and say if the dataset has too few people for the preview's verdict.

    Args:
        source: The ``--config`` with which the dataset was made.
        has_gpus: Whether GPUs are known to be available. If False, they are counted.
        address: The address of the Ray cluster, if any.
    """
    has_gpus = has_gpus or any(count_gpus(address))
    config_name = _choose_config(dataset, source, has_gpus)
    notes = []
    if config_name in _SMALL_CONFIGS:
        notes.append(
            f"note: the next step prepares the data for `{config_name}`, a small test model that trains on a CPU. To "
            "prepare it for the full model, run this on a machine with GPUs: "
            + suggest_full_model(dataset, reserved=[_choose_layer(dataset, config_name)])
        )
    if config_name == "preview" and (num_people := len(list_people(dataset))) < MIN_PREVIEW_PEOPLE:
        notes.append(
            f"note: you can train that model, but with only {pluralize(num_people, 'person', 'people')}, there are too few "
            f"people to tell whether this dataset teaches lip motion; that check needs at least {MIN_PREVIEW_PEOPLE}"
        )
    return [*notes, format_next(_format_preparing(dataset, config_name, source, has_gpus, address))]


def suggest_full_model(dataset: Path, reserved: Collection[str] = ()) -> str:
    """Return the command that prepares ``dataset`` for the paper's model, on a machine with GPUs.

    Args:
        reserved: The names of layers that are about to be used for other latents.
    """
    return _format_preparing(dataset, _choose_config(dataset, None, True), None, True, None, reserved)


def _choose_config(dataset: Path, source: str | None, has_gpus: bool) -> str:
    """Return the configuration to train with, for a dataset that was made with the configuration ``source``."""
    # Keep the user's configuration if it also describes a training run. That of the demo is ignored, because it trains
    # only a toy model. Otherwise choose the paper's if there are GPUs, and the preview if there are none.
    if source and source != "demo" and _read_training_settings(source):
        return source
    return _choose_paper_config(_read_curation_settings(dataset)) if has_gpus else "preview"


def _format_preparing(
    dataset: Path,
    config_name: str,
    source: str | None,
    has_gpus: bool,
    address: str | None,
    reserved: Collection[str] = (),
) -> str:
    """Return the ``add`` or ``encode`` command that prepares ``dataset`` for training with ``config_name``.

    Args:
        source: The ``--config`` with which the dataset was made.
        reserved: The names that a new layer of latents must not get.
    """
    curation_settings = leaves(DatasetRecord.load(dataset).config)
    if missing_layers := _list_missing_layers(dataset, curation_settings, _read_training_settings(config_name)):
        # Pass on only a local folder, because a dataset from elsewhere must not choose which model is downloaded.
        siglip_model = curation_settings.get("face.siglip_model", "")
        siglip_model = siglip_model if TOKENS_LAYER in missing_layers and os.path.isdir(siglip_model) else None  # noqa: PTH112
        options = (
            *(("--config", source) if source == config_name else ()),
            *format_set_options({"face.siglip_model": siglip_model}),
        )
        return format_command("add", dataset, *missing_layers, *format_address_option(address), *options)

    # A worker sees only the GPUs that it reserves, so suggest reserving one unless the configuration has its own
    # choice.
    encode_settings = _read_command_settings(config_name, "encode")
    would_leave_gpus_idle = (
        has_gpus
        and encode_settings.get("codec.codec") == "vae"
        and not {"run.gpus", "codec.device"} & encode_settings.keys()
    )
    settings = format_set_options({"run.gpus": 1 if would_leave_gpus_idle else None})
    layer = _choose_layer(dataset, config_name, reserved)
    layer_option = () if layer == LATENTS_LAYER else ("--layer", layer)
    return format_command(
        "encode", dataset, *format_address_option(address), "--config", config_name, *layer_option, *settings
    )


def _choose_layer(dataset: Path, config_name: str, reserved: Collection[str] = ()) -> str:
    """Return a layer that ``encode`` can continue with ``config_name``, or else a name that is neither used nor reserved.

    ``encode`` refuses a layer that was started with other settings.
    """
    wanted = _ENCODING_DEFAULTS | _read_command_settings(config_name, "encode")
    is_for_preview = _read_training_settings(config_name).get("model.scratch.preview")
    existing_layers = [name for name in layer_names(dataset) if name.partition("-")[0] == LATENTS_LAYER]
    for layer in existing_layers:
        with suppress(UserError):  # The record may be damaged.
            encoded = LayerRecord.load(dataset, layer, DatasetRecord.load(dataset), may_lag=True).config
            stored = _ENCODING_DEFAULTS | leaves(encoded)

            # A layer with the default layout keeps it, even if a packaged configuration has another.
            if (
                all(stored[key] == wanted[key] for key in ("codec.codec", "landmarks.style"))
                and stored["layout"] in (wanted["layout"], _ENCODING_DEFAULTS["layout"])
                and (not is_for_preview or fits_preview(encoded))
            ):
                return layer
    stem = f"{LATENTS_LAYER}-{'vae' if wanted['codec.codec'] == 'vae' else 'pixels'}"
    names = chain([LATENTS_LAYER, stem], (f"{stem}-{number}" for number in count(2)))
    return next(name for name in names if name not in (*existing_layers, *reserved))


def suggest_training(
    dataset: Path, layer: str, encoded: Mapping[str, Any], source: str | None = None, address: str | None = None
) -> str:
    """Return the ``train`` command for a dataset whose latents are in ``layer``.

    Args:
        encoded: The settings with which the layer was encoded.
        source: The ``--config`` with which the layer was encoded. It is also suggested for training if it describes a
            run that can read the layer.
        address: The address of the Ray cluster, if any.
    """
    # If ``source`` cannot train on the layer, choose a packaged configuration by how the layer was encoded. A layer
    # counts as made for LoRA if it has the landmark mode of the configuration ``lora``.
    encode_settings = leaves(encoded)
    training_settings = _read_training_settings(source)
    is_unfit_for_preview = training_settings.get("model.scratch.preview") and not fits_preview(encoded)
    if (
        not training_settings
        or is_unfit_for_preview
        or training_settings.get("codec.codec", "vae") != encode_settings["codec.codec"]
    ):
        is_for_lora = (
            encode_settings.get("landmarks.mode") == _read_command_settings("lora", "encode")["landmarks.mode"]
        )
        full_size_config = "lora" if is_for_lora else _choose_paper_config(_read_curation_settings(dataset))
        source = (
            "preview"
            if fits_preview(encoded)
            else "stand_in"
            if encode_settings["codec.codec"] == "pixels"
            else full_size_config
        )
        training_settings = _read_training_settings(source)

    # Validate on the held-out half if the dataset was already split, and otherwise let the run split it.
    halves = find_split_halves(dataset)
    run_folder = find_free_name("run")
    if halves:
        data_arguments: tuple[object, ...] = (halves[0], "--held-out", halves[1])
    else:
        is_preview = bool(training_settings.get("model.scratch.preview"))
        data_arguments = (dataset, *_suggest_split_options(dataset, run_folder, is_preview))
    launcher, replicas = _choose_launcher(training_settings, address)

    # Set only what differs from the configuration.
    vae_model = encode_settings.get("codec.vae_model")
    settings = {
        "data.layer": None if layer == training_settings.get("data.layer", LATENTS_LAYER) else layer,
        "codec.vae_model": None if vae_model == training_settings.get("codec.vae_model") else vae_model,
        "model.init": _find_local_weights(training_settings.get("model.init"), vae_model),
        "parallel.replicas": replicas,
    }
    return format_train_command(
        launcher, "--data", *data_arguments, "--out", run_folder, "--config", source, *format_set_options(settings)
    )


def suggest_animating(checkpoint: object, adapter: object = None, driving: object = "VIDEO") -> str:
    """Return the ``animate`` command for an exported model, with a placeholder for the user's own photo."""
    model_options = ("--checkpoint", checkpoint, *(("--adapter", adapter) if adapter else ()))
    return format_command(
        "animate", *model_options, "--portrait", "IMAGE", "--driving", driving, "--out", "animated.mp4"
    )


def fits_preview(encoded: Mapping[str, Any]) -> bool:
    """Return whether the preview model can train on a layer that was encoded with the given settings.

    The preview needs landmarks that lie on the sample's frames. So the drawn head must move with the real one (the
    modes ``self`` and ``first``), and the drawn frames must be the sample's own 49 (``contiguous49``). It does not
    support the drawing style of Follow-Your-Emoji (``fye``).
    """
    encode_settings = leaves(encoded)
    has_usable_landmarks = (
        encode_settings.get("landmarks.mode") in ("self", "first") and encode_settings.get("landmarks.style") != "fye"
    )
    return (
        has_usable_landmarks
        and encode_settings["codec.codec"] == "pixels"
        and encode_settings.get("layout") == "contiguous49"
    )


def count_gpus(address: str | None) -> list[int]:
    """Return the number of GPUs on each node that a command with ``address`` can use, or an empty list if that cluster
    cannot be reached.
    """
    if not _is_cluster(address):
        return [len(machine.gpus())]
    with suppress(UserError, ImportError):  # The command's work is already done, and a mere hint must not make it fail.
        import ray

        from faceloom.runtime.cluster import connect

        connect(address)
        return [int(node["Resources"].get("GPU", 0)) for node in ray.nodes() if node["Alive"]]
    return []


def find_split_halves(dataset: Path) -> tuple[Path, ...]:
    """Return the training half and the held-out half of the repack that ``dataset`` belongs to, or an empty tuple if
    there is no such pair.
    """
    with suppress(UserError, OSError):
        # A repack records its origin and options under ``repacked_from``, and both halves of a split have the same
        # entry.
        origin = DatasetRecord.load(dataset).config.get("repacked_from", {})
        if "hold_out_people" in origin and (name := dataset.name.removesuffix(HELD_OUT_SUFFIX)):
            halves = dataset.with_name(name), dataset.with_name(name + HELD_OUT_SUFFIX)
            if all(DatasetRecord.load(half).config.get("repacked_from") == origin for half in halves):
                return halves
    return ()


def find_layer(dataset: Path, layer: str) -> LayerRecord | None:
    """Return the record of ``layer`` if it is complete for all samples that the dataset has now, and otherwise None."""
    with suppress(UserError):
        if (record := LayerRecord.load(dataset, layer, DatasetRecord.load(dataset))).complete:
            return record
    return None


def _list_missing_layers(
    dataset: Path, curation_settings: Mapping[str, Any], training_settings: Mapping[str, Any]
) -> list[str]:
    """Return which of the layers for optical flow and face tokens must be added to ``dataset`` for a run with
    ``training_settings``.
    """
    if training_settings.get("model.scratch.preview"):
        return []

    # No flow layer is needed if curation computed the flow, or if the loss is weighted by landmarks instead. No token
    # layer is needed if curation used SigLIP, or the encoder that the run asks for.
    is_satisfied_by_layer = {
        FLOW_LAYER: curation_settings.get("flow.model") != "none"
        or training_settings.get("weight.variant") == "landmarks",
        TOKENS_LAYER: curation_settings.get("face.encoder")
        in ("siglip", training_settings.get("data.face_tokens", "siglip")),
    }
    return [
        name
        for name, is_satisfied in is_satisfied_by_layer.items()
        if not is_satisfied and not find_layer(dataset, name)
    ]


def _suggest_split_options(dataset: Path, run_folder: Path, is_preview: bool) -> tuple[object, ...]:
    """Return the option ``--hold-out-people`` with its value, or an empty tuple if the dataset does not seem to allow a
    split.
    """
    from faceloom.splits.in_place import split_in_place  # It imports scipy.sparse, which would delay a build's start.

    with suppress(UserError, OSError):
        is_small = sum(file.samples for file in DatasetRecord.load(dataset).shards) < _SMALL_DATASET_SAMPLES
        default_fraction = 0.1 if is_small else 0.02

        # The preview gives its verdict only if enough people are held out.
        if is_preview and MIN_PREVIEW_PEOPLE <= (num_people := len(list_people(dataset))) < MAX_COUNTED_PEOPLE:
            default_fraction = suggest_held_out_fraction(num_people)

        # Reuse the fraction of an earlier split, because people stay on their side only if the fraction is the same.
        # Each split is stored as "FRACTION SEED", and the suggested command uses the seed 0.
        earlier_splits = map(str.split, read_split_sides(dataset)["split"].unique().to_pylist())
        fraction = next((float(fraction) for fraction, seed in earlier_splits if seed == "0"), 0) or default_fraction

        # For a small dataset, try the split. For a large one, only check that its people have been identified.
        if split_in_place(dataset, run_folder, fraction) if is_small else has_people(dataset):
            return "--hold-out-people", fraction
    return ()


def _is_cluster(address: str | None) -> bool:
    """Return whether ``address``, or else ``RAY_ADDRESS``, names a Ray cluster other than ``local``."""
    return (address or os.environ.get("RAY_ADDRESS") or "local") != "local"


def _choose_paper_config(curation_settings: Mapping[str, Any]) -> str:
    """Return the name of the paper's configuration that suits the landmark backend with which a dataset was curated."""
    return "skyreels_a1" if curation_settings.get("landmarks.backend") == "smirk" else "skyreels_a1_mediapipe"


def _choose_launcher(training_settings: Mapping[str, Any], address: str | None) -> tuple[RankLauncher, int | None]:
    """Choose a launcher for as many GPUs as the batch size allows.

    Several processes are started with Ray even on one machine, because torchrun may not be on the PATH.

    Returns:
        The launcher, and the value for ``parallel.replicas``, or None if that should not be set.
    """
    gpus_per_node = [num_gpus for num_gpus in count_gpus(address) if num_gpus]
    # Fall back on the default for a value that is not a positive integer. `train` itself reports it.
    batch_settings = [
        value if isinstance(value := training_settings.get(key), int) and value > 0 else default
        for key, default in _TRAINING_DEFAULTS.items()
    ]
    num_ranks = max(list_usable_ranks(sum(gpus_per_node), *batch_settings), default=1)

    # One rank runs as a plain process, unless there is a cluster that was named by ``address`` or is known to have
    # GPUs.
    if num_ranks == 1 and not (_is_cluster(address) and (address or gpus_per_node)):
        return RankLauncher(), None
    launcher = RankLauncher("ray", num_ranks if gpus_per_node else None, address)

    # For FSDP on equal nodes, shard the model over the smallest suitable group of nodes, and replicate that group.
    is_sharded = any(
        isinstance(stage, dict) and stage.get("strategy") == "fsdp" for stage in training_settings["stages"] or ()
    )
    if not is_sharded or "parallel.replicas" in training_settings or len(set(gpus_per_node)) != 1:
        return launcher, None
    replica_sizes = (
        replica_size
        for replica_size in range(gpus_per_node[0], num_ranks, gpus_per_node[0])
        if replica_size >= _MIN_GPUS_PER_REPLICA and not num_ranks % replica_size
    )
    return launcher, next((num_ranks // replica_size for replica_size in replica_sizes), None)


def _find_local_weights(hub_id: str | None, vae_model: str | None) -> str | None:
    """Return a local folder with the model ``hub_id``, or None if none is found or the id is neither SkyReels-A1's nor
    CogVideoX-5B-I2V's.

    The search covers the VAE's folder, its parent if it is called ``vae``, and for SkyReels-A1 the parent of
    ``FACELOOM_MODELS``.
    """
    folders = (
        [Path(vae_model), *([Path(vae_model).parent] if Path(vae_model).name == "vae" else [])] if vae_model else []
    )
    if hub_id == "Skywork/SkyReels-A1":
        # The guides set this variable to the folder extra_models inside the SkyReels-A1 release.
        models_parent = Path(os.environ.get("FACELOOM_MODELS", "")).parent
        matches = [folder for folder in (models_parent, *folders) if (folder / "pose_guider").is_dir()]
    elif hub_id in ("THUDM/CogVideoX-5b-I2V", "zai-org/CogVideoX-5b-I2V"):
        matches = [folder for folder in folders if _is_base_model(folder)]
    else:
        return None
    return str(matches[0].absolute()) if matches else None


def _is_base_model(folder: Path) -> bool:
    """Return whether ``folder`` seems to hold CogVideoX-5B-I2V, and not another transformer that ships with the same VAE."""
    transformer_config = {}
    with suppress(OSError, ValueError):
        transformer_config = json.loads((folder / "transformer/config.json").read_bytes())
    # The text-to-video model has 16 channels, SkyReels-A1 has 48, and version 1.5 has patches in time.
    is_other_model = transformer_config.get("in_channels", 32) != 32 or transformer_config.get("patch_size_t")
    return os.path.isdir(folder / "transformer") and not is_other_model  # noqa: PTH112


def _read_curation_settings(dataset: Path) -> dict[str, Any]:
    """Return the settings with which a dataset was curated, by dotted key. The result is empty if its record is
    unreadable.
    """
    with suppress(UserError):
        return leaves(DatasetRecord.load(dataset).config)
    return {}


def _read_training_settings(source: str | None) -> dict[str, Any]:
    """Return the training settings of the configuration ``source``, by dotted key. The result is empty if it describes
    no training run.
    """
    return settings if "stages" in (settings := _read_command_settings(source, "train")) else {}


def _read_command_settings(source: str | None, command: str) -> dict[str, Any]:
    """Return the settings for ``command`` in the configuration ``source``, by dotted key. The result is empty if
    ``source`` is None or unreadable.
    """
    with suppress(UserError):
        return leaves(resolve_raw_settings(read_settings(resolve(source), command)[0])) if source else {}
    return {}
