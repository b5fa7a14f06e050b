"""An adapter that is trained on the device in float32, and merged on the CPU as ``export`` and ``animate`` do it."""

import tempfile
from pathlib import Path

import torch

from bench.training.gpu_paths.finding import Finding, compare, measure
from bench.training.gpu_paths.sizes import SIZES, SMALL_GRID
from bench.training.gpu_paths.stages import batches, model_of, settings, stage_of
from bench.training.gpu_paths.vae import save_vae
from faceloom.training.diffusion.conditioning import model_inputs
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.distributed.parallel import finish, start
from faceloom.training.lora.layers import merge_adapter
from faceloom.training.networks.model import load_schedule_config


def attempt(found: Finding, device: str, _argument: str) -> None:
    """Take steps on one sample with a small grid. Merging must change the prediction as the adapter does."""
    size = SIZES[found.size]
    with tempfile.TemporaryDirectory() as folder:
        config = settings("lora", size, save_vae(Path(folder), size, device)).model_copy(update={"dtype": "fp32"})
        model, source, losses = model_of(config, 0, SMALL_GRID), batches(config, 0, SMALL_GRID), []
        world = start(config.parallel)
        try:
            stage = stage_of(config, 0, SMALL_GRID, world)
            measure(found, device, lambda: losses.extend(stage.step(source, stage.config.warmup_steps).losses))
        finally:
            finish()
    if not losses[-1] < losses[0]:
        raise ArithmeticError(f"the loss did not fall: {losses}")
    after = {name.replace(".base_layer", ""): each.cpu() for name, each in stage.model.state_dict().items()}
    if changed := [name for name, before in model.state_dict().items() if not before.equal(after[name])]:
        raise ArithmeticError(f"training the adapter changed {changed[0]}")

    schedule = NoiseSchedule(load_schedule_config(config.model), world.device)
    inputs = model_inputs(next(source).to(world.device), schedule, None, torch.float32).arguments
    with torch.no_grad():
        plain, adapted = model.to(world.device)(**inputs), stage.model(**inputs)
        merge_adapter(model.cpu(), config.lora, {name: after[name] for name in stage.trained}, "in memory")
        merged = model.to(world.device)(**inputs)
    compare(found, "adapter", (merged - plain).cpu(), (adapted - plain).cpu())
