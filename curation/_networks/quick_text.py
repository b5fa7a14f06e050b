"""PP-OCRv4's detector of text in torch, with the weights of its ONNX file.

The file spells out each scale, shift and activation, and OpenCV spends most of its time on these. Here they are folded.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812 - its usual name
from torch import Tensor

from faceloom.landmarks.geometry import _fields

_STAGES = (range(3), range(3, 5), range(5, 10), range(10, 14))  # the blocks up to strides 4, 8, 16 and 32
_GATED = (10, 11)


@dataclass
class _Layer:
    """A convolution. If it has a scale and a shift for ``after`` it, a hard swish comes in between."""

    weight: Tensor
    bias: Tensor
    stride: int
    transposed: bool
    after: Tensor | None = None

    def fold(self, scale: Tensor, shift: Tensor) -> None:
        """Scale and shift the output, by one number or by one for each channel."""
        if self.after is not None:
            self.after = self.after * scale + F.pad(shift, (1, 0))
            return
        self.weight = self.weight * scale.reshape((1, -1, 1, 1) if self.transposed else (-1, 1, 1, 1))
        self.bias = self.bias * scale + shift

    def __call__(self, x: Tensor) -> Tensor:
        if self.transposed:
            return F.conv_transpose2d(x, self.weight, self.bias, self.stride)
        _, inputs, side, _ = self.weight.shape
        if side == 1:  # torch has no quick convolution of this size for one thread
            x = F.linear(x.permute(0, 2, 3, 1), self.weight.flatten(1), self.bias).permute(0, 3, 1, 2)
        else:
            x = F.conv2d(x, self.weight, self.bias, self.stride, side // 2, groups=x.shape[1] // inputs)
        if self.after is None:
            return x
        return torch.add(self.after[1], F.hardswish(x, inplace=True), alpha=float(self.after[0]), out=x)


class QuickDetector:
    """The network in ``detector``, which must be the pinned file."""

    def __init__(self, detector: Path) -> None:
        torch.set_num_threads(1)  # workers run in parallel, and the last bits of the output may depend on it
        self._layers = _read_layers(detector)

    @torch.inference_mode()
    def __call__(self, blob: np.ndarray) -> np.ndarray:
        """The probability of text ``[1, 1, H, W]`` in ``blob[1, 3, H, W]``; both float32."""
        layers = iter(self._layers)
        x, stages = next(layers)(torch.from_numpy(blob).contiguous(memory_format=torch.channels_last)), []
        for blocks in _STAGES:
            for block in blocks:
                x = next(layers)(x)
                x = x.mul_(_weigh_channels(x, layers, 1 / 6)) if block in _GATED else x
                x = next(layers)(x)
            stages.append(x)
        stages = [next(layers)(x) for x in stages]
        pyramid = [_refine(x, layers) for x in reversed(stages)]
        for level in (1, 2, 3):
            pyramid[level] += F.interpolate(pyramid[level - 1], scale_factor=2)
        x = torch.cat([F.interpolate(_refine(x, layers), pyramid[-1].shape[2:]) for x in pyramid], dim=1)
        first, second, last = layers
        return last(second(first(x).relu_()).relu_()).sigmoid_().numpy()


def _refine(x: Tensor, layers: Iterator[_Layer]) -> Tensor:
    x = next(layers)(x)
    return x.mul_(1 + _weigh_channels(x, layers, 0.2))


def _weigh_channels(x: Tensor, layers: Iterator[_Layer], slope: float) -> Tensor:
    squeeze, excite = next(layers), next(layers)
    return (excite(squeeze(x.mean((2, 3), keepdim=True)).relu_()) * slope + 0.5).clamp_(0, 1)


def _read_layers(file: Path) -> list[_Layer]:
    """The convolutions in the order of the file. The numbers of the fields are from onnx.proto."""
    layers: list[_Layer] = []
    constants: dict[bytes, Tensor] = {}
    one, zero = torch.ones(1), torch.zeros(1)
    for node in map(_parse, _parse(_parse(file.read_bytes())[7][0])[1]):
        kind, attributes = node[4][0], {each[1][0]: each for each in map(_parse, node[5])}
        match kind, [constants[name] for name in node[1] if name in constants]:
            case b"Constant", _:
                tensor = _parse(attributes[b"value"][5][0])
                constants[node[2][0]] = torch.tensor(np.frombuffer(b"".join(tensor[9]), "<f4").reshape(tensor[1]))
            case b"Conv" | b"ConvTranspose", [weight, *given]:
                transposed = kind != b"Conv"
                bias = given[0] if given else torch.zeros(weight.shape[transposed])
                layers.append(_Layer(weight, bias, attributes[b"strides"][8][0], transposed))
            case b"BatchNormalization", [gain, shift, mean, variance]:
                scale = gain / (variance + 1e-5).sqrt()
                layers[-1].fold(scale, shift - mean * scale)
            case b"Mul", [scale]:
                layers[-1].fold(scale, zero)
            case b"Add", [shift]:
                layers[-1].fold(one, shift.flatten())
            case b"Clip", _:  # of a hard swish, to which the 3 that was just added belongs
                layers[-1].fold(one, -3 * one)
                layers[-1].after = torch.cat([one, zero])
    return layers


def _parse(message: bytes) -> dict[int, list[Any]]:
    fields = defaultdict(list)
    for number, value in _fields(message):
        fields[number].append(value)
    return fields
