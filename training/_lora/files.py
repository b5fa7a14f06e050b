"""An adapter as a folder, in the formats in which PEFT and diffusers load it onto the transformer."""

from collections.abc import Mapping
from pathlib import Path

from diffusers.loaders.lora_pipeline import CogVideoXLoraLoaderMixin
from safetensors import SafetensorError
from safetensors.torch import load_file, save_file
from torch import Tensor

from faceloom.errors import UserError
from faceloom.training._lora.layers import make_peft_config, make_peft_kwargs
from faceloom.training.config import LoraConfig

_WEIGHTS = "adapter_model.safetensors"
_IN_MODEL = ("transformer.", ".default.weight")
_IN_TRANSFORMER = ("", ".weight")
_IN_FILE = ("base_model.model.", ".weight")
"""What comes before and after the name of a layer's ``lora_A`` or ``lora_B``."""


def write_adapter(folder: Path, config: LoraConfig, weights: Mapping[str, Tensor]) -> None:
    """Write ``adapter_config.json``, and ``weights``, which are named as in the model."""
    make_peft_config(config).save_pretrained(str(folder))
    save_file(_renamed(weights, _IN_MODEL, _IN_FILE), folder / _WEIGHTS, metadata={"format": "pt"})
    # diffusers finds no tensor under PEFT's names, and reads alpha only from its own file.
    CogVideoXLoraLoaderMixin.save_lora_weights(
        folder,
        transformer_lora_layers=_renamed(weights, _IN_MODEL, _IN_TRANSFORMER),
        # diffusers 0.35 requires this key, although PEFT has a default for it.
        transformer_lora_adapter_metadata=make_peft_kwargs(config) | {"rank_pattern": {}},
    )


def read_adapter(folder: Path) -> dict[str, Tensor]:
    """The weights that :func:`write_adapter` got. Raises :class:`UserError` if their file is missing or cannot be read."""
    try:
        return _renamed(load_file(folder / _WEIGHTS), _IN_FILE, _IN_MODEL)
    except (OSError, SafetensorError) as error:
        raise UserError(f"cannot read {folder / _WEIGHTS}: {error}; export the adapter again") from None


def _renamed(weights: Mapping[str, Tensor], old: tuple[str, str], new: tuple[str, str]) -> dict[str, Tensor]:
    return {new[0] + name.removeprefix(old[0]).removesuffix(old[1]) + new[1]: each for name, each in weights.items()}
