"""When a run validates, and how often that calls the model."""

import math

from faceloom.training.config import StageConfig, ValidationConfig

_EARLY_SHARE = 0.2
_EARLIEST_STEP = 100
_NOISY = 500


def find_first_verdict_step(stage: StageConfig) -> int:
    """The step of the stage from which its input should have an effect."""
    return min(stage.steps, max(_EARLIEST_STEP, round(_EARLY_SHARE * stage.steps)))


def list_validation_steps(config: ValidationConfig, stage: StageConfig, before: int) -> set[int]:
    """The steps of a stage after which the run validates, if it has taken ``before`` steps in earlier stages."""
    first = config.every - before % config.every if before else 0
    return {*range(first, stage.steps, config.every), find_first_verdict_step(stage), stage.steps}


def list_noisy_timesteps(config: ValidationConfig) -> list[int]:
    """Where ratios are measured. With less noise, the model sees the clip, and needs no other input."""
    return [each for each in config.timesteps if each >= _NOISY] or [max(config.timesteps)]


def count_forward_passes(config: ValidationConfig, ranks: int) -> int:
    """The most samples that each rank sends through the model in one validation."""
    per_clip = 3 * len(config.timesteps) + 5 * len(list_noisy_timesteps(config))
    per_video = config.video_steps * (1 if config.guidance == 1 else 2)
    videos = config.videos + bool(config.videos)
    return math.ceil(config.samples / ranks) * per_clip + math.ceil(videos / ranks) * per_video
