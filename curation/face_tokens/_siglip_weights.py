"""What a SigLIP checkpoint holds, read from its files without building the network."""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import google_crc32c
import numpy as np
from safetensors import safe_open

if TYPE_CHECKING:
    from torch import Tensor

PREFIX = "vision_model."
"""Begins the names of the vision tower in checkpoints with a text tower, and everywhere in transformers 4."""

# Those of transformers' SiglipVisionConfig. Published checkpoints leave out what equals them.
_DEFAULTS = {
    "image_size": 224,
    "patch_size": 16,
    "hidden_size": 768,
    "num_hidden_layers": 12,
    "vision_use_head": True,
    "intermediate_size": 3072,
    "num_attention_heads": 12,
    "hidden_act": "gelu_pytorch_tanh",
    "layer_norm_eps": 1e-6,
}
_WEIGHTS_FILE = "model.safetensors"


def vision_settings(folder: Path) -> dict[str, Any]:
    """The settings of the vision tower, from ``config.json``."""
    config = json.loads((folder / "config.json").read_bytes())
    return _DEFAULTS | dict(config.get("vision_config", config))


def digest(tensors: Iterable[tuple[str, np.ndarray]], *, quick: bool = False) -> str:
    """Sha256 over float32 tensors with their names, which must be sorted.

    A ``quick`` digest covers the CRC-32C of each tensor. That notices damage and other weights, but no forgery.
    """
    sha256 = hashlib.sha256()
    for name, value in tensors:
        sha256.update(f"{name.removeprefix(PREFIX)} torch.float32 {value.shape}".encode())
        values = np.ascontiguousarray(value)
        sha256.update(google_crc32c.value(values).to_bytes(4) if quick else values.data)
    return sha256.hexdigest()


def vision_tensors(folder: Path) -> Iterator[tuple[str, np.ndarray]]:
    """The tensors that transformers would load into the vision tower, sorted by name, as float32.

    Raises ``ValueError`` if one is missing or misshapen, and ``OSError`` or ``SafetensorError`` for a bad file.
    """
    for name, place in _locate_tensors(folder).items():
        yield name, _read(*place)


def map_tensors(folder: Path) -> dict[str, "Tensor"]:
    """As :func:`vision_tensors`, for torch. Float32 tensors are mapped, so the workers of a node share their memory."""
    places = _locate_tensors(folder)
    files: dict[Path, Any] = {file: safe_open(file, "pt") for file in {file for file, _ in places.values()}}
    return {name: files[file].get_tensor(stored).float() for name, (file, stored) in places.items()}


def has_float32(folder: Path) -> bool:
    """Whether all tensors are stored as float32, so that :func:`map_tensors` copies none."""
    places = _locate_tensors(folder).values()
    files: dict[Path, Any] = {file: safe_open(file, "np") for file in {file for file, _ in places}}
    return all(files[file].get_slice(stored).get_dtype() == "F32" for file, stored in places)


def _locate_tensors(folder: Path) -> dict[str, tuple[Path, str]]:
    """The file of each tensor, and its name there."""
    index = folder / f"{_WEIGHTS_FILE}.index.json"
    files = {_WEIGHTS_FILE}
    if index.is_file() and not (folder / _WEIGHTS_FILE).is_file():
        files = set(json.loads(index.read_bytes())["weight_map"].values())
    wanted = dict(sorted(_list_shapes(vision_settings(folder))))
    places = {}
    for file in files:
        with safe_open(folder / file, "np") as stored:
            for key in stored.keys():  # noqa: SIM118
                name, shape = key.removeprefix(PREFIX), stored.get_slice(key).get_shape()
                if wanted.get(name, shape) != shape:
                    raise ValueError(f"{name} has the shape {shape}, but config.json asks for {wanted[name]}")
                places[name] = folder / file, key
    if absent := [name for name in wanted if name not in places]:
        raise ValueError(f"it lacks {absent[0]} (and {len(absent) - 1} more)")
    return {name: places[name] for name in wanted}


def _list_shapes(settings: Mapping[str, Any]) -> Iterator[tuple[str, list[int]]]:
    width = settings["hidden_size"]
    wide = settings["intermediate_size"]
    patch = settings["patch_size"]
    mlp = {"mlp.fc1.": [wide, width], "mlp.fc2.": [width, wide]}
    of_layer = {"layer_norm1.": [width], "layer_norm2.": [width], **mlp}
    of_layer |= {f"self_attn.{kind}_proj.": [width, width] for kind in ("q", "k", "v", "out")}
    modules = {"embeddings.patch_embedding.": [width, 3, patch, patch], "post_layernorm.": [width]}
    for layer in range(settings["num_hidden_layers"]):
        modules |= {f"encoder.layers.{layer}.{name}": shape for name, shape in of_layer.items()}
    yield "embeddings.position_embedding.weight", [(settings["image_size"] // patch) ** 2, width]
    if settings["vision_use_head"]:
        of_head = {
            "attention.in_proj_": [3 * width, width],
            "attention.out_proj.": [width, width],
            "layernorm.": [width],
        }
        modules |= {f"head.{name}": shape for name, shape in (of_head | mlp).items()}
        yield "head.probe", [1, 1, width]
    for module, shape in modules.items():
        yield from ((f"{module}weight", shape), (f"{module}bias", shape[:1]))


def _read(file: Path, name: str) -> np.ndarray:
    # Opened for each tensor, because all that was read stays mapped as long as the file is open.
    with safe_open(file, "np") as stored:
        if stored.get_slice(name).get_dtype() in ("F16", "F32", "F64"):
            return np.asarray(stored.get_tensor(name), np.float32)
    with safe_open(file, "pt") as stored:  # numpy has no bfloat16
        return np.asarray(stored.get_tensor(name).float().numpy())
