"""Write and read a LoRA adapter as a folder, in the formats in which PEFT and diffusers load it onto the transformer."""

from collections.abc import Mapping
from pathlib import Path

from diffusers.loaders.lora_pipeline import CogVideoXLoraLoaderMixin
from safetensors import SafetensorError
from safetensors.torch import load_file, save_file
from torch import Tensor

from faceloom.errors import UserError
from faceloom.training.config import LoraConfig
from faceloom.training.lora.layers import make_peft_config, make_peft_kwargs
from faceloom.weights.permissions import check_readable

_PEFT_WEIGHTS_FILE = "adapter_model.safetensors"
_MODEL_AFFIXES = ("transformer.", ".default.weight")
"""The prefix and the suffix around a layer's ``lora_A`` or ``lora_B`` in the parameter names of our model."""
_DIFFUSERS_AFFIXES = ("", ".weight")
"""The prefix and the suffix of the tensor names that are passed to diffusers."""
_PEFT_AFFIXES = ("base_model.model.", ".weight")
"""The prefix and the suffix of the tensor names in PEFT's file."""


def write_adapter(folder: Path, config: LoraConfig, weights: Mapping[str, Tensor]) -> None:
    """Write an adapter's ``adapter_config.json``, and its weights once for PEFT and once for diffusers.

    Args:
        weights: The adapter's parameters, named as in our model.
    """
    make_peft_config(config).save_pretrained(str(folder))
    save_file(
        _replace_affixes(weights, _MODEL_AFFIXES, _PEFT_AFFIXES), folder / _PEFT_WEIGHTS_FILE, metadata={"format": "pt"}
    )
    # diffusers finds no tensor under PEFT's names, and reads alpha only from its own file.
    CogVideoXLoraLoaderMixin.save_lora_weights(
        folder,
        transformer_lora_layers=_replace_affixes(weights, _MODEL_AFFIXES, _DIFFUSERS_AFFIXES),
        # diffusers 0.35 requires this key, although PEFT has a default for it.
        transformer_lora_adapter_metadata=make_peft_kwargs(config) | {"rank_pattern": {}},
    )


def read_adapter(folder: Path) -> dict[str, Tensor]:
    """Read an adapter's weights, named as in our model. Raise :class:`UserError` if their file is missing or unreadable."""
    check_readable(folder / _PEFT_WEIGHTS_FILE)
    try:
        return _replace_affixes(load_file(folder / _PEFT_WEIGHTS_FILE), _PEFT_AFFIXES, _MODEL_AFFIXES)
    except (OSError, SafetensorError) as error:
        raise UserError(f"cannot read {folder / _PEFT_WEIGHTS_FILE}: {error}; export the adapter again") from None


def _replace_affixes(weights: Mapping[str, Tensor], old: tuple[str, str], new: tuple[str, str]) -> dict[str, Tensor]:
    """Return the weights with the ``old`` prefix and suffix of each name replaced by the ``new`` ones."""
    return {
        new[0] + name.removeprefix(old[0]).removesuffix(old[1]) + new[1]: tensor for name, tensor in weights.items()
    }
