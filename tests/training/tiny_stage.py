"""Set up one stage of training for the tiny model, in this process."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor

from faceloom import config
from faceloom.training.batches.datasets import TrainingData
from faceloom.training.batches.prepared import PreparedBatch, Recipe
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World, finish, start
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.networks.cogvideox_5b import SCHEDULER
from faceloom.training.networks.model import build_model
from faceloom.training.stage import Stage
from tests.training.datasets import add_latents, write_base
from tests.training.tiny_runs import CONFIG


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two samples, encoded."""
    root = tmp_path_factory.mktemp("data") / "dataset"
    write_base(root, [(True, True)])
    return add_latents(root)


@pytest.fixture
def world() -> Iterator[World]:
    """A process group of this process only."""
    yield start(settings().parallel)
    finish()


def settings(**changes: Any) -> TrainConfig:
    """The paper's stages, with rates at which two steps are seen, on the tiny model."""
    stages = [stage.model_dump() | {"lr": 1e-2} for stage in config.load(TrainConfig, "skyreels_a1", ()).stages]
    batch = {"size": 2, "micro": 1}
    return TrainConfig.model_validate({**CONFIG, "stages": stages, "batch": batch, **changes})


def batches(dataset: Path, config: TrainConfig, number: int, count: int) -> list[PreparedBatch]:
    recipe = Recipe(config.data, config.codec, config.reference, config.weight, config.stages[number].landmarks)
    with TrainingData([dataset], recipe).batches(1, 0, 1, 0) as ahead:
        return list(islice(ahead, count))


def stage(config: TrainConfig, number: int, world: World) -> Stage:
    guider = config.stages[number].landmarks == "rendered"
    model = build_model(config.model, config.codec, config.data.grid, guider=guider)
    if guider:  # as the motion stage leaves it: a model that is blind to landmarks gives their guider no gradient
        landmarks = model.transformer.patch_embed.proj.weight[:, CHANNELS : 2 * CHANNELS]
        torch.nn.init.normal_(landmarks.data, std=0.1, generator=torch.Generator().manual_seed(0))
    return Stage(config, number, model, NoiseSchedule(SCHEDULER, world.device), None, world)


def whole(tensor: Any) -> Tensor:
    return (tensor.full_tensor() if hasattr(tensor, "full_tensor") else tensor).clone()


def flat(tree: Any, prefix: str = "") -> dict[str, Tensor]:
    if isinstance(tree, Tensor):
        return {prefix: whole(tree)}
    return {name: value for key, each in tree.items() for name, value in flat(each, f"{prefix}/{key}").items()}
