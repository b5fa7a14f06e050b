"""The commands that lead from a dataset to an animated portrait."""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.config import _read_settings, leaves, resolve
from faceloom.errors import UserError
from faceloom.host import machine
from faceloom.host._commands import find_free_name, format_command, format_set_options
from faceloom.host._launchers import RankLauncher, format_address_option, format_train_command, list_usable_ranks
from faceloom.inputs._spelled import resolve_raw_settings
from faceloom.managing._splitting.earlier import HELD_OUT_SUFFIX
from faceloom.managing._splitting.in_place import split_in_place
from faceloom.shards._side_tables.people_of_samples import has_people
from faceloom.shards._side_tables.sides import read_split_sides
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord
from faceloom.shards.schema import FLOW_LAYER, LATENTS_LAYER, TOKENS_LAYER

_FEW_SAMPLES = 1000
"""Of fewer, a tenth is held out, and the split is tried before it is suggested."""
_TRAINING_DEFAULTS = {"batch.size": 512, "batch.micro": 1, "parallel.replicas": 1}
"""Those of training, which this package does not import."""
_LEAST_SHARDS = 8
"""A replica takes whole nodes with at least so many GPUs. With fewer, the paper's last stage needs far more memory."""


def suggest_preparing(
    dataset: Path, source: str | None = None, has_gpus: bool = False, address: str | None = None
) -> str:
    """Suggest how to make what training still lacks. ``source`` is the ``--config`` that the dataset was made with."""
    made = leaves(DatasetRecord.load(dataset).config)
    asked = {} if source == "demo" else _read_training(source)
    has_gpus = has_gpus or any(count_gpus(address))
    chosen = source if asked else _choose_recipe(made) if has_gpus else "preview"
    if lacking := _list_lacking(dataset, made, _read_training(chosen)):
        # Only a folder: a dataset from elsewhere must not choose what is downloaded.
        siglip = made.get("face.siglip_model", "")
        siglip = siglip if TOKENS_LAYER in lacking and os.path.isdir(siglip) else None  # noqa: PTH112
        options = (*(("--config", source) if asked else ()), *format_set_options({"face.siglip_model": siglip}))
        return format_command("add", dataset, *lacking, *format_address_option(address), *options)
    encoding = _read_part(chosen, "encode")
    is_idle = has_gpus and encoding.get("codec.codec") == "vae" and not {"run.gpus", "codec.device"} & encoding.keys()
    settings = format_set_options({"run.gpus": 1 if is_idle else None})
    return format_command("encode", dataset, *format_address_option(address), "--config", chosen, *settings)


def suggest_training(
    dataset: Path, layer: str, encoded: Mapping[str, Any], source: str | None = None, address: str | None = None
) -> str:
    """Suggest the run that reads ``layer``, which was ``encoded`` with these settings and the ``--config`` ``source``."""
    made = leaves(encoded)
    asked = _read_training(source)
    is_unfit = asked.get("model.scratch.preview") and not fits_preview(encoded)
    if not asked or is_unfit or asked.get("codec.codec", "vae") != made["codec.codec"]:
        is_for_lora = made.get("landmarks.mode") == _read_part("lora", "encode")["landmarks.mode"]
        real = "lora" if is_for_lora else _choose_recipe(_read_curation(dataset))
        source = "preview" if fits_preview(encoded) else "stand_in" if made["codec.codec"] == "pixels" else real
        asked = _read_training(source)
    halves = find_split_halves(dataset)
    run = find_free_name("run")
    data = (halves[0], "--held-out", halves[1]) if halves else (dataset, *_suggest_split(dataset, run))
    launcher, replicas = _choose_launcher(asked, address)
    vae = made.get("codec.vae_model")
    settings = {
        "data.layer": None if layer == asked.get("data.layer", LATENTS_LAYER) else layer,
        "codec.vae_model": None if vae == asked.get("codec.vae_model") else vae,
        "model.init": _find_weights(asked.get("model.init"), vae),
        "parallel.replicas": replicas,
    }
    return format_train_command(
        launcher, "--data", *data, "--out", run, "--config", source, *format_set_options(settings)
    )


def suggest_animating(checkpoint: object, adapter: object = None, driving: object = "VIDEO") -> str:
    """Suggest how to animate the user's own photo with an export."""
    model = ("--checkpoint", checkpoint, *(("--adapter", adapter) if adapter else ()))
    return format_command("animate", *model, "--portrait", "IMAGE", "--driving", driving, "--out", "animated.mp4")


def fits_preview(encoded: Mapping[str, Any]) -> bool:
    """Whether the preview can train on a layer that was ``encoded`` with these settings."""
    made = leaves(encoded)
    is_readable = made.get("landmarks.mode") in ("self", "first") and made.get("landmarks.style") != "fye"
    return is_readable and made["codec.codec"] == "pixels" and made.get("layout") == "contiguous49"


def count_gpus(address: str | None) -> list[int]:
    """Count the GPUs of each node that a command with ``address`` gets. Empty if that cluster does not answer."""
    if not _is_cluster(address):
        return [len(machine.gpus())]
    with suppress(UserError, ImportError):  # the work is done, and a hint must not fail it
        import ray

        from faceloom.runtime.cluster import connect

        connect(address)
        return [int(node["Resources"].get("GPU", 0)) for node in ray.nodes() if node["Alive"]]
    return []


def find_split_halves(dataset: Path) -> tuple[Path, ...]:
    """Find the training half and the held-out half of the repack that ``dataset`` belongs to; empty if there are none."""
    with suppress(UserError, OSError):
        origin = DatasetRecord.load(dataset).config.get("repacked_from", {})
        if "hold_out_people" in origin and (name := dataset.name.removesuffix(HELD_OUT_SUFFIX)):
            halves = dataset.with_name(name), dataset.with_name(name + HELD_OUT_SUFFIX)
            if all(DatasetRecord.load(half).config.get("repacked_from") == origin for half in halves):
                return halves
    return ()


def find_layer(dataset: Path, layer: str) -> LayerRecord | None:
    """Load the record of ``layer``, if it is complete for all samples that the dataset has now."""
    with suppress(UserError):
        if (record := LayerRecord.load(dataset, layer, DatasetRecord.load(dataset))).complete:
            return record
    return None


def _list_lacking(dataset: Path, curated: Mapping[str, Any], training: Mapping[str, Any]) -> list[str]:
    """List the layers that a run with the settings ``training`` reads, and that ``dataset`` does not have."""
    if training.get("model.scratch.preview"):
        return []
    is_met = {
        FLOW_LAYER: curated.get("flow.model") != "none" or training.get("weight.variant") == "landmarks",
        TOKENS_LAYER: curated.get("face.encoder") in ("siglip", training.get("data.face_tokens", "siglip")),
    }
    return [name for name, met in is_met.items() if not met and not find_layer(dataset, name)]


def _suggest_split(dataset: Path, run: Path) -> tuple[object, ...]:
    with suppress(UserError, OSError):
        is_small = sum(file.samples for file in DatasetRecord.load(dataset).shards) < _FEW_SAMPLES
        # People keep their side only under the same share.
        earlier = map(str.split, read_split_sides(dataset)["split"].unique().to_pylist())
        share = next((float(share) for share, seed in earlier if seed == "0"), 0) or (0.1 if is_small else 0.02)
        if split_in_place(dataset, (), run, share) if is_small else has_people(dataset):
            return "--hold-out-people", share
    return ()


def _is_cluster(address: str | None) -> bool:
    return (address or os.environ.get("RAY_ADDRESS") or "local") != "local"


def _choose_recipe(curated: Mapping[str, Any]) -> str:
    """The paper's configuration for the landmarks of a dataset that was ``curated`` with these settings."""
    return "skyreels_a1" if curated.get("landmarks.backend") == "smirk" else "skyreels_a1_mediapipe"


def _choose_launcher(asked: Mapping[str, Any], address: str | None) -> tuple[RankLauncher, int | None]:
    """A launcher for as many GPUs as the batch of ``asked`` allows, and ``parallel.replicas`` if that should be set.

    It is Ray on one machine, too, because torchrun need not be on the PATH.
    """
    nodes = [gpus for gpus in count_gpus(address) if gpus]
    # `train` itself refuses a value that is no count.
    counts = [
        given if isinstance(given := asked.get(key), int) and given > 0 else usual
        for key, usual in _TRAINING_DEFAULTS.items()
    ]
    ranks = max(list_usable_ranks(sum(nodes), *counts), default=1)
    if ranks == 1 and not (_is_cluster(address) and (address or nodes)):
        return RankLauncher(), None
    launcher = RankLauncher("ray", ranks if nodes else None, address)
    is_sharded = any(isinstance(stage, dict) and stage.get("strategy") == "fsdp" for stage in asked["stages"] or ())
    if not is_sharded or "parallel.replicas" in asked or len(set(nodes)) != 1:
        return launcher, None
    groups = (shards for shards in range(nodes[0], ranks, nodes[0]) if shards >= _LEAST_SHARDS and not ranks % shards)
    return launcher, next((ranks // shards for shards in groups), None)


def _find_weights(init: str | None, vae: str | None) -> str | None:
    """A folder with the model whose id on the hub is ``init``: that of the VAE, or the one around FACELOOM_MODELS."""
    folders = [Path(vae), *([Path(vae).parent] if Path(vae).name == "vae" else [])] if vae else []
    if init == "Skywork/SkyReels-A1":
        around = Path(os.environ.get("FACELOOM_MODELS", "")).parent  # the guides set it to the release's extra_models
        found = [folder for folder in (around, *folders) if (folder / "pose_guider").is_dir()]
    elif init in ("THUDM/CogVideoX-5b-I2V", "zai-org/CogVideoX-5b-I2V"):
        found = [folder for folder in folders if _is_base_model(folder)]
    else:
        return None
    return str(found[0].absolute()) if found else None


def _is_base_model(folder: Path) -> bool:
    """Whether ``folder`` is CogVideoX-5B-I2V. Its VAE also lies beside other transformers."""
    sizes = {}
    with suppress(OSError, ValueError):
        sizes = json.loads((folder / "transformer/config.json").read_bytes())
    # The text-to-video model has 16 channels, SkyReels-A1 has 48, and version 1.5 has patches in time.
    is_other = sizes.get("in_channels", 32) != 32 or sizes.get("patch_size_t")
    return os.path.isdir(folder / "transformer") and not is_other  # noqa: PTH112


def _read_curation(dataset: Path) -> dict[str, Any]:
    with suppress(UserError):
        return leaves(DatasetRecord.load(dataset).config)
    return {}


def _read_training(source: str | None) -> dict[str, Any]:
    """The settings of the run that the configuration ``source`` describes; empty if it describes none."""
    return asked if "stages" in (asked := _read_part(source, "train")) else {}


def _read_part(source: str | None, command: str) -> dict[str, Any]:
    with suppress(UserError):
        return leaves(resolve_raw_settings(_read_settings(resolve(source), command)[0])) if source else {}
    return {}
