"""Tie neighbouring windows together during denoising, so that both generate their shared frames alike.

A long video is generated in overlapping windows (see :mod:`faceloom.animation.windows`). The last latents of each
window are saved after every step, and the next window blends its first latents with them. The seam mode ``faded``
blends after every step, and ``release`` does it as SkyReels-A1's published inference code does.

A window's ``shared_latents`` is the number of latent frames that it shares with the end of the previous window, at most
``MAX_LATENTS``. They begin at its latent ``first_shared``, which is 1 if latent 0 holds the portrait, and otherwise 0.
"""

import torch
from torch import Tensor

from faceloom.animation.windows import MAX_LATENTS, Seams, Window


class WindowLinks:
    """Carries noise and latents from each window over to the next one. All latents are ``[1, F, 16, h, w]``.

    Call :meth:`begin` at the start of each window, and :meth:`after_step` after each of its denoising steps.
    """

    def __init__(self, seams: Seams, steps: int) -> None:
        self._seams = seams
        self._steps = steps
        self._before: list[Tensor] = []
        """The saved latents of the previous window, in the form of ``_trajectory``. It is empty during the first window."""
        self._trajectory: list[Tensor] = []
        """The last latent frames of the current window: first in its initial noise, and then after each step."""

    def begin(self, window: Window, noise: Tensor) -> Tensor:
        """Start a new window, and return its initial noise.

        With ``faded`` seams, the latents that it shares with the previous window get that window's noise. Otherwise
        ``noise`` is returned unchanged.
        """
        self._window = window
        self._before = self._trajectory
        self._trajectory = []
        if self._before and window.shared_latents and self._seams == "faded":
            noise = noise.clone()
            first_shared = window.first_shared
            num_shared = window.shared_latents
            noise[:, first_shared : first_shared + num_shared] = self._before[0][:, -num_shared:]
        self._trajectory.append(noise[:, -MAX_LATENTS:])
        return noise

    def after_step(self, latents: Tensor) -> Tensor:
        """Save the latents after a denoising step, and return those to continue with.

        The shared latents fade from the previous window's values into this window's. With ``release`` seams, this
        happens only between 30% and 80% of the steps. Latent 0 is left alone, because it encodes one frame, while its
        counterpart in the previous window encodes four.
        """
        self._trajectory.append(latents[:, -MAX_LATENTS:])
        step = len(self._trajectory) - 1
        shared_stop = self._window.first_shared + self._window.shared_latents

        # There is nothing to blend in the first window, or if no latent after latent 0 is shared.
        if not self._before or shared_stop < 2:
            return latents
        if self._seams == "faded":
            previous_latents = self._before[step]
            weight = torch.linspace(0, 1, shared_stop + 1)[1:-1]
        elif 3 * self._steps < 10 * step < 8 * self._steps:
            # The release blends with the latents that the previous window had after the next step, instead of this one.
            # Its weights start at 0, so latent 1 is copied from the previous window.
            previous_latents = self._before[step + 1]
            weight = torch.linspace(0, 1, shared_stop)[:-1]
        else:
            return latents

        # Latents 1 to ``shared_stop - 1`` correspond to the last ``shared_stop - 1`` latents of the previous window.
        # ``weight`` is how much each of them takes from this window.
        blended_latents = latents.clone()
        weight = weight[:, None, None, None].to(latents.device)
        blended_latents[:, 1:shared_stop] = torch.lerp(
            previous_latents[:, 1 - shared_stop :], latents[:, 1:shared_stop], weight
        )
        return blended_latents
