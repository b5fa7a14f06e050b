"""The choices that make a step faster. Each is timed on one sample, and must give what a plain step gives."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

from bench.training.gpu_paths.finding import Finding, compare, measure, share_of_peak
from bench.training.gpu_paths.sizes import SIZES
from bench.training.gpu_paths.stages import batches, settings, stage_of, step_anew
from bench.training.gpu_paths.vae import save_vae
from faceloom.training.config import TrainConfig
from faceloom.training.distributed.parallel import finish, start
from faceloom.training.estimates.activations import choose_activations
from faceloom.training.estimates.plan import plan
from faceloom.training.stage import Stage, StepResult


@dataclass(frozen=True)
class _Choice:
    """What differs from a plain step of the first stage of the packaged ``config``."""

    config: str = "skyreels_a1"
    checkpointing: bool | str = True
    compile: bool = False
    knows_clip: bool = False


_CHOICES = {
    "true": _Choice(),
    "selective": _Choice(checkpointing="selective"),
    "auto": _Choice(checkpointing="auto"),
    "compile": _Choice(checkpointing="auto", compile=True),
    "new": _Choice("lora"),
    "known": _Choice("lora", knows_clip=True),
}


def attempt(found: Finding, device: str, name: str) -> None:
    """Take steps with the choice ``name``. The last one's loss and gradient are compared with those of a plain step."""
    size, choice = SIZES[found.size], _CHOICES[name]
    with tempfile.TemporaryDirectory() as folder:
        plain = _stop_learning(settings(choice.config, size, save_vae(Path(folder), size, device)))
        # For a CPU, compiling takes minutes.
        changes = {"activation_checkpointing": choice.checkpointing, "compile": choice.compile and device == "cuda"}
        config = plain.model_copy(update={"parallel": plain.parallel.model_copy(update=changes)})
        source, step = batches(config, 0, size.grid), Stage.step if choice.knows_clip else step_anew
        results: list[StepResult] = []
        world = start(config.parallel)
        try:
            expected = stage_of(plain, 0, size.grid, world).step(source, 0)
            chosen = choose_activations(config, 0, world)
            stage = stage_of(config, 0, size.grid, world, None if chosen is None else chosen.planned.kept)
            measure(found, device, lambda: results.append(step(stage, source, 0)))
        finally:
            finish()
        if size.grid == config.data.grid:  # the plan is for whole pictures
            planned = plan(config).stages[0] if chosen is None else chosen.planned
            found.estimated_gib = planned.memory_total / 2**30
            assert found.seconds
            if not choice.knows_clip:  # the plan counts the guider's operations
                found.mfu = share_of_peak(planned.sample_flops, found.seconds, device)
    compare(found, "plain step", *([*result.losses, result.grad_norm] for result in (results[-1], expected)))


def _stop_learning(config: TrainConfig) -> TrainConfig:
    """Only the first stage, with a rate of 0, so that all steps on one sample have the same result."""
    return config.model_copy(update={"stages": (config.stages[0].model_copy(update={"lr": 0.0}),)})
