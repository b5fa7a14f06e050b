"""A moving average of the trained parameters, for validation and export."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import torch
from torch import Tensor, nn
from torch.distributed.fsdp import FSDPModule
from torch.distributed.tensor import DTensor


class Ema:
    """Exponential moving average in float32 of ``parameters``, which are plain or sharded tensors (DTensor).

    After update n, counted from 0, the average is d · average + (1 − d) · parameter with d = min(decay, (1 + n) / (10 + n)).
    Without this warm-up, which is that of TensorFlow's ``ExponentialMovingAverage``, the average of a short run would still
    be close to its first weights. Sharded parameters have sharded averages, so no rank holds more than its shard, and ranks
    do not communicate. Raises ``ValueError`` for parameters that are not float32: rounding may have lost their steps.
    """

    def __init__(self, parameters: Mapping[str, Tensor], decay: float) -> None:
        for name, parameter in parameters.items():
            if parameter.dtype != torch.float32:
                raise ValueError(f"only float32 parameters can be averaged, but {name} is {parameter.dtype}")
        self._parameters = dict(parameters)
        self._decay = decay
        self._updates = 0
        self.average = {name: parameter.detach().clone() for name, parameter in parameters.items()}
        """By parameter name, sharded like the parameters."""

    @property
    def updates(self) -> int:
        """Number of updates so far; must be saved in a checkpoint together with :attr:`average`."""
        return self._updates

    @torch.no_grad()
    def update(self) -> None:
        """Update the average after an optimizer step."""
        decay = min(self._decay, (1 + self._updates) / (10 + self._updates))
        averages = [_local(average) for average in self.average.values()]
        torch._foreach_lerp_(averages, [_local(p) for p in self._parameters.values()], 1 - decay)
        self._updates += 1

    def resume(self, updates: int) -> None:
        """Continue after ``updates`` updates. :attr:`average` must have been loaded in place before."""
        self._updates = updates

    @contextmanager
    def swapped(self, model: nn.Module) -> Iterator[None]:
        """Give ``model`` the averages as parameters in this context. Its own are restored at the end, even after an error."""
        self._exchange(model)
        try:
            yield
        finally:
            self._exchange(model)

    @torch.no_grad()
    def _exchange(self, model: nn.Module) -> None:
        # In place and one by one, because FSDP keeps views of a parameter's storage, and a second copy of all may not fit.
        for name, parameter in self._parameters.items():
            mine = _local(self.average[name])
            theirs = _local(parameter)
            kept = theirs.clone()
            theirs.copy_(mine)
            mine.copy_(kept)
        reshard(model)


def reshard(model: nn.Module) -> None:
    """Make FSDP discard the parameters that it has gathered.

    After a forward pass without a backward pass, it keeps those of the root. The model then has whole parameters instead of
    sharded ones, and keeps using their values when the sharded ones change.
    """
    for module in model.modules():
        if isinstance(module, FSDPModule):
            module.reshard()


def _local(tensor: Tensor) -> Tensor:
    """Part of a sharded tensor that this rank holds, or all of another tensor. Shares its memory."""
    return tensor.to_local() if isinstance(tensor, DTensor) else tensor.detach()
