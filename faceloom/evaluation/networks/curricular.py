"""CurricularFace, the IR-101 face recognition model that SkyReels-A1's metric FaceSim-Cur uses.

Huang et al., *CurricularFace: Adaptive Curriculum Learning Loss for Deep Face Recognition* (2020). The layers have the
same names as in Tencent's TFace, which published the checkpoint, so the file loads unchanged.
"""

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from faceloom.array_types import Frame
from faceloom.evaluation.networks.checkpoints import load_into
from faceloom.host.gpu.device import repeatable_inference
from faceloom.storage.location import AnyPath, location

_STAGES = ((64, 64, 3), (64, 128, 13), (128, 256, 30), (256, 512, 3))
"""The input channels, output channels and number of blocks of each stage."""


class _Block(nn.Module):
    """A residual block of IR-101, with two 3×3 convolutions."""

    def __init__(self, channels: int, out: int, stride: int) -> None:
        """Create the block.

        Args:
            channels: The number of input channels.
            out: The number of output channels.
        """
        super().__init__()
        self.shortcut_layer: nn.Module = nn.MaxPool2d(1, stride)
        if channels != out:
            self.shortcut_layer = nn.Sequential(nn.Conv2d(channels, out, 1, stride, bias=False), nn.BatchNorm2d(out))
        self.res_layer = nn.Sequential(
            nn.BatchNorm2d(channels),
            nn.Conv2d(channels, out, 3, 1, 1, bias=False),
            nn.BatchNorm2d(out),
            nn.PReLU(out),
            nn.Conv2d(out, out, 3, stride, 1, bias=False),
            nn.BatchNorm2d(out),
        )

    def forward(self, x: Tensor) -> Tensor:
        """Return the sum of the residual branch and the shortcut."""
        output: Tensor = self.res_layer(x) + self.shortcut_layer(x)
        return output


class Ir101(nn.Module):
    """The IR-101 backbone. It maps RGB faces ``[N, 3, 112, 112]`` with values from -1 to 1 to embeddings ``[N, 512]``."""

    def __init__(self) -> None:
        super().__init__()
        self.input_layer = nn.Sequential(nn.Conv2d(3, 64, 3, 1, 1, bias=False), nn.BatchNorm2d(64), nn.PReLU(64))
        self.body = nn.Sequential(
            *(
                _Block(in_channels if block_index == 0 else out_channels, out_channels, 2 if block_index == 0 else 1)
                for in_channels, out_channels, num_blocks in _STAGES
                for block_index in range(num_blocks)
            )
        )
        self.output_layer = nn.Sequential(
            nn.BatchNorm2d(512),
            nn.Dropout(0.4),
            nn.Flatten(),
            nn.Linear(512 * 7 * 7, 512),
            nn.BatchNorm1d(512, affine=False),
        )

    def forward(self, x: Tensor) -> Tensor:
        """Return the embeddings ``[N, 512]`` of a batch of faces."""
        embeddings: Tensor = self.output_layer(self.body(self.input_layer(x)))
        return embeddings


class CurricularFace:
    """A face embedder with the weights in ``file``. Creating it raises :class:`UserError` if they are not IR-101's."""

    def __init__(self, file: AnyPath, device: torch.device) -> None:
        self._device = device
        self._model = load_into(Ir101(), location(file)).to(device).eval()

    def embed_aligned(self, aligned: Frame) -> NDArray[np.float32]:
        """Return the unit-length embedding ``[512]`` of an aligned face, uint8 RGB ``[112, 112, 3]``."""
        pixels = torch.from_numpy(aligned).to(self._device).permute(2, 0, 1)[None].float() / 127.5 - 1
        with repeatable_inference():
            embedding = self._model(pixels)[0].cpu().numpy()
        return np.asarray(embedding / np.linalg.norm(embedding), np.float32)
