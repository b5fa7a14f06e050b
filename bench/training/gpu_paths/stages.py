"""A training step of each stage: bfloat16, compiled, with activation checkpointing, and FSDP2 where the stage uses it."""

import itertools
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import torch

from bench.training.gpu_paths.finding import Finding, compare, measure, share_of_peak
from bench.training.gpu_paths.sizes import SIZES, SMALL_GRID, Size
from bench.training.gpu_paths.vae import save_vae
from faceloom import config
from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.batches.randomness import DropoutRates, NoiseShapes, draw
from faceloom.training.config import TrainConfig
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import World, finish, start
from faceloom.training.distributed.selective import KeptActivations
from faceloom.training.encoding.latents import CELL, CHANNELS
from faceloom.training.estimates.plan import plan
from faceloom.training.lora.layers import add_adapter
from faceloom.training.networks.guider import latent_scale
from faceloom.training.networks.model import PortraitModel, build_model, load_schedule_config
from faceloom.training.stage import Stage, StepResult


def attempt(found: Finding, device: str, name: str) -> None:
    """Steps of the stage ``name`` of a packaged configuration; in float32 on a small grid, the first one is compared."""
    size = SIZES[found.size]
    with tempfile.TemporaryDirectory() as folder:
        quick = settings("lora" if name == "lora" else "skyreels_a1", size, save_vae(Path(folder), size, device))
        number = [stage.name for stage in quick.stages].index(name)
        world = start(quick.parallel)
        try:
            exact = quick.model_copy(update={"dtype": "fp32"})
            results = []
            for each in (world, replace(world, device=torch.device("cpu"))):
                result = stage_of(exact, number, SMALL_GRID, each).step(batches(exact, number, SMALL_GRID), 0)
                results.append([*result.losses, result.grad_norm])
            compare(found, "CPU", *results)
            # For a CPU, compiling takes minutes.
            parallel = quick.parallel.model_copy(update={"compile": device == "cuda"})
            timed = quick.model_copy(update={"parallel": parallel})
            stage, source = stage_of(timed, number, size.grid, world), batches(timed, number, size.grid)
            steps = itertools.count()
            measure(found, device, lambda: step_anew(stage, source, next(steps)))
        finally:
            finish()
        if size.grid == timed.data.grid:  # the plan is for whole pictures
            planned = plan(timed).stages[number]
            found.estimated_gib = planned.memory_total / 2**30
            assert found.seconds
            found.mfu = share_of_peak(planned.sample_flops, found.seconds, device)


def step_anew(stage: Stage, source: Iterator[PreparedBatch], number: int) -> StepResult:
    """Take a step as in the first epoch, when a frozen guider does not know the clip."""
    if stage._guider_cache is not None:
        stage._guider_cache.clear()
    return stage.step(source, number)


def settings(name: str, size: Size, vae: str) -> TrainConfig:
    """The packaged configuration ``name`` with random weights of ``size``, the VAE in ``vae``, and one sample per step."""
    packaged = config.load(TrainConfig, name, ["parallel.activation_checkpointing=true"]).model_dump()
    changes = {"codec": {"codec": "vae", "vae_model": vae}, "model": {"init": "scratch", "scratch": size.scratch}}
    return TrainConfig.model_validate({**packaged, "batch": {"size": 1, "micro": 1}, **changes})


def model_of(settings: TrainConfig, number: int, grid: tuple[int, int]) -> PortraitModel:
    """A model that reads landmarks, as the first stage leaves it. Else the guider would get no gradient."""
    guided = any(stage.landmarks == "rendered" for stage in settings.stages[: number + 1])
    model = build_model(settings.model, settings.codec, grid, guider=guided)
    landmarks = model.transformer.patch_embed.proj.weight[:, CHANNELS : 2 * CHANNELS]
    torch.nn.init.normal_(landmarks.data, std=0.02, generator=torch.Generator().manual_seed(0))
    return model


def stage_of(
    settings: TrainConfig, number: int, grid: tuple[int, int], world: World, kept: KeptActivations | None = None
) -> Stage:
    """The stage with that model, and with an adapter if ``settings`` have one."""
    model = add_adapter(model_of(settings, number, grid), settings.lora, settings.model.seed)
    schedule = NoiseSchedule(load_schedule_config(settings.model), world.device)
    return Stage(settings, number, model, schedule, None, world, kept)


def batches(settings: TrainConfig, number: int, grid: tuple[int, int]) -> "itertools.repeat[PreparedBatch]":
    """The same sample of noise again and again."""
    frames, height, width = 13, *grid
    generator = torch.Generator().manual_seed(0)

    def noise(*shape: int) -> torch.Tensor:
        return torch.randn(shape, generator=generator)

    rendered = settings.stages[number].landmarks == "rendered"
    pictures = (1, 4 * frames - 3, CELL * height, CELL * width, 3)
    return itertools.repeat(
        PreparedBatch(
            clip_ids=("noise",),
            video=noise(1, 2 * CHANNELS, frames, height, width).bfloat16(),
            reference=noise(1, 2 * CHANNELS, 1, height, width).bfloat16(),
            reference_pixels=None,
            landmarks=None if rendered else noise(1, CHANNELS, frames, height, width).bfloat16(),
            renders=torch.randint(256, pictures, dtype=torch.uint8, generator=generator) if rendered else None,
            face_tokens=noise(1, FACE_TOKENS, FACE_DIM).half(),
            weight=torch.ones(1, frames, height, width),
            draws=draw(0, [0], NoiseShapes((frames, CHANNELS, height, width), posterior=True), DropoutRates()),
            scale=latent_scale(settings.codec),
            mean_weight=1.0,
            above_1=0.0,
        )
    )
