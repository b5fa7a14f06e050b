"""Generate latents from noise, with the model's own scheduler and classifier-free guidance on the face."""

from collections.abc import Callable, Mapping
from typing import Any

import torch
from diffusers import CogVideoXDDIMScheduler, CogVideoXDPMScheduler
from torch import Tensor

from faceloom.errors import UserError

DDIM = "CogVideoXDDIMScheduler"
_SCHEDULERS = {DDIM: CogVideoXDDIMScheduler, "CogVideoXDPMScheduler": CogVideoXDPMScheduler}


@torch.no_grad()
def sample(
    model: Callable[..., Tensor],
    schedule_config: Mapping[str, Any],
    reference: Tensor,
    landmarks: Tensor,
    face_tokens: Tensor,
    noise: Tensor,
    steps: int,
    guidance: float = 3.0,
    generator: torch.Generator | None = None,
    on_step: Callable[[int, Tensor], Tensor] | None = None,
) -> Tensor:
    """Denoise ``noise`` into video latents, float32 ``[B, F, 16, h, w]``.

    The guided velocity is null + guidance · (face − null). As in SkyReels-A1's inference code, the null branch gets
    zeros as face tokens, before their projector, but the same landmarks and reference. Both branches go through the
    model as one batch. The scheduler's steps are computed in float32, whatever the model's precision.

    Args:
        model: Takes the arguments of :class:`faceloom.training.networks.model.PortraitModel`, and returns a velocity.
        schedule_config: The model's ``scheduler_config.json``, which is needed because its SNR shift is not the
            scheduler's default. Its ``_class_name`` selects DDIM or DPM-Solver++ (2M, SDE).
        reference: The portrait's scaled latents in frame 0, followed by zeros, ``[B, F, 16, h, w]``. The model gets the
            noisy latents in this dtype.
        landmarks: Scaled latents ``[B, F, 16, h, w]``, or uint8 drawings ``[B, 4F−3, H, W, 3]``, which the model's
            guider then encodes at every step.
        face_tokens: The embedding of the face, ``[B, 729, 1152]``.
        noise: The initial noise, ``[B, F, 16, h, w]``.
        steps: The number of steps, up to the length of the schedule. If it does not divide that length, some steps end
            one timestep away from where the next one begins.
        guidance: The guidance scale. With 1, only the face branch is computed.
        generator: The source of the noise that DPM-Solver++ adds at each step.
        on_step: Called after each step with the number of steps done and the latents. It returns the latents to
            continue with.

    Raises:
        ValueError: If the scheduler adds noise and there is no generator.
        UserError: If the scheduler's class is not supported.
    """
    scheduler = load_scheduler(schedule_config)
    if isinstance(scheduler, CogVideoXDPMScheduler) and generator is None:
        raise ValueError("CogVideoXDPMScheduler adds noise at every step; pass a generator")
    scheduler.set_timesteps(steps, device=noise.device)

    is_guided = guidance != 1
    if is_guided:
        reference = reference.repeat(2, 1, 1, 1, 1)
        landmarks = landmarks.repeat(2, 1, 1, 1, 1)
        face_tokens = torch.cat([torch.zeros_like(face_tokens), face_tokens])
    landmark_argument = {"renders" if landmarks.dtype == torch.uint8 else "landmarks": landmarks}

    latents: Tensor = noise.float() * scheduler.init_noise_sigma

    # DPM-Solver++ is a multistep method, which needs the previous step's timestep and its estimate of the clean
    # latents.
    previous_clean = None
    previous_timestep = None
    for num_done, timestep in enumerate(scheduler.timesteps, start=1):
        noisy = latents.repeat(2, 1, 1, 1, 1) if is_guided else latents
        timesteps = timestep.expand(len(noisy))
        velocity = model(noisy.to(reference.dtype), timesteps, reference, face_tokens, **landmark_argument).float()
        if is_guided:
            null_velocity, face_velocity = velocity.chunk(2)
            velocity = null_velocity + guidance * (face_velocity - null_velocity)
        if num_done == steps:
            # The schedulers step back by 1000 // num_inference_steps, which can stop short of the clean latents. Make
            # the last step so long that it goes past the end of the schedule.
            scheduler.num_inference_steps = 1
        if isinstance(scheduler, CogVideoXDPMScheduler):
            latents, previous_clean = scheduler.step(
                velocity,
                previous_clean,
                int(timestep),
                previous_timestep,
                latents,
                generator=generator,
                return_dict=False,
            )
            previous_timestep = int(timestep)
        else:
            latents = scheduler.step(velocity, int(timestep), latents, return_dict=False)[0]
        if on_step is not None:
            latents = on_step(num_done, latents)
    return latents


def load_scheduler(config: Mapping[str, Any]) -> CogVideoXDDIMScheduler | CogVideoXDPMScheduler:
    """Create the scheduler that a ``scheduler_config.json`` names. Raise :class:`UserError` if its class is unsupported."""
    name = config.get("_class_name")
    if name not in _SCHEDULERS:
        raise UserError(
            f"scheduler_config.json names the scheduler {name}, but only {' and '.join(_SCHEDULERS)} are supported; use the "
            "checkpoint's own file"
        )
    return _SCHEDULERS[name].from_config(dict(config))
