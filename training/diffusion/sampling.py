"""Generates latents from noise, with the checkpoint's scheduler and classifier-free guidance of the face."""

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
    """Latents float32 [B, F, 16, h, w] that ``model`` generates from ``noise`` in ``steps`` steps.

    ``model`` takes the arguments of :class:`faceloom.training.networks.model.PortraitModel` and returns a velocity.
    ``reference`` and ``landmarks`` are scaled latents [B, F, 16, h, w]. ``landmarks`` may also be drawings, uint8
    [B, 4F−3, H, W, 3], which the model's guider then encodes at every step. ``face_tokens`` are [B, 729, 1152], and ``noise``
    is [B, F, 16, h, w]. The model gets noisy latents in the dtype of ``reference``.

    ``schedule_config`` is the checkpoint's ``scheduler_config.json``, because its SNR shift is not the class's default. Its
    ``_class_name`` says whether the steps are those of DDIM or of DPM-Solver++ (2M, SDE), which add noise from ``generator``.
    ``on_step`` gets the number of steps done and the latents, and returns the latents to continue with.

    The velocity is null + guidance · (face − null). The null branch gets zeros as face tokens, before the projector, and the
    same landmarks and reference, as in SkyReels-A1's inference code. Both branches go through the model as one batch. With
    ``guidance`` 1, only the face branch is computed. All steps are taken in float32, whatever the model computes in.

    ``steps`` may be any number up to the length of the schedule. If it does not divide the length, some steps end one
    timestep beside the one that the next begins with. Raises ``ValueError`` if a scheduler that adds noise gets no
    ``generator``. Raises :class:`UserError` for a scheduler of another class.
    """
    scheduler = load_scheduler(schedule_config)
    if isinstance(scheduler, CogVideoXDPMScheduler) and generator is None:
        raise ValueError("CogVideoXDPMScheduler adds noise at every step; give a generator")
    scheduler.set_timesteps(steps, device=noise.device)
    guided = guidance != 1
    if guided:
        reference = reference.repeat(2, 1, 1, 1, 1)
        landmarks = landmarks.repeat(2, 1, 1, 1, 1)
        face_tokens = torch.cat([torch.zeros_like(face_tokens), face_tokens])
    motion = {"renders" if landmarks.dtype == torch.uint8 else "landmarks": landmarks}
    latents: Tensor = noise.float() * scheduler.init_noise_sigma
    clean_before = None
    timestep_before = None
    for done, timestep in enumerate(scheduler.timesteps, start=1):
        noisy = latents.repeat(2, 1, 1, 1, 1) if guided else latents
        timesteps = timestep.expand(len(noisy))
        velocity = model(noisy.to(reference.dtype), timesteps, reference, face_tokens, **motion).float()
        if guided:
            null, face = velocity.chunk(2)
            velocity = null + guidance * (face - null)
        if done == steps:
            # The schedulers step by 1000 // num_inference_steps, which can end before the noise does. This goes past the end.
            scheduler.num_inference_steps = 1
        if isinstance(scheduler, CogVideoXDPMScheduler):
            latents, clean_before = scheduler.step(
                velocity, clean_before, int(timestep), timestep_before, latents, generator=generator, return_dict=False
            )
            timestep_before = int(timestep)
        else:
            latents = scheduler.step(velocity, int(timestep), latents, return_dict=False)[0]
        if on_step is not None:
            latents = on_step(done, latents)
    return latents


def load_scheduler(config: Mapping[str, Any]) -> CogVideoXDDIMScheduler | CogVideoXDPMScheduler:
    """The scheduler that a ``scheduler_config.json`` names. Raises :class:`UserError` if its class is not supported."""
    name = config.get("_class_name")
    if name not in _SCHEDULERS:
        raise UserError(
            f"scheduler_config.json names the scheduler {name}, but only {' and '.join(_SCHEDULERS)} are supported; use the "
            "checkpoint's own file"
        )
    return _SCHEDULERS[name].from_config(dict(config))
