"""Rearranges torchvision's RAFT so that a CPU needs fewer multiplications for the same flow, up to rounding."""

from typing import Any

import torch
from torch import Tensor, nn

from faceloom.curation.flow._winograd import Winograd

_LEAST_CHANNELS = 64
"""With fewer, Winograd's transforms cost more than they save."""


def optimise_raft_for_cpu(raft: Any) -> None:
    """Rearrange ``raft`` in place. It must be on the CPU, in float32, with its batch norms folded away."""
    raft.update_block = _Update(raft.update_block)
    for parent in list(raft.modules()):
        for name, old in list(parent.named_children()):
            plain = isinstance(old, nn.Conv2d) and (old.kernel_size, old.stride) == ((3, 3), (1, 1))
            if plain and min(old.in_channels, old.out_channels) >= _LEAST_CHANNELS:
                setattr(parent, name, Winograd(old.weight, old.bias))


class _Update(nn.Module):
    """torchvision's ``UpdateBlock``. The context is the same in each iteration, so it is convolved only in the first."""

    def __init__(self, block: Any) -> None:
        super().__init__()
        self.motion_encoder = block.motion_encoder
        self.flow_head = block.flow_head
        self.hidden_state_size = block.hidden_state_size
        self._units = [_Gru(unit, block.motion_encoder.out_channels) for unit in block.recurrent_block.children()]
        self._context: Tensor | None = None
        self._of_context: list[Tensor] = []

    def forward(self, hidden: Tensor, context: Tensor, correlation: Tensor, flow: Tensor) -> tuple[Tensor, Tensor]:
        if context is not self._context:
            self._context, self._of_context = context, [unit.of_context(context) for unit in self._units]
        motion = self.motion_encoder(flow.contiguous(memory_format=torch.channels_last), correlation)
        for unit, of_context in zip(self._units, self._of_context, strict=True):
            hidden = unit.step(hidden, of_context, motion)
        return hidden, self.flow_head(hidden)


class _Gru:
    """torchvision's ``ConvGRU``, whose input channels are the hidden state, the context and the motion, in this order."""

    def __init__(self, unit: Any, motion_channels: int) -> None:
        parts = (unit.convz, unit.convr, unit.convq)
        size = unit.convq.out_channels
        weight = torch.cat([part.weight for part in parts])
        self.of_context = Winograd(weight[:, size:-motion_channels], torch.cat([part.bias for part in parts]))
        others = torch.cat([weight[:, :size], weight[:, -motion_channels:]], dim=1)
        self._gates, self._candidate = map(Winograd, torch.split(others, 2 * size))

    def step(self, hidden: Tensor, of_context: Tensor, motion: Tensor) -> Tensor:
        """The next hidden state."""
        size = hidden.shape[1]
        both = torch.cat([hidden, motion], dim=1)
        update, reset = (self._gates(both) + of_context[:, :-size]).sigmoid_().chunk(2, dim=1)
        both[:, :size] *= reset
        return hidden.lerp((self._candidate(both) + of_context[:, -size:]).tanh_(), update)
