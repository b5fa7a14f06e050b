"""An optimizer for stand-in models, which have only minutes to learn.

``torch.optim.Muon`` refuses convolutions, and computes in bfloat16, which is slow on most CPUs.
"""

from collections.abc import Iterable
from typing import Any

import torch
from torch import Tensor, nn

from faceloom.training.config import OptimizerConfig

_MOST_ENTRIES = 2**16


class Muon(torch.optim.AdamW):
    """Muon (Jordan et al., 2024) for small matrices and convolutions, at the step size of AdamW, which trains the rest."""

    def __init__(self, parameters: Iterable[nn.Parameter], config: OptimizerConfig) -> None:
        super().__init__(list(parameters), 0.0, config.betas, config.eps, config.weight_decay, fused=True)

    @torch.no_grad()
    def step(self, closure: Any = None) -> Any:
        """Update all parameters. This uses up the gradients of the matrices."""
        (group,) = self.param_groups
        rate = group["lr"]
        beta = group["betas"][0]
        for weight in group["params"]:
            if weight.dim() > 1 and weight.numel() <= _MOST_ENTRIES and weight.grad is not None:
                momentum = self.state[weight].setdefault("momentum", torch.zeros_like(weight))
                update = _orthogonalise(weight.grad.lerp(momentum.lerp_(weight.grad, 1 - beta), beta).flatten(1))
                weight.mul_(1 - rate * group["weight_decay"])
                weight.sub_(update.reshape(weight.shape), alpha=0.2 * rate * max(update.shape) ** 0.5)
                weight.grad = None
        return super().step(closure)


def _orthogonalise(matrix: Tensor) -> Tensor:
    """Newton-Schulz steps that bring the singular values near 1."""
    if matrix.shape[0] > matrix.shape[1]:
        return _orthogonalise(matrix.T).T
    matrix = matrix / (matrix.norm() + 1e-12)
    for _ in range(4):
        gram = matrix @ matrix.T
        matrix = torch.addmm(matrix, torch.addmm(gram, gram, gram, beta=-4.775, alpha=2.0315), matrix, beta=3.4445)
    return matrix
