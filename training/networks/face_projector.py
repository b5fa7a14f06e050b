"""Project face tokens to the size of the text embeddings that they replace."""

import math

from torch import Tensor, nn
from torch.nn import functional

from faceloom.shards.schema import FACE_DIM, FACE_TOKENS
from faceloom.training.device_dtype import DeviceAndDtype

HIDDEN = 3 * FACE_DIM
"""The width of the projector's hidden layer."""
_GRID_SIDE = math.isqrt(FACE_TOKENS)
"""The side length of the square grid of face tokens."""


class FaceProjector(DeviceAndDtype, nn.Sequential):
    """An MLP that maps face tokens ``[B, 729, 1152]`` to ``[B, tokens, text_embed_dim]``.

    Its layers are ``Linear(1152, 3456)``, ``SiLU`` and ``Linear(3456, text_embed_dim)``, with the names and shapes of
    ``patch_embed.pose_proj`` in SkyReels-A1. Only the last layer starts at zero, which makes the initial output zero.
    SkyReels-A1's code zeroes both layers. Because SiLU(0) = 0, every gradient except that of the last bias then stays
    zero forever.

    Args:
        tokens: The number of output tokens: 729, or for small models 81, 9 or 1, which are means over squares of patches.
    """

    def __init__(self, text_embed_dim: int, tokens: int = FACE_TOKENS) -> None:
        last_layer = nn.Linear(HIDDEN, text_embed_dim)
        nn.init.zeros_(last_layer.weight)
        nn.init.zeros_(last_layer.bias)
        super().__init__(nn.Linear(FACE_DIM, HIDDEN), nn.SiLU(), last_layer)
        self._square = _GRID_SIDE // math.isqrt(tokens)
        """The side length of the squares of patches that are averaged into one token."""

    def forward(self, face_tokens: Tensor) -> Tensor:
        """Pool and project face tokens ``[B, 729, 1152]`` to ``[B, tokens, text_embed_dim]``."""
        if self._square > 1:
            grid = face_tokens.transpose(1, 2).reshape(-1, FACE_DIM, _GRID_SIDE, _GRID_SIDE)
            face_tokens = functional.avg_pool2d(grid, self._square).flatten(2).transpose(1, 2)
        for layer in self:
            face_tokens = layer(face_tokens)
        return face_tokens
