"""Finds folders of pretrained models in the layout of diffusers, and reads them one tensor at a time."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from safetensors import SafetensorError, safe_open

from faceloom.errors import UserError
from faceloom.shards._reading.local_copy import local_model
from faceloom.storage.location import AnyPath, location
from faceloom.weights import hub

if TYPE_CHECKING:
    from torch import Tensor

CONFIG = "config.json"
WEIGHTS = "diffusion_pytorch_model.safetensors"
INDEX = f"{WEIGHTS}.index.json"
"""Says which file holds which tensor, if there are several files."""


def fetch_pipeline(model: str, key: str) -> None:
    """Fetch transformer and scheduler of ``model`` if it is a pipeline of ``models.toml`` that this machine lacks.

    Other pipelines may have parts, such as a guider, whose absence would go unnoticed, so the user downloads them whole.
    Raises :class:`UserError` that names the config key ``key`` if fetching fails.
    """
    if hub.recorded(model) and hub.cached(model, "transformer") is None:
        try:
            hub.fetch(model, "transformer", "scheduler", wanted_by=key)
        except UserError as error:
            raise UserError(f"{error}\n{_remedy(key)}") from None


def find_pipeline(model: str, key: str) -> Path:
    """Folder of the pipeline ``model``: a folder that contains ``transformer/``, or an id in the local Hugging Face cache.

    Raises :class:`UserError` that names the config key ``key`` if there is no such pipeline.
    """
    transformer = find_part(model, "transformer")
    if transformer is None:
        raise UserError(
            f"{key}: {model!r} is neither a folder with transformer/{CONFIG} nor the id of a pipeline in the local Hugging "
            f"Face cache; {_remedy(key)}"
        )
    return transformer.parent


def find_part(model: str, part: str) -> Path | None:
    """Folder ``part`` of a pipeline, itself a folder, a URL or an id in the local Hugging Face cache. None if it lacks it."""
    model = local_model(model)
    if (Path(model) / part / CONFIG).is_file():
        return Path(model) / part
    # A plan needs only the settings, so a download without weights counts, too.
    snapshot = hub.cached(model, part) or next(hub.snapshots(model, part), None)
    return snapshot / part if snapshot else None


def _remedy(key: str) -> str:
    return (
        "download one with: hf download zai-org/CogVideoX-5b-I2V 'transformer/*' 'scheduler/*' 'vae/*'\n"
        f"or, for a trial without pretrained weights, use: --set {key}=scratch"
    )


def read_json(path: AnyPath) -> dict[str, Any]:
    """Read a JSON object. Raises :class:`UserError` if the file is missing or holds something else."""
    path = location(path)
    try:
        value = json.loads(path.read_text("utf-8"))
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror}; get a new copy of the checkpoint") from None
    except ValueError as error:
        raise UserError(f"{path} is not valid JSON: {error}; get a new copy of the checkpoint") from None
    if not isinstance(value, dict):
        raise UserError(f"{path} must hold a JSON object; get a new copy of the checkpoint")
    return value


class Weights:
    """The tensors in a model's folder, from one safetensors file, or from several files and their index.

    Raises :class:`UserError` if a file is missing or damaged, or if index and files disagree.
    """

    def __init__(self, folder: AnyPath) -> None:
        folder = location(folder)
        self._folder = folder
        index = folder / INDEX
        listed = read_json(index)["weight_map"] if index.is_file() else None
        self._files = [folder / name for name in (sorted(set(listed.values())) if listed else [WEIGHTS])]
        self.shapes: dict[str, tuple[int, ...]] = {}
        """Shape of every tensor, by name."""
        for file in self._files:
            with self._open(file, "np") as tensors:
                for name in tensors.keys():  # noqa: SIM118 - not a mapping
                    self.shapes[name] = tuple(tensors.get_slice(name).get_shape())
        if listed is not None and listed.keys() != self.shapes.keys():
            first = min(listed.keys() ^ self.shapes.keys())
            raise UserError(f"{index} and the files it lists disagree about {first}; get a new copy of the checkpoint")

    def __iter__(self) -> Iterator[tuple[str, "Tensor"]]:
        """Yields every tensor with its name, as a float32 copy. Only one tensor at a time is in memory twice."""
        import torch

        for file in self._files:
            with self._open(file, "pt") as tensors:
                for name in tensors.keys():  # noqa: SIM118
                    yield name, tensors.get_tensor(name).to(torch.float32, copy=True)

    def _open(self, file: Path, framework: Literal["np", "pt"]) -> Any:
        try:
            return safe_open(file, framework=framework)
        except FileNotFoundError:
            raise UserError(f"{self._folder} lacks {file.name}; get a new copy of the checkpoint") from None
        except (OSError, SafetensorError) as error:
            raise UserError(f"cannot read {file}: {error}; get a new copy of the checkpoint") from None
