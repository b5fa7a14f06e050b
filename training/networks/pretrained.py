"""Find pretrained models in the folder layout of diffusers, and read their weights one tensor at a time.

A *part* is one subfolder of a pipeline, such as ``transformer/``. ``models.toml`` lists the Hugging Face models that
Faceloom knows, with their revisions. ``hub.recorded`` looks a model up there. ``hub.cached`` finds a downloaded
snapshot in which a part has its weights, and ``hub.snapshots`` yields those in which it has at least its configuration.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from safetensors import SafetensorError, safe_open

from faceloom.errors import UserError
from faceloom.shards.reading.local_copy import local_model
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.weights import hub
from faceloom.weights.permissions import check_readable

if TYPE_CHECKING:
    from torch import Tensor

CONFIG = "config.json"
WEIGHTS = "diffusion_pytorch_model.safetensors"
INDEX = f"{WEIGHTS}.index.json"
"""The file that maps each tensor to its file, if the weights are split over several."""


def fetch_pipeline(model: str, key: str) -> None:
    """Download the transformer and the scheduler of a pipeline, if ``models.toml`` lists it and this machine lacks it.

    The user must download other pipelines whole, because they may have parts, such as a landmark guider, whose absence
    would go unnoticed.

    Args:
        key: The setting that names the model, for the error message.

    Raises:
        UserError: If the download fails.
    """
    if hub.recorded(model) and hub.cached(model, "transformer") is None:
        try:
            hub.fetch(model, "transformer", "scheduler", wanted_by=key)
        except UserError as error:
            raise UserError(f"{error}\n{_format_remedy(key)}") from None


def find_pipeline(model: str, key: str) -> Path:
    """Return the local folder of a pipeline.

    Args:
        model: A folder or URL that contains ``transformer/``, or an id in the local Hugging Face cache.
        key: The setting that names the model, for the error message.

    Raises:
        UserError: If there is no such pipeline.
    """
    transformer = find_part(model, "transformer")
    if transformer is None:
        raise UserError(
            f"{key}: {model!r} is neither a folder with transformer/{CONFIG} nor the id of a pipeline in the local Hugging "
            f"Face cache; {_format_remedy(key)}"
        )
    return transformer.parent


def find_part(model: str, part: str) -> Path | None:
    """Return the local folder of one part of a pipeline, or None if it is not found.

    Args:
        model: A folder, a URL, or an id in the local Hugging Face cache.
    """
    # A remote folder is downloaded here, and replaced with the path of its local copy.
    model = local_model(model)
    check_readable(Path(model) / part / CONFIG)
    if (Path(model) / part / CONFIG).is_file():
        return Path(model) / part
    # Planning a run needs only the configuration, so a download without weights counts too.
    snapshot = hub.cached(model, part) or next(hub.snapshots(model, part), None)
    return snapshot / part if snapshot else None


def _format_remedy(key: str) -> str:
    """Return the end of an error message that explains how to download a pipeline, or how to train without one."""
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
        if not is_remote(path):
            check_readable(path)
        raise UserError(f"cannot read {path}: {error.strerror}; download or copy the checkpoint again") from None
    except ValueError as error:
        raise UserError(f"{path} is not valid JSON: {error}; download or copy the checkpoint again") from None
    if not isinstance(value, dict):
        raise UserError(f"{path} must contain a JSON object; download or copy the checkpoint again")
    return value


class Weights:
    """The tensors in a model's folder, from one safetensors file, or from several files and their index.

    Raises :class:`UserError` if a file is missing or damaged, or if index and files disagree.
    """

    def __init__(self, folder: AnyPath) -> None:
        folder = location(folder)
        self._folder = folder
        index = folder / INDEX
        weight_map = read_json(index)["weight_map"] if index.is_file() else None
        self._files = [folder / name for name in (sorted(set(weight_map.values())) if weight_map else [WEIGHTS])]
        self.shapes: dict[str, tuple[int, ...]] = {}
        """The shape of every tensor, by name."""
        for file in self._files:
            with self._open(file, "np") as tensors:
                for name in tensors.keys():  # noqa: SIM118 - not a mapping
                    self.shapes[name] = tuple(tensors.get_slice(name).get_shape())
        if weight_map is not None and weight_map.keys() != self.shapes.keys():
            first_name = min(weight_map.keys() ^ self.shapes.keys())
            raise UserError(
                f"{index} and the files it lists disagree about {first_name}; download or copy the checkpoint again"
            )

    def __iter__(self) -> Iterator[tuple[str, "Tensor"]]:
        """Yield the name and a float32 copy of every tensor. Only one tensor at a time is in memory twice."""
        import torch

        for name, tensor in self.iter_mapped():
            yield name, tensor.to(torch.float32, copy=True)

    def iter_mapped(self) -> Iterator[tuple[str, "Tensor"]]:
        """Yield the name of every tensor, and the tensor in its stored dtype as a memory map of its file.

        Such a tensor is read only when it is used, through the page cache that all processes of a machine share.
        """
        for file in self._files:
            with self._open(file, "pt") as tensors:
                for name in tensors.keys():  # noqa: SIM118
                    yield name, tensors.get_tensor(name)

    def _open(self, file: Path, framework: Literal["np", "pt"]) -> Any:
        """Open a safetensors file. Raise :class:`UserError` if it is missing or unreadable."""
        check_readable(file)
        try:
            return safe_open(file, framework=framework)
        except FileNotFoundError:
            raise UserError(f"{self._folder} is missing {file.name}; download or copy the checkpoint again") from None
        except (OSError, SafetensorError) as error:
            raise UserError(f"cannot read {file}: {error}; download or copy the checkpoint again") from None
