"""Selective activation checkpointing: each transformer block recomputes everything, all but attention, or nothing.

Keeping the output of attention is a good trade: attention is half of a block's operations, and its output is no larger
than the block's input.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import torch
from diffusers.models.transformers.cogvideox_transformer_3d import CogVideoXBlock
from torch.utils.checkpoint import checkpoint, create_selective_checkpoint_contexts

# torch chooses among these attention kernels by device and dtype.
_ATTENTION_OPS = [
    torch.ops.aten._scaled_dot_product_flash_attention.default,
    torch.ops.aten._scaled_dot_product_cudnn_attention.default,
    torch.ops.aten._scaled_dot_product_efficient_attention.default,
    torch.ops.aten._scaled_dot_product_flash_attention_for_cpu.default,
]


class KeptActivations(NamedTuple):
    """How many transformer blocks keep activations for the backward pass instead of recomputing them.

    Attributes:
        attention: The number of blocks that keep at least the output of their attention.
        everything: How many of those blocks keep all their activations.
    """

    attention: int = 0
    everything: int = 0

    @classmethod
    def from_setting(cls, checkpointing: bool | str, num_blocks: int) -> "KeptActivations":
        """Return the counts for a value of ``parallel.activation_checkpointing``.

        ``auto`` keeps nothing here, because the free memory is not known.
        """
        if checkpointing == "selective":
            return cls(num_blocks, 0)
        return cls() if checkpointing else cls(num_blocks, num_blocks)


def apply_activation_checkpointing(blocks: Sequence[CogVideoXBlock], kept_activations: KeptActivations) -> None:
    """Make the blocks recompute the activations that they are not to keep. Their parameters keep their names.

    The last blocks keep the most, because the backward pass frees their memory before any block is recomputed.
    """
    for index_from_end, block in enumerate(reversed(blocks)):
        if index_from_end >= kept_activations.everything:
            # Checkpoint inside the block's `forward`. diffusers would checkpoint around the compiled block, but the
            # compiler must know what is kept.
            block.__class__ = _KeepingAttention if index_from_end < kept_activations.attention else _KeepingInputs


class _KeepingInputs(CogVideoXBlock):  # type: ignore[misc]
    """A block that keeps only its inputs, and recomputes everything else in the backward pass."""

    def forward(self, *args: Any, **kwargs: Any) -> Any:
        """Run the block under full activation checkpointing."""
        return checkpoint(super().forward, *args, use_reentrant=False, **kwargs)


class _KeepingAttention(CogVideoXBlock):  # type: ignore[misc]
    """A block that keeps its inputs and the output of its attention, and recomputes the rest in the backward pass."""

    def forward(self, *args: Any, **kwargs: Any) -> Any:
        """Run the block under selective activation checkpointing."""
        return checkpoint(super().forward, *args, use_reentrant=False, context_fn=_make_checkpoint_contexts, **kwargs)


def _make_checkpoint_contexts() -> Any:
    """Return the forward and recomputation contexts with which a checkpoint saves the outputs of attention."""
    return create_selective_checkpoint_contexts(_ATTENTION_OPS)  # type: ignore[no-untyped-call]
