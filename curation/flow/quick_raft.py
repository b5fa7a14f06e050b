"""Rearrange torchvision's RAFT so that a CPU needs fewer multiplications for the same flow, up to rounding.

Large 3 × 3 convolutions and those of the GRU use Winograd's algorithm. The GRU's context input is the same in every
iteration, so it is convolved only once.
"""

from typing import Any

import torch
from torch import Tensor, nn

from faceloom.curation.flow.winograd import Winograd

_MIN_WINOGRAD_CHANNELS = 64
"""With fewer input or output channels, Winograd's transforms cost more than they save."""


def optimise_raft_for_cpu(raft: Any) -> None:
    """Rearrange ``raft`` in place. It must be on the CPU, in float32, with its batch norms folded into the convolutions."""
    raft.update_block = _Update(raft.update_block)
    for parent in list(raft.modules()):
        for name, layer in list(parent.named_children()):
            is_3x3_conv = isinstance(layer, nn.Conv2d) and (layer.kernel_size, layer.stride) == ((3, 3), (1, 1))
            if is_3x3_conv and min(layer.in_channels, layer.out_channels) >= _MIN_WINOGRAD_CHANNELS:
                setattr(parent, name, Winograd(layer.weight, layer.bias))


class _Update(nn.Module):
    """A replacement for torchvision's ``UpdateBlock`` that convolves the constant context only in the first iteration."""

    def __init__(self, block: Any) -> None:
        super().__init__()
        self.motion_encoder = block.motion_encoder
        self.flow_head = block.flow_head
        self.hidden_state_size = block.hidden_state_size
        self._units = [
            _SplitConvGru(gru, block.motion_encoder.out_channels) for gru in block.recurrent_block.children()
        ]
        self._context: Tensor | None = None
        self._of_context: list[Tensor] = []
        """The output of each GRU's context convolution for ``_context``, the most recent context."""

    def forward(self, hidden: Tensor, context: Tensor, correlation: Tensor, flow: Tensor) -> tuple[Tensor, Tensor]:
        """Run one iteration, and return the next hidden state and the change of the flow."""
        if context is not self._context:
            self._of_context = [gru.of_context(context) for gru in self._units]
            self._context = context
        motion = self.motion_encoder(flow.contiguous(memory_format=torch.channels_last), correlation)
        for gru, context_term in zip(self._units, self._of_context, strict=True):
            hidden = gru.step(hidden, context_term, motion)
        return hidden, self.flow_head(hidden)


class _SplitConvGru:
    """torchvision's ``ConvGRU``, with its convolutions split into a part for the context and a part for the other inputs.

    The original's input channels are the hidden state, the context and the motion, in this order.

    Attributes:
        of_context: The convolution of the context, with the biases. Its output holds the terms of the update gate, the
            reset gate and the candidate state.
    """

    def __init__(self, gru: Any, motion_channels: int) -> None:
        convolutions = (gru.convz, gru.convr, gru.convq)
        hidden_size = gru.convq.out_channels

        # Stack the update gate (z), the reset gate (r) and the candidate (q) along the output channels, and split the
        # input channels. A convolution is linear, so the outputs of the two parts add up to the original's.
        weight = torch.cat([convolution.weight for convolution in convolutions])
        self.of_context = Winograd(
            weight[:, hidden_size:-motion_channels], torch.cat([convolution.bias for convolution in convolutions])
        )
        other_weights = torch.cat([weight[:, :hidden_size], weight[:, -motion_channels:]], dim=1)
        self._gates, self._candidate = map(Winograd, torch.split(other_weights, 2 * hidden_size))

    def step(self, hidden: Tensor, of_context: Tensor, motion: Tensor) -> Tensor:
        """Return the next hidden state.

        Args:
            of_context: The output of the convolution :attr:`of_context` for the context.
        """
        hidden_size = hidden.shape[1]
        inputs = torch.cat([hidden, motion], dim=1)
        update, reset = (self._gates(inputs) + of_context[:, :-hidden_size]).sigmoid_().chunk(2, dim=1)
        inputs[:, :hidden_size] *= reset
        return hidden.lerp((self._candidate(inputs) + of_context[:, -hidden_size:]).tanh_(), update)
