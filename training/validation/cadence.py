"""Decide at which steps a run validates, and count the forward passes that a validation takes."""

import math

from faceloom.splits.people_needed import MIN_HELD_OUT_PEOPLE
from faceloom.training.config import StageConfig, ValidationConfig

_FIRST_VERDICT_FRACTION = 0.2
"""The fraction of a stage's steps after which its first verdict is due."""
_EARLIEST_STEP = 100
"""The earliest step of a first verdict, unless the stage is shorter."""
_MIN_NOISY_TIMESTEP = 500


def find_first_verdict_step(stage: StageConfig) -> int:
    """Return the step within a stage from which the inputs that it trains should have an effect."""
    return min(stage.steps, max(_EARLIEST_STEP, round(_FIRST_VERDICT_FRACTION * stage.steps)))


def list_validation_steps(config: ValidationConfig, stage: StageConfig, num_earlier_steps: int) -> set[int]:
    """Return the step counts within a stage at which the run validates.

    These are the regular intervals, counted from the start of the run, the step of the first verdict, and the stage's
    end.
    """
    # The first stage also validates before its first step. A later one does not, because the previous stage has just
    # ended with a validation.
    first_step = config.every - num_earlier_steps % config.every if num_earlier_steps else 0
    return {*range(first_step, stage.steps, config.every), find_first_verdict_step(stage), stage.steps}


def list_noisy_timesteps(config: ValidationConfig) -> list[int]:
    """Return the timesteps at which the use of inputs is measured: the configured ones from 500 on, or else the highest.

    With less noise, the model can see the video itself, and needs no other input.
    """
    return [timestep for timestep in config.timesteps if timestep >= _MIN_NOISY_TIMESTEP] or [max(config.timesteps)]


def count_verdict_samples(config: ValidationConfig) -> int:
    """Return the largest number of samples on which the use of the inputs is measured."""
    return max(config.samples, MIN_HELD_OUT_PEOPLE)


def count_forward_passes(config: ValidationConfig, ranks: int) -> int:
    """Return the largest number of samples that each rank sends through the model in one validation."""
    # The loss takes three passes per timestep: with the sample's own inputs, with other landmarks, and with another
    # face. The verdict takes five per noisy timestep: with the sample's own inputs, with a motionless head, with
    # motionless lips, and, without the reference image, with its own face and another one.
    loss_passes = math.ceil(config.samples / ranks) * 3 * len(config.timesteps)
    verdict_passes = math.ceil(count_verdict_samples(config) / ranks) * 5 * len(list_noisy_timesteps(config))

    # Classifier-free guidance doubles the samples of each denoising step.
    passes_per_video = config.video_steps * (1 if config.guidance == 1 else 2)

    # One extra video is driven by another person.
    num_videos = config.videos + bool(config.videos)
    return loss_passes + verdict_passes + math.ceil(num_videos / ranks) * passes_per_video
