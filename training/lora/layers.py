"""Insert PEFT's LoRA adapters into the transformer, and merge trained adapters into its weights."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

import peft
import torch
from peft.tuners.lora import LoraLayer
from torch import Tensor, nn

from faceloom.errors import UserError
from faceloom.training.config import LoraConfig, StageConfig
from faceloom.training.networks.convert import check_fit
from faceloom.training.networks.model import PortraitModel

_ADAPTER_NAME_MARKER = ".lora_"
"""What PEFT puts into the name of each parameter that it adds."""


def make_peft_kwargs(config: LoraConfig) -> dict[str, Any]:
    """Return the arguments for ``peft.LoraConfig``, limited to those that every version of PEFT knows."""
    return {"r": config.rank, "lora_alpha": config.alpha or config.rank, "target_modules": list(config.targets)}


def make_peft_config(config: LoraConfig) -> peft.LoraConfig:
    """Convert ``config`` to PEFT's class. It has no dropout, whose random numbers would keep a run from resuming exactly."""
    return peft.LoraConfig(**make_peft_kwargs(config))


def add_adapter(model: PortraitModel, config: LoraConfig, seed: int) -> PortraitModel:
    """Add a LoRA adapter that has no effect yet to a model on the CPU or on ``meta``, and return the model.

    Nothing is added if ``config.rank`` is 0. Otherwise a target layer ``X`` gets the parameters ``X.base_layer.*``,
    ``X.lora_A.default.weight`` and ``X.lora_B.default.weight``. The same seed gives the same bits in every process.

    Raises:
        UserError: If a target does not name layers that can be adapted.
    """
    if config.rank:
        for module in _inject_adapter(model.transformer, config, seed).modules():
            if isinstance(module, LoraLayer):
                # PEFT would copy each input to the adapter's float32, and autocast would copy it back.
                module.cast_input_dtype_enabled = False
    return model


def merge_adapter(model: PortraitModel, config: LoraConfig, weights: Mapping[str, Tensor], source: str) -> None:
    """Merge a trained adapter into the weights of a model, which has no adapter layers before or after.

    Args:
        weights: The adapter's parameters, with the names that :func:`add_adapter` gives them.
        source: Where the weights come from, for the error message.

    Raises:
        UserError: If the names and shapes of the weights are not exactly those that ``config`` implies.
    """
    tuner = _inject_adapter(model.transformer, config, seed=0)
    expected = {
        name: tuple(parameter.shape) for name, parameter in model.named_parameters() if _ADAPTER_NAME_MARKER in name
    }
    check_fit(source, {name: tuple(weight.shape) for name, weight in weights.items()}, expected)
    model.load_state_dict(weights, strict=False)
    tuner.merge_and_unload()


def check_trainable(stage: StageConfig, names: Sequence[str]) -> None:
    """Raise :class:`UserError` unless a training stage trains the whole adapter and nothing else.

    Args:
        names: The names of the model's parameters.
    """
    for name in names:
        if stage.trains(name) != (_ADAPTER_NAME_MARKER in name):
            raise UserError(
                f"stage {stage.name} {'trains' if stage.trains(name) else 'does not train'} {name}, but with lora.rank a "
                r"stage must train the whole adapter and nothing else; set its trainable to ['.*\.lora_'], and choose "
                "layers in lora.targets"
            )


def _inject_adapter(transformer: nn.Module, config: LoraConfig, seed: int) -> peft.LoraModel:
    """Insert LoRA layers into the transformer in place, with a seeded initialisation, and return PEFT's wrapper."""
    _check_targets(transformer, config.targets)
    with torch.random.fork_rng(devices=[]), next(transformer.parameters()).device:
        torch.manual_seed(seed)
        return peft.LoraModel(transformer, make_peft_config(config), "default")


def _check_targets(transformer: nn.Module, targets: Sequence[str]) -> None:
    """Raise :class:`UserError` unless each target matches at least one module, and only linear or 2D convolution layers.

    PEFT itself ignores a misspelt target as long as another one matches.
    """
    adaptable_by_name = {
        name: isinstance(module, nn.Linear | nn.Conv2d) for name, module in transformer.named_modules()
    }
    for target in targets:
        matches = [
            is_adaptable for name, is_adaptable in adaptable_by_name.items() if f".{name}".endswith(f".{target}")
        ]
        if not matches or not all(matches):
            adaptable_names = {
                re.sub(r"transformer_blocks\.\d+\.", "", name)
                for name, is_adaptable in adaptable_by_name.items()
                if is_adaptable
            }
            raise UserError(
                f"lora.targets: {target!r} does not match any layer that can be adapted; "
                f"the valid suffixes are: {', '.join(sorted(adaptable_names))}"
            )
