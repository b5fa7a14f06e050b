"""Selective activation checkpointing: a block recomputes everything but attention.

Attention is half of a block's operations, and its output is no larger than the block's input.
"""

from typing import Any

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


def checkpoint_selectively(block: CogVideoXBlock) -> None:
    """Make ``block`` keep only its inputs and the output of attention. Its parameters keep their names."""
    # diffusers would checkpoint around the compiled block, but the compiler must know what is kept.
    block.__class__ = _Block


class _Block(CogVideoXBlock):  # type: ignore[misc]
    def forward(self, *inputs: Any, **named: Any) -> Any:
        return checkpoint(super().forward, *inputs, use_reentrant=False, context_fn=_contexts, **named)


def _contexts() -> Any:
    return create_selective_checkpoint_contexts(_ATTENTION)  # type: ignore[no-untyped-call]
