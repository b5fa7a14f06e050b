"""The Muon optimizer for the small stand-in models, which have only minutes on a CPU to learn.

``torch.optim.Muon`` is not used because it refuses convolutions, and computes in bfloat16, which is slow on most CPUs.
"""

from collections.abc import Iterable
from typing import Any

import torch
from torch import Tensor, nn

from faceloom.training.config import OptimizerConfig

_MAX_MUON_ELEMENTS = 2**16
"""The size of the largest weight that Muon trains. Larger ones are left to AdamW."""


class Muon(torch.optim.AdamW):
    """Muon (Jordan et al., 2024) for small matrices and convolutions, combined with AdamW for all other parameters.

    Muon's updates are scaled to the step size of AdamW, so both use one learning rate.
    """

    def __init__(self, parameters: Iterable[nn.Parameter], config: OptimizerConfig) -> None:
        # The learning rate starts at 0, because the caller sets it before every step.
        super().__init__(list(parameters), 0.0, config.betas, config.eps, config.weight_decay, fused=True)

    @torch.no_grad()
    def step(self, closure: Any = None) -> Any:
        """Update all parameters. The gradients of those that Muon trains are set to None, so that AdamW skips them."""
        (group,) = self.param_groups
        learning_rate = group["lr"]
        beta = group["betas"][0]
        for weight in group["params"]:
            if weight.dim() > 1 and weight.numel() <= _MAX_MUON_ELEMENTS and weight.grad is not None:
                # Update the momentum in place, and orthogonalise its Nesterov blend with the gradient. A convolution is
                # flattened to one row per output channel.
                momentum = self.state[weight].setdefault("momentum", torch.zeros_like(weight))
                update = _orthogonalise(weight.grad.lerp(momentum.lerp_(weight.grad, 1 - beta), beta).flatten(1))

                # An orthogonal matrix has a root mean square of 1 / sqrt(its longer side). The step scales that to 0.2,
                # about that of AdamW's updates.
                weight.mul_(1 - learning_rate * group["weight_decay"])
                weight.sub_(update.reshape(weight.shape), alpha=0.2 * learning_rate * max(update.shape) ** 0.5)
                weight.grad = None
        return super().step(closure)


def _orthogonalise(matrix: Tensor) -> Tensor:
    """Approximately orthogonalise a matrix, with Newton-Schulz steps that bring its singular values near 1."""
    # Work on the wide orientation, whose Gram matrix is the smaller one.
    if matrix.shape[0] > matrix.shape[1]:
        return _orthogonalise(matrix.T).T
    matrix = matrix / (matrix.norm() + 1e-12)

    # Each step computes aX + (bG + cG²)X, where G = XXᵀ, with Muon's published coefficients.
    for _ in range(4):
        gram = matrix @ matrix.T
        matrix = torch.addmm(matrix, torch.addmm(gram, gram, gram, beta=-4.775, alpha=2.0315), matrix, beta=3.4445)
    return matrix
