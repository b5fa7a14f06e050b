"""Access parameters and optimizer state under the names of the bare model, whatever wrappers it is in."""

from collections.abc import Set as AbstractSet

import torch
from torch import Tensor, nn

_WRAPPER_NAMES = {"module", "_orig_mod", "_checkpoint_wrapped_module"}
"""The components that DDP, ``torch.compile`` and activation checkpointing insert into parameter names."""


def trainable_state(model: nn.Module, names: AbstractSet[str]) -> dict[str, Tensor]:
    """Return the parameters with the given unwrapped names (see :func:`parameter_name`), for saving and loading.

    The tensors share memory with the parameters or their shards, so loading into them changes the model.

    Raises:
        KeyError: If the model has no parameter of one of the names.
    """
    state = {}
    for wrapped_name, parameter in model.named_parameters():
        if (name := parameter_name(wrapped_name)) in names:
            state[name] = parameter.data
    if missing_names := sorted(set(names) - state.keys()):
        raise KeyError(f"the model has no parameters {missing_names}")
    return state


def optimizer_state(model: nn.Module, optimizer: torch.optim.Optimizer) -> dict[str, dict[str, Tensor]]:
    """Return the optimizer's state tensors by parameter name, for saving and loading.

    Learning rates are not included, because they come from the configuration. If the optimizer has not taken a step
    yet, its state is first created, with the zeros that Adam starts from.

    Args:
        optimizer: It must have been created from the current parameters of ``model``.
    """
    names = {parameter: parameter_name(name) for name, parameter in model.named_parameters()}
    parameters = [parameter for group in optimizer.param_groups for parameter in group["params"]]
    if not optimizer.state:
        _init_optimizer_state(optimizer, parameters)
    return {
        names[parameter]: {key: value for key, value in optimizer.state[parameter].items() if isinstance(value, Tensor)}
        for parameter in parameters
    }


def parameter_name(wrapped: str) -> str:
    """Return a parameter's name in the bare model, without what DDP, ``torch.compile`` and checkpoint wrappers add to it."""
    return ".".join(component for component in wrapped.split(".") if component not in _WRAPPER_NAMES)


def _init_optimizer_state(optimizer: torch.optim.Optimizer, parameters: list[nn.Parameter]) -> None:
    """Create the optimizer's state and fill it with zeros, without changing the parameters or their gradients."""
    # Only a step creates the state, so take one with zero gradients and a learning rate of 0.
    rates = [group["lr"] for group in optimizer.param_groups]
    gradients = [parameter.grad for parameter in parameters]
    for parameter in parameters:
        parameter.grad = torch.zeros_like(parameter)
    for group in optimizer.param_groups:
        group["lr"] = 0.0
    optimizer.step()

    # Remove the traces of that step, including the step count.
    for group, rate in zip(optimizer.param_groups, rates, strict=True):
        group["lr"] = rate
    for parameter, gradient in zip(parameters, gradients, strict=True):
        parameter.grad = gradient
        for value in optimizer.state[parameter].values():
            if isinstance(value, Tensor):
                value.zero_()
