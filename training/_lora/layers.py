"""Puts PEFT's adapters into the transformer, and merges them into its weights."""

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

_ADAPTER = ".lora_"
"""What PEFT puts into the name of each parameter that it adds."""


def make_peft_kwargs(config: LoraConfig) -> dict[str, Any]:
    """The arguments of :func:`make_peft_config`, which every version of PEFT knows."""
    return {"r": config.rank, "lora_alpha": config.alpha or config.rank, "target_modules": list(config.targets)}


def make_peft_config(config: LoraConfig) -> peft.LoraConfig:
    """``config`` as PEFT takes it. There is no dropout, whose random numbers would keep a run from resuming exactly."""
    return peft.LoraConfig(**make_peft_kwargs(config))


def add_adapter(model: PortraitModel, config: LoraConfig, seed: int) -> PortraitModel:
    """Give ``model``, on the CPU or on ``meta``, an adapter that has no effect yet, and return it. Rank 0 adds none.

    A target ``X`` then has the parameters ``X.base_layer.*``, ``X.lora_A.default.weight`` and ``X.lora_B.default.weight``.
    The same ``seed`` gives the same bits in every process. Raises :class:`UserError` for a target that names no layer.
    """
    if config.rank:
        for module in _inject(model.transformer, config, seed).modules():
            if isinstance(module, LoraLayer):
                # PEFT would copy each input to the adapter's float32, and autocast would copy it back.
                module.cast_input_dtype_enabled = False
    return model


def merge_adapter(model: PortraitModel, config: LoraConfig, weights: Mapping[str, Tensor], source: str) -> None:
    """Add a trained adapter to the weights of ``model``, which has no adapter before or after.

    ``weights`` are named as :func:`add_adapter` names them. Raises :class:`UserError` that names their ``source`` unless they
    are exactly those of ``config``.
    """
    tuner = _inject(model.transformer, config, seed=0)
    expected = {name: tuple(parameter.shape) for name, parameter in model.named_parameters() if _ADAPTER in name}
    check_fit(source, {name: tuple(weight.shape) for name, weight in weights.items()}, expected)
    model.load_state_dict(weights, strict=False)
    tuner.merge_and_unload()


def check_trainable(stage: StageConfig, names: Sequence[str]) -> None:
    """Raise :class:`UserError` unless, of the parameters ``names``, ``stage`` trains the whole adapter and nothing else."""
    for name in names:
        if stage.trains(name) != (_ADAPTER in name):
            raise UserError(
                f"stage {stage.name} {'trains' if stage.trains(name) else 'leaves out'} {name}, but with lora.rank a stage "
                r"trains the adapter, whole and alone; set its trainable to ['.*\.lora_'], and choose layers in lora.targets"
            )


def _inject(transformer: nn.Module, config: LoraConfig, seed: int) -> peft.LoraModel:
    _check_targets(transformer, config.targets)
    with torch.random.fork_rng(devices=[]), next(transformer.parameters()).device:
        torch.manual_seed(seed)
        return peft.LoraModel(transformer, make_peft_config(config), "default")


def _check_targets(transformer: nn.Module, targets: Sequence[str]) -> None:
    """PEFT ignores a misspelt target as long as another one matches."""
    adaptable = {name: isinstance(module, nn.Linear | nn.Conv2d) for name, module in transformer.named_modules()}
    for target in targets:
        matches = [fits for name, fits in adaptable.items() if f".{name}".endswith(f".{target}")]
        if not matches or not all(matches):
            known = {re.sub(r"transformer_blocks\.\d+\.", "", name) for name, fits in adaptable.items() if fits}
            raise UserError(
                f"lora.targets: {target!r} does not name layers that can be adapted; those end in: {', '.join(sorted(known))}"
            )
