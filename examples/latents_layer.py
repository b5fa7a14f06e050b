"""Latents for Wan 2.1: faceloom add DIR examples/latents_layer.py:Wan."""

import numpy as np
import torch
from diffusers import AutoencoderKLWan

from faceloom import Layer, Window


class Wan(Layer):
    """Stores the mean of the VAE's posterior, normalised as Wan's transformer expects it."""

    model: str = "Wan-AI/Wan2.1-T2V-1.3B-Diffusers"
    """A diffusers model with the subfolder `vae`."""

    arrays = {"latents": ("bfloat16", (16, 13, 60, 90), "normalised latents of Wan 2.1")}
    uses_gpu = True
    memory_gib = 6.0
    window_s = 3600  # The VAE is very slow on a CPU.

    def load(self, device: str) -> AutoencoderKLWan:
        """Load the model, once per worker."""
        return AutoencoderKLWan.from_pretrained(self.model, subfolder="vae").to(device)

    @torch.no_grad()
    def __call__(self, window: Window) -> dict[str, torch.Tensor]:
        """Encode one sample. A short one is padded to 49 frames, as its stored video is."""
        vae = self.loaded
        frames = window.frames(per_s=None)[np.minimum(np.arange(49), window.length - 1)]
        video = torch.from_numpy(frames).to(vae.device).permute(3, 0, 1, 2) / 127.5 - 1
        latents = vae.encode(video[None]).latent_dist.mode()[0].cpu()
        mean = torch.tensor(vae.config.latents_mean).view(-1, 1, 1, 1)
        std = torch.tensor(vae.config.latents_std).view(-1, 1, 1, 1)
        return {"latents": (latents - mean) / std}
