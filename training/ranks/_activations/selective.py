"""Selective activation checkpointing: some blocks recompute everything, some all but attention, and some nothing.

Attention is half of a block's operations, and its output is no larger than the block's input.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import torch
from diffusers.models.transformers.cogvideox_transformer_3d import CogVideoXBlock
from torch.utils.checkpoint import checkpoint, create_selective_checkpoint_contexts

# torch chooses among these by device and dtype.
_ATTENTION = [
    torch.ops.aten._scaled_dot_product_flash_attention.default,
    torch.ops.aten._scaled_dot_product_cudnn_attention.default,
    torch.ops.aten._scaled_dot_product_efficient_attention.default,
    torch.ops.aten._scaled_dot_product_flash_attention_for_cpu.default,
]


class KeptActivations(NamedTuple):
    """How many blocks keep the output of their attention, and how many of those keep all their activations."""

    attention: int = 0
    everything: int = 0

    @classmethod
    def from_setting(cls, checkpointing: bool | str, blocks: int) -> "KeptActivations":
        """Translate ``parallel.activation_checkpointing``. Without a known memory, ``auto`` keeps nothing."""
        if checkpointing == "selective":
            return cls(blocks, 0)
        return cls() if checkpointing else cls(blocks, blocks)


def apply_activation_checkpointing(blocks: Sequence[CogVideoXBlock], kept: KeptActivations) -> None:
    """Make ``blocks`` recompute what is not ``kept``. Their parameters keep their names.

    The last blocks keep most, because their memory is free again before any block is recomputed.
    """
    for later, block in enumerate(reversed(blocks)):
        if later >= kept.everything:
            # diffusers would checkpoint around the compiled block, but the compiler must know what is kept.
            block.__class__ = _KeepingAttention if later < kept.attention else _KeepingInputs


class _KeepingInputs(CogVideoXBlock):  # type: ignore[misc]
    def forward(self, *inputs: Any, **named: Any) -> Any:
        return checkpoint(super().forward, *inputs, use_reentrant=False, **named)


class _KeepingAttention(CogVideoXBlock):  # type: ignore[misc]
    def forward(self, *inputs: Any, **named: Any) -> Any:
        return checkpoint(super().forward, *inputs, use_reentrant=False, context_fn=_contexts, **named)


def _contexts() -> Any:
    return create_selective_checkpoint_contexts(_ATTENTION)  # type: ignore[no-untyped-call]
