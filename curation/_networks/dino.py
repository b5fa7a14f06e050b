"""The first blocks of DINOv2-small (Oquab et al., 2023), which describe each patch of a picture.

Importing transformers or timm for them would take each worker several seconds.
"""

from pathlib import Path

import numpy as np
import torch
from safetensors import safe_open
from torch.nn import functional

_PATCH_PX, _WIDTH, _HEADS = 14, 384, 6
_TRAINED_PATCHES = 37  # along a side
_MEAN, _DEVIATION = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)


class Dino:
    """So many ``blocks`` of the network in ``file``, for pictures of ``size`` (width, height), in multiples of 14 px."""

    def __init__(self, file: Path, size: tuple[int, int], blocks: int) -> None:
        torch.set_num_threads(1)  # workers run in parallel, and the last bits of the output may depend on it
        self._blocks = [f"encoder.layer.{block}." for block in range(blocks)]
        with safe_open(file, "pt") as stored:
            names = stored.keys()
            self._weights = {n: stored.get_tensor(n) for n in names if n.startswith(("embeddings.", *self._blocks))}
        places = self._weights["embeddings.position_embeddings"]
        grid = places[:, 1:].mT.unflatten(2, (_TRAINED_PATCHES, _TRAINED_PATCHES))
        self._places = functional.interpolate(grid, (size[1] // _PATCH_PX, size[0] // _PATCH_PX), mode="bicubic")
        self._first = self._weights["embeddings.cls_token"] + places[:, :1]

    @torch.inference_mode()
    def describe(self, picture: np.ndarray) -> np.ndarray:
        """The patches of ``picture`` (uint8 RGB ``[H, W, 3]``): float32 ``[H / 14, W / 14, 384]``, each standardised."""
        pixels = (torch.tensor(picture) / 255 - torch.tensor(_MEAN)) / torch.tensor(_DEVIATION)
        projection = self._get("embeddings.patch_embeddings.projection")
        patches = functional.conv2d(pixels.permute(2, 0, 1)[None], *projection, stride=_PATCH_PX) + self._places
        tokens = torch.cat([self._first, patches.flatten(2).mT], dim=1)
        for block in self._blocks:
            tokens = self._transform(tokens, block)
        return functional.layer_norm(tokens[0, 1:], [_WIDTH]).reshape(*patches.shape[2:], _WIDTH).numpy()

    def _transform(self, tokens: torch.Tensor, block: str) -> torch.Tensor:
        def project(values: torch.Tensor, layer: str) -> torch.Tensor:
            return functional.linear(values, *self._get(block + layer))

        normed = functional.layer_norm(tokens, [_WIDTH], *self._get(block + "norm1"), eps=1e-6)
        query, key, value = (
            torch.unflatten(project(normed, f"attention.attention.{name}"), 2, (_HEADS, -1)).transpose(1, 2)
            for name in ("query", "key", "value")
        )
        mixed = functional.scaled_dot_product_attention(query, key, value).transpose(1, 2).flatten(2)
        tokens = tokens + project(mixed, "attention.output.dense") * self._weights[block + "layer_scale1.lambda1"]
        normed = functional.layer_norm(tokens, [_WIDTH], *self._get(block + "norm2"), eps=1e-6)
        fed = project(functional.gelu(project(normed, "mlp.fc1")), "mlp.fc2")
        scale: torch.Tensor = self._weights[block + "layer_scale2.lambda1"]
        return tokens + fed * scale

    def _get(self, layer: str) -> tuple[torch.Tensor, torch.Tensor]:
        return self._weights[f"{layer}.weight"], self._weights[f"{layer}.bias"]
