"""Selective activation checkpointing: a block recomputes everything but attention.

Attention is half of a block's operations, and its output is no larger than the block's input.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from torch import nn
from torch.utils.checkpoint import checkpoint, create_selective_checkpoint_contexts

# torch chooses among these by device and dtype.
_ATTENTION = [
    torch.ops.aten._scaled_dot_product_flash_attention.default,
    torch.ops.aten._scaled_dot_product_cudnn_attention.default,
    torch.ops.aten._scaled_dot_product_efficient_attention.default,
    torch.ops.aten._scaled_dot_product_flash_attention_for_cpu.default,
]


def checkpoint_selectively(block: nn.Module) -> None:
    """Make ``block`` keep only its inputs and the output of attention. Its parameters keep their names."""
    # diffusers would checkpoint around the compiled block, but the compiler must know what is kept.
    block.forward = partial(_checkpointed, block.forward)


def _checkpointed(forward: Callable[..., Any], *inputs: Any, **named: Any) -> Any:
    return checkpoint(forward, *inputs, use_reentrant=False, context_fn=_contexts, **named)


def _contexts() -> Any:
    return create_selective_checkpoint_contexts(_ATTENTION)  # type: ignore[no-untyped-call]
