"""Ties neighbouring windows together while they are denoised, so that both make the frames that they share alike."""

import torch
from torch import Tensor

from faceloom.animation.windows import MOST_LATENTS, Seams, Window


class Ties:
    """What each window takes over from the one before it. Latents are [1, F, 16, h, w]."""

    def __init__(self, seams: Seams, steps: int) -> None:
        self._seams = seams
        self._steps = steps
        self._before: list[Tensor] = []
        self._path: list[Tensor] = []  # the last latents of this window: its noise, then those after each step

    def begin(self, window: Window, noise: Tensor) -> Tensor:
        """The noise of ``window``. Latents shared with the window before keep theirs, but not with seams of the release."""
        self._window = window
        self._before = self._path
        self._path = []
        if self._before and window.shared_latents and self._seams == "faded":
            noise = noise.clone()
            first = window.first_shared
            shared = window.shared_latents
            noise[:, first : first + shared] = self._before[0][:, -shared:]
        self._path.append(noise[:, -MOST_LATENTS:])
        return noise

    def after_step(self, latents: Tensor) -> Tensor:
        """The latents to continue with: those that both windows share fade from the one into the other.

        Latent 0 is left alone, because it stands for one picture, and its counterpart for four.
        """
        self._path.append(latents[:, -MOST_LATENTS:])
        step = len(self._path) - 1
        end = self._window.first_shared + self._window.shared_latents
        if not self._before or end < 2:
            return latents
        if self._seams == "faded":
            earlier = self._before[step]
            weight = torch.linspace(0, 1, end + 1)[1:-1]
        elif 3 * self._steps < 10 * step < 8 * self._steps:
            # The release fades from latents that are one step ahead, and the first of them is taken over as it is.
            earlier = self._before[step + 1]
            weight = torch.linspace(0, 1, end)[:-1]
        else:
            return latents
        tied = latents.clone()
        weight = weight[:, None, None, None].to(latents.device)
        tied[:, 1:end] = torch.lerp(earlier[:, 1 - end :], latents[:, 1:end], weight)
        return tied
