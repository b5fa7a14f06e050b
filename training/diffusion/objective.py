"""The training loss: the weighted squared error of the predicted velocity, in float32 (SkyReels-A1 Eq. 8).

diffusers' CogVideoX scripts instead weight the squared error of the predicted clean latents by 1/(1 − ᾱ). The
velocity's error is the same number, but needs no division by values near 0.
"""

from torch import Tensor


def velocity_loss(prediction: Tensor, target: Tensor, weight: Tensor) -> Tensor:
    """Return each sample's loss, float32 ``[B]``: the mean over all its elements of weight · (prediction − target)².

    If all weights are 1, this is the plain mean squared error.

    Args:
        prediction: The predicted velocity, ``[B, F, C, h, w]`` of any dtype.
        target: The true velocity, in the same shape.
        weight: The weight of each latent position, float32 ``[B, F, h, w]``.
    """
    error = prediction.float() - target.float()
    return (error.square().mean(dim=2) * weight).mean(dim=(1, 2, 3))
