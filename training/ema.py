"""An exponential moving average (EMA) of the trained parameters, for validation and export."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import torch
from torch import Tensor, nn
from torch.distributed.fsdp import FSDPModule
from torch.distributed.tensor import DTensor


class Ema:
    """An exponential moving average in float32 of plain or sharded (DTensor) parameters.

    Update n, counted from 0, sets the average to d · average + (1 − d) · parameter, with d = min(decay, (1 + n) / (10 +
    n)). This warm-up is that of TensorFlow's ``ExponentialMovingAverage``. Without it, the average of a short run would
    stay close to the initial weights.

    Sharded parameters have sharded averages, so no rank holds more than its shard, and the ranks do not communicate.

    Raises:
        ValueError: If a parameter is not float32, because rounding may then have lost its updates.
    """

    def __init__(self, parameters: Mapping[str, Tensor], decay: float) -> None:
        for name, parameter in parameters.items():
            if parameter.dtype != torch.float32:
                raise ValueError(f"only float32 parameters can be averaged, but {name} is {parameter.dtype}")
        self._parameters = dict(parameters)
        self._decay = decay
        self._num_updates = 0
        self.average = {name: parameter.detach().clone() for name, parameter in parameters.items()}
        """The averages by parameter name, sharded like the parameters."""

    @property
    def updates(self) -> int:
        """The number of updates so far. A checkpoint must save it together with :attr:`average`."""
        return self._num_updates

    @torch.no_grad()
    def update(self) -> None:
        """Update the average after an optimizer step."""
        decay = min(self._decay, (1 + self._num_updates) / (10 + self._num_updates))
        averages = [_get_local_shard(average) for average in self.average.values()]
        torch._foreach_lerp_(
            averages, [_get_local_shard(parameter) for parameter in self._parameters.values()], 1 - decay
        )
        self._num_updates += 1

    def resume(self, updates: int) -> None:
        """Restore the number of updates from a checkpoint. The caller must already have loaded :attr:`average` in place."""
        self._num_updates = updates

    @contextmanager
    def swapped(self, model: nn.Module) -> Iterator[None]:
        """Replace the model's parameters with their averages inside this context, and restore them even after an error."""
        self._swap_with_parameters(model)
        try:
            yield
        finally:
            self._swap_with_parameters(model)

    @torch.no_grad()
    def _swap_with_parameters(self, model: nn.Module) -> None:
        """Exchange the values of the averages and the parameters."""
        # Swap in place, because FSDP keeps views of a parameter's storage. Swap one tensor at a time, because a second
        # copy of all parameters may not fit into memory.
        for name, parameter in self._parameters.items():
            local_average = _get_local_shard(self.average[name])
            local_parameter = _get_local_shard(parameter)
            parameter_copy = local_parameter.clone()
            local_parameter.copy_(local_average)
            local_average.copy_(parameter_copy)
        reshard(model)


def reshard(model: nn.Module) -> None:
    """Make FSDP discard the full parameters that it has gathered.

    After a forward pass without a backward pass, FSDP keeps the root module's parameters gathered. The model then
    exposes these instead of the shards, and keeps using their old values when the shards change.
    """
    for module in model.modules():
        if isinstance(module, FSDPModule):
            module.reshard()


def _get_local_shard(tensor: Tensor) -> Tensor:
    """Return this rank's shard of a DTensor, or all of a plain tensor. The result shares the tensor's memory."""
    return tensor.to_local() if isinstance(tensor, DTensor) else tensor.detach()
