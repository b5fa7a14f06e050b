"""Read, check and hash the vision tower of a SigLIP checkpoint directly from its files, without building the model."""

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
"""The prefix of the vision tower's tensor names in checkpoints with a text tower, and in all those of transformers 4."""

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
"""The defaults of transformers' ``SiglipVisionConfig``. Published checkpoints omit the settings that equal them."""
WEIGHTS_FILE = "model.safetensors"


def vision_settings(folder: Path) -> dict[str, Any]:
    """Read the settings of the vision tower from the checkpoint's ``config.json``, and fill in the defaults."""
    config = json.loads((folder / "config.json").read_bytes())
    return _DEFAULTS | dict(config.get("vision_config", config))


def digest(tensors: Iterable[tuple[str, np.ndarray]], *, quick: bool = False) -> str:
    """Return the SHA-256 of float32 tensors with their names and shapes. The tensors must be sorted by name.

    Args:
        quick: Hash only the CRC-32C of each tensor. That detects damage and different weights, but not a forgery.
    """
    sha256 = hashlib.sha256()
    for name, value in tensors:
        sha256.update(f"{name.removeprefix(PREFIX)} torch.float32 {value.shape}".encode())
        values = np.ascontiguousarray(value)
        sha256.update(google_crc32c.value(values).to_bytes(4) if quick else values.data)
    return sha256.hexdigest()


def vision_tensors(folder: Path) -> Iterator[tuple[str, np.ndarray]]:
    """Yield the name and float32 values of each tensor that transformers would load into the vision tower, sorted by
    name.

    Raises:
        ValueError: If a tensor is missing or has the wrong shape.
        OSError: If a file cannot be read.
        SafetensorError: If a file is malformed.
    """
    for name, (file, key) in _locate_tensors(folder).items():
        yield name, _read_tensor(file, key)


def map_tensors(folder: Path) -> dict[str, "Tensor"]:
    """Return the vision tower's tensors as float32 torch tensors, by name. The errors are those of
    :func:`vision_tensors`.

    Tensors that are stored as float32 are memory-mapped, so the workers of one node share their memory.
    """
    locations = _locate_tensors(folder)
    files: dict[Path, Any] = {file: safe_open(file, "pt") for file in {file for file, _ in locations.values()}}
    return {name: files[file].get_tensor(key).float() for name, (file, key) in locations.items()}


def has_float32(folder: Path) -> bool:
    """Return whether all tensors of the vision tower are stored as float32, so that :func:`map_tensors` copies none."""
    locations = _locate_tensors(folder).values()
    files: dict[Path, Any] = {file: safe_open(file, "np") for file in {file for file, _ in locations}}
    return all(files[file].get_slice(key).get_dtype() == "F32" for file, key in locations)


def _locate_tensors(folder: Path) -> dict[str, tuple[Path, str]]:
    """Return the file and the stored key of each tensor of the vision tower, sorted by the tensor's name.

    Raises:
        ValueError: If a tensor is missing or has the wrong shape.
    """
    index_file = folder / f"{WEIGHTS_FILE}.index.json"
    files = {WEIGHTS_FILE}
    if index_file.is_file() and not (folder / WEIGHTS_FILE).is_file():
        files = set(json.loads(index_file.read_bytes())["weight_map"].values())
    expected_shapes = dict(sorted(_iter_expected_shapes(vision_settings(folder))))
    locations = {}
    for file in files:
        with safe_open(folder / file, "np") as checkpoint:
            for key in checkpoint.keys():  # noqa: SIM118
                name = key.removeprefix(PREFIX)
                shape = checkpoint.get_slice(key).get_shape()
                if expected_shapes.get(name, shape) != shape:
                    raise ValueError(f"{name} has the shape {shape}, but config.json specifies {expected_shapes[name]}")
                locations[name] = folder / file, key
    if missing_names := [name for name in expected_shapes if name not in locations]:
        raise ValueError(f"it is missing {missing_names[0]} (and {len(missing_names) - 1} more)")
    return {name: locations[name] for name in expected_shapes}


def _iter_expected_shapes(settings: Mapping[str, Any]) -> Iterator[tuple[str, list[int]]]:
    """Yield the name and shape of each tensor that a vision tower with these settings has."""
    width = settings["hidden_size"]
    mlp_width = settings["intermediate_size"]
    patch_size = settings["patch_size"]
    mlp_shapes = {"mlp.fc1.": [mlp_width, width], "mlp.fc2.": [width, mlp_width]}
    layer_shapes = {"layer_norm1.": [width], "layer_norm2.": [width], **mlp_shapes}
    layer_shapes |= {f"self_attn.{kind}_proj.": [width, width] for kind in ("q", "k", "v", "out")}
    module_shapes = {"embeddings.patch_embedding.": [width, 3, patch_size, patch_size], "post_layernorm.": [width]}
    for layer in range(settings["num_hidden_layers"]):
        module_shapes |= {f"encoder.layers.{layer}.{name}": shape for name, shape in layer_shapes.items()}
    yield "embeddings.position_embedding.weight", [(settings["image_size"] // patch_size) ** 2, width]
    if settings["vision_use_head"]:
        head_shapes = {
            "attention.in_proj_": [3 * width, width],
            "attention.out_proj.": [width, width],
            "layernorm.": [width],
        }
        module_shapes |= {f"head.{name}": shape for name, shape in (head_shapes | mlp_shapes).items()}
        yield "head.probe", [1, 1, width]
    for module, shape in module_shapes.items():
        yield from ((f"{module}weight", shape), (f"{module}bias", shape[:1]))


def _read_tensor(file: Path, name: str) -> np.ndarray:
    """Read one tensor from a safetensors file as float32."""
    # The file is opened for each tensor, because everything that was read stays mapped for as long as the file is open.
    with safe_open(file, "np") as checkpoint:
        if checkpoint.get_slice(name).get_dtype() in ("F16", "F32", "F64"):
            return np.asarray(checkpoint.get_tensor(name), np.float32)
    with safe_open(file, "pt") as checkpoint:  # numpy has no bfloat16
        return np.asarray(checkpoint.get_tensor(name).float().numpy())
