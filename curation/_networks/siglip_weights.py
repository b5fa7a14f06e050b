"""What a SigLIP checkpoint holds, read from its files one tensor at a time, without building the network."""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import safe_open

PREFIX = "vision_model."
"""Begins the names of the vision tower in checkpoints with a text tower, and everywhere in transformers 4."""

# Those of transformers' SiglipVisionConfig. Published checkpoints leave out what equals them.
_DEFAULTS = {"image_size": 224, "patch_size": 16, "hidden_size": 768, "num_hidden_layers": 12, "vision_use_head": True}
_WEIGHTS = "model.safetensors"


def vision_settings(folder: Path) -> dict[str, Any]:
    """The settings of the vision tower, from ``config.json``."""
    config = json.loads((folder / "config.json").read_bytes())
    return _DEFAULTS | dict(config.get("vision_config", config))


def digest(tensors: Iterable[tuple[str, np.ndarray]]) -> str:
    """Sha256 over float32 tensors with their names, which must be sorted."""
    sha256 = hashlib.sha256()
    for name, value in tensors:
        sha256.update(f"{name.removeprefix(PREFIX)} torch.float32 {value.shape}".encode())
        sha256.update(np.ascontiguousarray(value).data)
    return sha256.hexdigest()


def vision_tensors(folder: Path) -> Iterator[tuple[str, np.ndarray]]:
    """The tensors that transformers would load into the vision tower, sorted by name, as float32.

    Raises ``ValueError`` if one is missing, and ``OSError`` or ``SafetensorError`` if a file is missing or damaged.
    """
    index, files = folder / f"{_WEIGHTS}.index.json", {_WEIGHTS}
    if index.is_file() and not (folder / _WEIGHTS).is_file():
        files = set(json.loads(index.read_bytes())["weight_map"].values())
    places: dict[str, tuple[Path, str]] = {}
    for file in files:
        with safe_open(folder / file, "np") as stored:
            places |= {name.removeprefix(PREFIX): (folder / file, name) for name in stored.keys()}  # noqa: SIM118
    names = sorted(_names(vision_settings(folder)))
    if absent := [name for name in names if name not in places]:
        raise ValueError(f"it lacks {absent[0]} (and {len(absent) - 1} more)")
    for name in names:
        yield name, _read(*places[name])


def _names(settings: Mapping[str, Any]) -> Iterator[str]:
    of_layer = ["layer_norm1", "layer_norm2", "mlp.fc1", "mlp.fc2"]
    of_layer += [f"self_attn.{kind}_proj" for kind in ("q", "k", "v", "out")]
    modules = ["embeddings.patch_embedding", "post_layernorm"]
    modules += [f"encoder.layers.{layer}.{name}" for layer in range(settings["num_hidden_layers"]) for name in of_layer]
    yield "embeddings.position_embedding.weight"
    if settings["vision_use_head"]:
        modules += ["head.attention.out_proj", "head.layernorm", "head.mlp.fc1", "head.mlp.fc2"]
        yield from ("head.probe", "head.attention.in_proj_weight", "head.attention.in_proj_bias")
    yield from (f"{module}.{kind}" for module in modules for kind in ("weight", "bias"))


def _read(file: Path, name: str) -> np.ndarray:
    # Opened for each tensor, because all that was read stays mapped as long as the file is open.
    with safe_open(file, "np") as stored:
        if stored.get_slice(name).get_dtype() in ("F16", "F32", "F64"):
            return np.asarray(stored.get_tensor(name), np.float32)
    with safe_open(file, "pt") as stored:  # numpy has no bfloat16
        return np.asarray(stored.get_tensor(name).float().numpy())
